//! The command line of the simulator.

mod args;
mod check;
mod choice;
mod commands;
mod determinism;
mod etcd;
mod floors;
mod gossip;
mod help;
mod live;
mod mass_restart;
mod planted;
mod rare;
mod regressions;
mod replay;
mod run;
mod search;
mod serve;
mod shrink;
mod speed;
mod tally;
mod terminal;
mod what_if;

use crate::tools::serve::{SUPERVISE, supervise};
use args::Args;
use choice::{in_turn, jobs_of, json_of, scenarios_of};
use commands::{COMMANDS, Command};
use help::{usage, usage_of};
use sim_plan::planted::Planted;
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
    /// The search ran out of budget, or a run gave no evidence.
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
const VERSION: [&str; 4] = ["version", "--version", "-version", "-V"];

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
/// `muster` is Muster's own command line. It is passed in so that this crate does not link `muster`: the compiler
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
        let of_command = find(rest).map(|(command, _)| usage_of(command));
        let text = of_command.or_else(|| help::list(rest.first()?));
        terminal::print(text.unwrap_or_else(usage));
        return Exit::Success.into();
    }
    if VERSION.contains(&name.as_str()) {
        terminal::print(concat!("muster-sim ", env!("CARGO_PKG_VERSION")));
        return Exit::Success.into();
    }
    if name == "agent" {
        return agent(rest, muster);
    }
    if name == SUPERVISE {
        return supervise(rest);
    }
    let Some((command, rest)) = find(given) else {
        terminal::complain(format!("unknown command {name:?}\n\n{}", usage()));
        return Exit::Usage.into();
    };
    let (rest, program) = match rest.iter().position(|word| word == "--") {
        Some(at) if command.words.contains("-- COMMAND") => (&rest[..at], &rest[at + 1..]),
        _ => (rest, &[][..]),
    };
    if rest.iter().any(|word| HELP.contains(&word.as_str())) {
        terminal::print(usage_of(command));
        return Exit::Success.into();
    }
    let ended = Args::parse(rest, command.flags)
        .map_err(Failure::Usage)
        .and_then(|mut args| {
            args.program = program.to_vec();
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
            Ok(Some(planted)) => muster_model::simulation::plant_everywhere(planted.switch),
            Err(rule) => {
                terminal::complain(format!("agent: {rule}"));
                return Exit::Usage.into();
            }
        }
        rest = others;
    }
    muster(&[&["agent".to_owned()], rest].concat())
}
