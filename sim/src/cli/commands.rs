//! The commands and their flags.

use super::args::{Args, Flag};
use super::{
    Exit, Failure, check, determinism, etcd, gossip, live, mass_restart, planted, rare, regressions, replay, run, shrink, speed, what_if,
};

/// One command.
pub struct Command {
    pub name: &'static str,
    /// What it takes beside flags.
    pub words: &'static str,
    pub about: &'static str,
    /// What follows its name in an example.
    pub example: &'static str,
    pub flags: &'static [Flag],
    pub run: fn(&Args) -> Result<Exit, Failure>,
}

const SEEDS: Flag = Flag { name: "seeds", value: "A..B", about: "the seeds, B not among them" };
const SCENARIO: Flag = Flag { name: "scenario", value: "NAME", about: "which scenario to play; several (a,b) or `all` take turns" };
const PLANT: Flag = Flag { name: "plant", value: "FAULT", about: "play with a planted fault, which runs should notice, or with `none`" };
const ONLY: Flag = Flag { name: "only", value: "FAULT", about: "draw only these kinds of faults (a,b); `help` lists them" };
const WITHOUT: Flag = Flag { name: "without", value: "FAULT", about: "leave these kinds out; the other faults stay where they are" };
const JOBS: Flag = Flag { name: "jobs", value: "N", about: "runs at once; as many as there are processors unless given" };
const FORMAT: Flag = Flag { name: "format", value: "human|json", about: "json prints one object a line" };
const OUT: Flag = Flag { name: "out", value: "DIR", about: "where plan files go; target/plans unless given" };
const TRACE: Flag = Flag { name: "trace", value: "", about: "print every packet, timer and disk operation" };
const SEED: Flag = Flag { name: "seed", value: "N", about: "one seed" };
const FOR: Flag = Flag { name: "for", value: "TIME", about: "stop after so much real time, such as 5m" };
const UNTIL: Flag = Flag { name: "until", value: "TIME", about: "break off at this simulated time, before the run is judged" };
const LOG: Flag = Flag { name: "log", value: "NODE=LEVEL", about: "print these nodes' logs, such as node3=debug,all=warn" };

const HTML: Flag = Flag { name: "html", value: "FILE", about: "write a page with the time line, on which a violation is marked" };
const BUDGET: Flag = Flag { name: "budget", value: "STEPS", about: "how long the search may take; some 250000000 unless given" };

const OF_HISTORY: &[Flag] = &[
    HTML,
    BUDGET,
    Flag { name: "failed-cas", value: "refused|ignored", about: "whether Jepsen's :fail of a :cas says that the comparison failed" },
    FORMAT,
];

const OF_LIVE: &[Flag] = &[
    Flag { name: "http", value: "ADDRESS,...", about: "the agents of a running cluster: host:port, or https://host:port" },
    Flag { name: "start", value: "N", about: "start a cluster of so many servers instead, and remove it afterwards" },
    Flag { name: "etcd", value: "", about: "speak to etcd 3" },
    Flag { about: "how long clients work; 1m unless given", ..FOR },
    Flag { name: "nemesis", value: "FAULT,...", about: "kill, pause, or with --start partition; several take turns" },
    Flag { name: "pid", value: "ID,...", about: "with --http: the processes that may be killed or paused" },
    Flag { name: "binary", value: "PATH", about: "with --start: the servers' program; this one, or etcd, unless given" },
    Flag { about: "with --start: give the servers a planted fault, such as unproven-reads", ..PLANT },
    Flag { name: "workload", value: "NAME", about: "keys (unless given), transactions or locks" },
    Flag { name: "clients", value: "N", about: "12 unless given, or two for each agent" },
    Flag { name: "keys", value: "N", about: "4 unless given" },
    Flag { name: "rate", value: "N", about: "requests of all clients in a second; 500 unless given" },
    Flag { name: "timeout", value: "TIME", about: "how long a client waits for an answer; 2s unless given" },
    Flag { name: "prefix", value: "KEY", about: "where the keys are, in a new folder; muster-check unless given" },
    Flag { name: "token", value: "SECRET", about: "an ACL token; CONSUL_HTTP_TOKEN unless given" },
    Flag { name: "ca-file", value: "FILE", about: "the authority of https addresses; CONSUL_CACERT unless given" },
    Flag { name: "client-cert", value: "FILE", about: "a certificate to show; CONSUL_CLIENT_CERT unless given" },
    Flag { name: "client-key", value: "FILE", about: "its key; CONSUL_CLIENT_KEY unless given" },
    Flag { name: "history", value: "FILE", about: "where the history is kept; history-NUMBER.jsonl unless given" },
    HTML,
    BUDGET,
    FORMAT,
];

/// All of them.
pub const COMMANDS: &[Command] = &[
    Command {
        name: "run",
        words: "",
        about: "play runs and judge them; without --seeds, fresh ones. A wrong run leaves a plan file",
        example: "--for 5m --scenario locks --without power-loss",
        flags: &[SEEDS, SEED, FOR, SCENARIO, ONLY, WITHOUT, PLANT, TRACE, JOBS, Flag { value: "human|json|junit", ..FORMAT }, OUT],
        run: run::run,
    },
    Command {
        name: "plan",
        words: "FILE|SEED",
        about: "print a plan without playing it",
        example: "7 --scenario locks",
        flags: &[SCENARIO, ONLY, WITHOUT, PLANT],
        run: replay::plan,
    },
    Command {
        name: "replay",
        words: "FILE|SEED",
        about: "play one plan, and print its faults, elections and requests",
        example: "7 --until 5s --log node3=debug",
        flags: &[UNTIL, LOG, TRACE, HTML, SCENARIO, ONLY, WITHOUT, PLANT, FORMAT],
        run: replay::replay,
    },
    Command {
        name: "shrink",
        words: "FILE|SEED",
        about: "make a wrong run smaller while it breaks the same invariant; for 50 s unless --for is given",
        example: "0 --plant early-acknowledgement",
        flags: &[FOR, SCENARIO, ONLY, WITHOUT, PLANT, JOBS, FORMAT, OUT],
        run: shrink::run,
    },
    Command {
        name: "explain",
        words: "FILE|SEED",
        about: "print the first wrong event of a run, and what led to it",
        example: "0 --plant early-acknowledgement",
        flags: &[SCENARIO, ONLY, WITHOUT, PLANT],
        run: replay::explain,
    },
    Command {
        name: "regressions",
        words: "",
        about: "play the kept plans: each must be right, and wrong without its repair",
        example: "--format json",
        flags: &[Flag { name: "from", value: "DIR", about: "where the plans are; sim/regressions unless given" }, JOBS, FORMAT, OUT],
        run: regressions::run,
    },
    Command {
        name: "planted",
        words: "",
        about: "plant each fault in turn until a run notices it, and write docs/planted.md",
        example: "--plant unproven-reads --seeds 0..20",
        flags: &[PLANT, SEEDS, Flag { name: "page", value: "FILE", about: "where the table goes, if all are played" }, JOBS, FORMAT, OUT],
        run: planted::run,
    },
    Command {
        name: "rare",
        words: "",
        about: "see that a fixed set of seeds reaches every rare place of the product",
        example: "--format json",
        flags: &[SEEDS, JOBS, FORMAT, OUT],
        run: rare::run,
    },
    Command {
        name: "determinism",
        words: "",
        about: "play each seed here, then from its plan file with three others at once, then in another process, and compare",
        example: "--seeds 0..5",
        flags: &[SEEDS, SCENARIO],
        run: determinism::run,
    },
    Command {
        name: "footprints",
        words: "",
        about: "print each seed's trace hash, for another process or build to compare",
        example: "--seeds 0..5 --scenario all",
        flags: &[SEEDS, SCENARIO],
        run: determinism::footprints,
    },
    Command {
        name: "gossip",
        words: "",
        about: "play gossip scenarios of up to a thousand members and compare them with their goals",
        example: "--scenario detect-30",
        flags: &[SEEDS, Flag { about: "which scenario to play", ..SCENARIO }, JOBS, FORMAT],
        run: gossip::run,
    },
    Command {
        name: "play",
        words: "FILE|NAME",
        about: "show what happens to a cluster of your zones and configuration when faults strike, over many seeds",
        example: "zone-cut --seeds 0..50",
        flags: &[
            SEEDS,
            Flag { name: "print", value: "", about: "print the scenario's file, to begin your own with" },
            Flag { about: "write the run of the first seed as a page", ..HTML },
            JOBS,
            FORMAT,
        ],
        run: what_if::run,
    },
    Command {
        name: "check live",
        words: "",
        about: "let clients work on a cluster that really runs, perhaps under faults, and judge what they were told",
        example: "--http a:8500,b:8500,c:8500 --for 5m",
        flags: OF_LIVE,
        run: live::run,
    },
    Command {
        name: "check history",
        words: "FILE...",
        about: "judge recorded histories for linearizability: JSON lines, Jepsen's EDN or Jepsen's log",
        example: "jepsen.log --html verdict.html",
        flags: OF_HISTORY,
        run: check::run,
    },
    Command {
        name: "check",
        words: "FILE...",
        about: "the same as `check history`",
        example: "history.jsonl --html verdict.html",
        flags: OF_HISTORY,
        run: check::run,
    },
    Command {
        name: "etcd",
        words: "",
        about: "play what stands against each bug of etcd's record, and print a table",
        example: "--seeds 0..2",
        flags: &[SEEDS, JOBS, FORMAT, OUT],
        run: etcd::run,
    },
    Command {
        name: "speed",
        words: "",
        about: "measure simulated seconds per second of processor time",
        example: "--scenario steady",
        flags: &[SEEDS, SCENARIO, FORMAT],
        run: speed::run,
    },
    Command {
        name: "storm",
        words: "",
        about: "restart all servers of 10,000 instances on 50 agents, and print what it costs the leader",
        example: "--seeds 0..1",
        flags: &[SEEDS, FORMAT],
        run: mass_restart::run,
    },
];
