//! The command line of the simulator.

mod args;
mod check;
mod choice;
mod commands;
mod determinism;
mod etcd;
mod gossip;
mod live;
mod mass_restart;
mod planted;
mod rare;
mod regressions;
mod replay;
mod run;
mod search;
mod shrink;
mod speed;
mod tally;
mod terminal;
mod what_if;

use crate::harness::report::invocation;
use crate::plan::FaultKind;
use crate::plan::planted::{ALL, Planted};
use crate::scenarios;
use args::Args;
use choice::{in_turn, jobs_of, json_of, scenarios_of};
use commands::{COMMANDS, Command};
use std::process::ExitCode;

/// The exit status of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// No violation was found.
    Success,
    /// A run failed.
    Violation,
    /// Bad flags or a bad file.
    Usage,
    /// A run was not reproducible.
    Nondeterminism,
    /// The search ran out of budget.
    Undecided,
}

impl Exit {
    fn of(has_passed: bool) -> Exit {
        if has_passed {
            Exit::Success
        } else {
            Exit::Violation
        }
    }
}

/// Why a command could not do its work.
#[derive(Debug)]
enum Failure {
    /// Invalid flags or arguments.
    Usage(String),
    /// A file, a process or a cluster could not be used.
    File(String),
}

impl<T: Into<String>> From<T> for Failure {
    fn from(what: T) -> Failure {
        Failure::Usage(what.into())
    }
}

const HELP: [&str; 3] = ["--help", "-h", "-help"];
const EXIT_CODES: &str = "Exit codes: 0 passed, 1 a run failed, 2 bad flags or a bad file, 3 nondeterminism, 6 a history is undecided";

impl From<Exit> for ExitCode {
    fn from(ending: Exit) -> ExitCode {
        ExitCode::from(match ending {
            Exit::Success => 0,
            Exit::Violation => 1,
            Exit::Usage => 2,
            Exit::Nondeterminism => 3,
            Exit::Undecided => 6,
        })
    }
}

/// Runs the command that `given` names. Exit codes: 0 passed, 1 a run failed, 2 bad usage, 3 nondeterminism, 6 a
/// history is undecided.
///
/// `muster` is Muster's own command line. It is passed in so that this crate does not link `sim-agent`: the compiler
/// would reuse the unoptimised generic code of that crate here.
pub fn main(given: Vec<String>, muster: fn(&[String]) -> ExitCode) -> ExitCode {
    let mut given: &[String] = &given;
    while given.first().is_some_and(|word| word == "--") {
        given = &given[1..];
    }
    let Some((name, rest)) = given.split_first() else {
        terminal::complain(usage());
        return Exit::Usage.into();
    };
    if name == "help" || HELP.contains(&name.as_str()) {
        terminal::print(find(rest).map_or_else(usage, |(command, _)| usage_of(command)));
        return Exit::Success.into();
    }
    if name == "agent" {
        return agent(rest, muster);
    }
    let Some((command, rest)) = find(given) else {
        terminal::complain(format!("unknown command {name:?}\n\n{}", usage()));
        return Exit::Usage.into();
    };
    if rest.iter().any(|word| HELP.contains(&word.as_str())) {
        terminal::print(usage_of(command));
        return Exit::Success.into();
    }
    let ended = Args::parse(rest, command.flags)
        .map_err(Failure::Usage)
        .and_then(|args| {
            let unwanted = args.words.first().filter(|_| command.words.is_empty());
            unwanted.map_or_else(
                || (command.run)(&args),
                |word| Err(format!("unexpected {word:?}").into()),
            )
        });
    match ended {
        Ok(ending) => return ending.into(),
        Err(Failure::Usage(what)) => {
            terminal::complain(format!("{}: {what}\n\n{}", command.name, usage_of(command)))
        }
        Err(Failure::File(what)) => terminal::complain(what),
    }
    Exit::Usage.into()
}

/// The command that the first words name, and the words after them. A history may be called `history` or `live`.
fn find(given: &[String]) -> Option<(&'static Command, &[String])> {
    let is_only_a_file = matches!(given, [_, word] if std::path::Path::new(word).is_file());
    let lengths = if is_only_a_file {
        1..=1
    } else {
        1..=given.len().min(2)
    };
    lengths.rev().find_map(|length| {
        Some((
            COMMANDS
                .iter()
                .find(|it| it.name == given[..length].join(" "))?,
            &given[length..],
        ))
    })
}

/// Runs Muster's agent for real, as `muster agent` does, but with the fault of a leading `--plant NAME`.
fn agent(mut rest: &[String], muster: fn(&[String]) -> ExitCode) -> ExitCode {
    if let [flag, name, others @ ..] = rest
        && flag == "--plant"
    {
        match Planted::find_unless_retired(name) {
            Ok(None) => {}
            Ok(Some(planted)) => muster::model::simulation::plant_everywhere(planted.switch),
            Err(rule) => {
                terminal::complain(format!("agent: {rule}"));
                return Exit::Usage.into();
            }
        }
        rest = others;
    }
    muster(&[&["agent".to_owned()], rest].concat())
}

fn usage() -> String {
    let mut text = format!("Usage: {} COMMAND [flags]\n\n", invocation());
    for command in COMMANDS {
        text.push_str(&format!("  {:<14} {}\n", command.name, command.about));
    }
    text.push_str("\nDeterministic simulation: a seed decides the cluster, the faults and the workload of a run, so every failure can be replayed.\nStart with `run`. A failed run leaves a plan file for `replay`, `shrink` and `explain`.\n`agent [--plant FAULT] FLAGS` runs a real agent for `check live`, optionally with a planted fault.\n");
    text.push_str("\nScenarios for run, determinism and speed:\n");
    for scenario in scenarios::ALL {
        text.push_str(&format!("  {:<16} {}\n", scenario.name, scenario.about));
    }
    text.push_str(&format!(
        "\nFor speed:\n  {:<16} {}\n",
        scenarios::STEADY.name,
        scenarios::STEADY.about
    ));
    text.push_str("\nKinds of faults for --only and --without:\n");
    FaultKind::WORDS
        .chunks(9)
        .for_each(|kinds| text.push_str(&format!("  {}\n", kinds.join(" "))));
    text.push_str("\nPlanted faults (deliberate bugs) for --plant:\n");
    for planted in ALL {
        text.push_str(&format!("  {:<28} {}\n", planted.name, planted.about));
    }
    text.push_str("\nScenarios for gossip:\n");
    for scenario in crate::scenarios::gossip_scale::scenarios() {
        text.push_str(&format!("  {:<16} {}\n", scenario.name, scenario.goal));
    }
    format!(
        "{text}\n`{} COMMAND -h` shows its flags and an example.\n{EXIT_CODES}",
        invocation()
    )
}

fn usage_of(command: &Command) -> String {
    let mut text = format!(
        "Usage: {} {} {}\n  {}\n\n",
        invocation(),
        command.name,
        command.words,
        command.about
    );
    for flag in command.flags {
        text.push_str(&format!(
            "  --{:<26} {}\n",
            format!("{} {}", flag.name, flag.value),
            flag.about
        ));
    }
    let program = invocation().replace("cargo sim", "cargo sim --");
    let codes = match command.name.split(' ').next() {
        Some("check") => {
            "Exit codes: 0 linearizable, 1 not linearizable, 2 bad flags, a bad file or no cluster, 6 undecided"
        }
        Some("play") => {
            "Exit codes: 0 as expected, 1 an expectation is not met or a run failed, 2 bad flags or a bad file"
        }
        Some("determinism") => "Exit codes: 0 identical, 2 bad flags, 3 nondeterminism",
        _ => "Exit codes: 0 passed, 1 a run failed, 2 bad flags or a bad file",
    };
    format!(
        "{text}\nExample: {program} {} {}\n{codes}",
        command.name, command.example
    )
}
