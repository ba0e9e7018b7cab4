//! The command line of the simulator.

mod check;
mod choice;
mod commands;
mod determinism;
mod etcd;
mod floors;
mod given;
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
#[cfg(test)]
mod tests;
mod values;
mod what_if;

use crate::tools::serve::{SUPERVISE, supervise};
use clap::error::ErrorKind;
use clap::{ArgMatches, Command, CommandFactory, FromArgMatches};
use commands::SimCommand;
use given::GivenLine;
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
    // What follows `cargo sim` also works after `muster-sim`.
    let given = Vec::from_iter(given.into_iter().skip_while(|word| word == "--"));

    // The arguments of these two belong to other programs.
    match given.split_first() {
        Some((name, rest)) if name == "agent" => agent(rest, muster),
        Some((name, rest)) if name == SUPERVISE => supervise(rest),
        _ => parse_and_run(&given).unwrap_or_else(print_usage).into(),
    }
}

fn parse_and_run(words: &[String]) -> Result<Exit, clap::Error> {
    let mut program = SimCommand::command();
    let matches = program.try_get_matches_from_mut(words)?;
    let chosen = SimCommand::from_arg_matches(&matches)?;
    let (command, matches) = innermost(&mut program, &matches);

    match chosen.run(&GivenLine::of(command, matches)) {
        Ok(exit) => Ok(exit),
        Err(Failure::Usage(rule)) => Err(command.error(ErrorKind::ValueValidation, rule)),
        Err(Failure::File(reason)) => {
            terminal::complain(reason);
            Ok(Exit::Usage)
        }
    }
}

/// The subcommand that was named, and its arguments.
fn innermost<'a>(
    command: &'a mut Command,
    matches: &'a ArgMatches,
) -> (&'a mut Command, &'a ArgMatches) {
    match matches.subcommand() {
        Some((name, matches)) => {
            let command = command.find_subcommand_mut(name).expect("it was matched");
            innermost(command, matches)
        }
        None => (command, matches),
    }
}

/// Prints a usage error, or the text of `--help` or `--version`, which clap also returns as an error.
fn print_usage(error: clap::Error) -> Exit {
    let text = error.to_string();

    if error.use_stderr() {
        terminal::complain(text.trim_end());
        Exit::Usage
    } else {
        terminal::print(text.trim_end());
        Exit::Success
    }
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
