//! The commands. Their doc comments are their help, and each one's flags are declared where it is implemented.

use super::given::GivenLine;
use super::{
    Exit, Failure, check, choice, determinism, etcd, gossip, help, live, mass_restart, planted,
    rare, regressions, replay, run, search, serve, shrink, speed, terminal, what_if,
};
use crate::harness::report::invocation;
use clap::{CommandFactory, Parser, Subcommand};

const OVERVIEW: &str = "\
A seed decides the cluster, the faults and the workload of a run, so every failure can be replayed.
Start with `run 7`. A failed run leaves a plan file for `replay`, `shrink` and `explain`.

`COMMAND -h` shows a command's flags and an example.
`help scenarios`, `help faults` and `help bugs` list the values of --scenario, --only and --plant.
`help --all` adds the commands for Muster's maintainers. `agent FLAGS` runs a real agent.

Exit codes: 0 passed, 1 a run failed, 2 bad flags or a bad file, 3 nondeterminism, 6 undecided";

const CODES: &str = "0 passed, 1 a run failed, 2 bad flags or a bad file";
const CODES_OF_DETERMINISM: &str = "0 identical, 2 bad flags, 3 nondeterminism";
const CODES_OF_PLAY: &str =
    "0 passed, 1 an expectation is not met or a run failed, 2 bad flags or a bad file";
const CODES_OF_SERVE: &str = "0 passed, 1 a run failed, 2 bad flags or a bad file, 6 undecided";
const CODES_OF_CLIENT: &str = "0 passed, 1 a hazard failed, 2 bad flags or a bad file, 6 undecided";
const CODES_OF_CHECK: &str = "0 passed, 1 not linearizable or the cluster failed, \
                              2 bad flags, a bad file or no cluster, 6 undecided";

/// Muster's deterministic simulator.
#[derive(Parser)]
#[command(name = "muster-sim", bin_name = invocation(), version, after_help = OVERVIEW)]
#[command(
    no_binary_name = true,
    args_override_self = true,
    disable_help_subcommand = true
)]
pub(super) enum SimCommand {
    /// Run simulations and check invariants. Without a seed, uses fresh seeds.
    #[command(after_help = footer("run --for 5m --scenario locks --without power-loss", CODES))]
    Run(run::RunFlags),

    /// Run fresh seeds on all cores, group the failures by cause, and shrink one of each.
    #[command(after_help = footer("search --for 1h", CODES))]
    Search(search::SearchFlags),

    /// Print the plan of a seed (hosts, faults, operations) without running it.
    #[command(after_help = footer("plan 7 --scenario locks", CODES))]
    Plan(choice::PlanFlags),

    /// Run one plan and print its faults, elections and requests; with --html, a summary.
    #[command(after_help = footer("replay 7 --until 5s --log node3=debug", CODES))]
    Replay(replay::ReplayFlags),

    /// Minimize a failing plan while it shows the same violation.
    #[command(after_help = footer("shrink 350 --plant unproven-reads --only freeze", CODES))]
    Shrink(shrink::ShrinkFlags),

    /// Print the first violation of a run and the events that led to it.
    #[command(after_help = footer("explain 350 --plant unproven-reads --only freeze", CODES))]
    Explain(choice::PlanFlags),

    /// Measure how a cluster with your zones and configuration behaves under faults.
    #[command(after_help = footer("play zone-cut --seeds 0..50", CODES_OF_PLAY))]
    Play(what_if::PlayFlags),

    /// Put a simulated cluster behind real ports, and test any program under its faults.
    #[command(after_help = footer("serve --seeds 0..20 --fail-on all -- python3 worker.py", CODES_OF_SERVE))]
    Serve(Box<serve::ServeFlags>),

    /// Check a Consul `client`, a `live` cluster or, by default, a recorded `history`.
    #[command(after_help = footer("check history.jsonl --html verdict.html", CODES_OF_CHECK))]
    #[command(args_conflicts_with_subcommands = true)]
    Check {
        #[command(subcommand)]
        subject: Option<CheckVerb>,
        #[command(flatten)]
        history: check::HistoryFlags,
    },

    /// Run the regression plans. Each must pass, and fail with its bug planted.
    #[command(hide = true, after_help = footer("regressions --format json", CODES))]
    Regressions(regressions::RegressionsFlags),

    /// Check that every planted bug is detected, and write docs/internals/planted.md.
    #[command(hide = true, after_help = footer("planted --plant unproven-reads --seeds 0..20", CODES))]
    Planted(planted::PlantedFlags),

    /// Check that a fixed set of seeds covers every rare code path (buggify point).
    #[command(hide = true, after_help = footer("rare --format json", CODES))]
    Rare(rare::RareFlags),

    /// Compare three traces of each seed: as drawn, from its plan, and in another process.
    #[command(hide = true, after_help = footer("determinism --seeds 0..5", CODES_OF_DETERMINISM))]
    Determinism(determinism::TraceFlags),

    /// Print each seed's trace hash, to compare builds or hosts.
    #[command(hide = true, after_help = footer("footprints --seeds 0..5 --scenario all", CODES))]
    Footprints(determinism::TraceFlags),

    /// Check detection time, convergence and traffic of gossip with up to 1,000 members.
    #[command(hide = true, after_help = footer("gossip --scenario detect-30", CODES))]
    Gossip(gossip::GossipFlags),

    /// Run the scenarios modelled on known etcd bugs.
    #[command(hide = true, after_help = footer("etcd --seeds 0..2", CODES))]
    Etcd(etcd::EtcdFlags),

    /// Measure simulated seconds per second of CPU time.
    #[command(hide = true, after_help = footer("speed --scenario steady", CODES))]
    Speed(speed::SpeedFlags),

    /// Restart all servers under 10,000 instances on 50 agents, and print the leader's load.
    #[command(hide = true, after_help = footer("storm --seeds 0..1", CODES))]
    Storm(mass_restart::StormFlags),

    /// Print the help of a command, or a list of values.
    Help(help::HelpFlags),

    /// Print the release.
    Version,
}

#[derive(Subcommand)]
pub(super) enum CheckVerb {
    /// Give a verdict on any Consul client: one simulated cluster for each hazard, all at once.
    #[command(after_help = footer("check client -- python3 worker.py", CODES_OF_CLIENT))]
    Client(Box<serve::client::ClientFlags>),

    /// Check linearizability or service discovery on a real cluster, optionally with faults.
    #[command(after_help = footer("check live --http a:8500,b:8500,c:8500 --for 5m", CODES_OF_CHECK))]
    Live(Box<live::LiveFlags>),

    /// Check recorded histories for linearizability.
    #[command(after_help = footer("check history jepsen.log --html verdict.html", CODES_OF_CHECK))]
    History(check::HistoryFlags),
}

impl SimCommand {
    pub fn run(self, given: &GivenLine) -> Result<Exit, Failure> {
        match self {
            Self::Run(flags) => run::run(&flags),
            Self::Search(flags) => search::run(&flags),
            Self::Plan(flags) => replay::plan(&flags),
            Self::Replay(flags) => replay::replay(&flags),
            Self::Shrink(flags) => shrink::run(&flags),
            Self::Explain(flags) => replay::explain(&flags),
            Self::Play(flags) => what_if::run(&flags),
            Self::Serve(flags) => serve::run(&flags, given),
            Self::Check { subject, history } => {
                match subject.unwrap_or(CheckVerb::History(history)) {
                    CheckVerb::Client(flags) => serve::client::run(&flags, given),
                    CheckVerb::Live(flags) => live::run(&flags, given),
                    CheckVerb::History(flags) => check::run(&flags),
                }
            }
            Self::Regressions(flags) => regressions::run(&flags),
            Self::Planted(flags) => planted::run(&flags),
            Self::Rare(flags) => rare::run(&flags),
            Self::Determinism(flags) => determinism::run(&flags),
            Self::Footprints(flags) => determinism::footprints(&flags),
            Self::Gossip(flags) => gossip::run(&flags),
            Self::Etcd(flags) => etcd::run(&flags),
            Self::Speed(flags) => speed::run(&flags),
            Self::Storm(flags) => mass_restart::run(&flags),
            Self::Help(flags) => help::run(&flags, Self::command()),
            Self::Version => {
                terminal::print(Self::command().render_version().trim_end());
                Ok(Exit::Success)
            }
        }
    }
}

/// The end of a command's help.
fn footer(example: &str, codes: &str) -> String {
    let program = invocation();
    let separator = if program.starts_with("cargo ") {
        " --"
    } else {
        ""
    };
    format!("Example: {program}{separator} {example}\nExit codes: {codes}")
}
