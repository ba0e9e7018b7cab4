//! Finding a command by its words, and helping who did not.

use super::args::FlagSpec;
use super::call::CliCommand;
use super::command::{GROUPS, commands};
use super::program::ProgramName;
use super::report::{Report, UNKNOWN_COMMAND};
use crate::config::nearest;

/// What the program is for.
pub(super) const ABOUT: &str = "Service discovery, health checking, configuration and coordination.";

/// What the words on the line name.
pub(super) enum HelpTopic {
    /// A command, and how many words name it.
    Command(&'static CliCommand, usize),
    /// A group of commands, nothing or something unknown: the report says so.
    Other(Report),
}

/// The command the leading words name.
pub(super) fn find(args: &[String], program: ProgramName) -> HelpTopic {
    let words: Vec<&str> = args.iter().map(String::as_str).take_while(|word| !word.starts_with('-')).collect();
    for taken in (1..=words.len()).rev() {
        let name = words[..taken].join(" ");
        if let Some(command) = commands().find(|command| command.name == name) {
            return HelpTopic::Command(command, taken);
        }
    }
    let asked = args.iter().any(|arg| matches!(arg.as_str(), "-h" | "-help" | "--help")) || words.first() == Some(&"help");
    let words: Vec<&str> = words.iter().copied().skip_while(|word| *word == "help").collect();
    HelpTopic::Other(explain(&words, asked, program))
}

fn explain(words: &[&str], asked: bool, program: ProgramName) -> Report {
    for taken in (1..=words.len()).rev() {
        let name = words[..taken].join(" ");
        if let Some(command) = commands().find(|command| command.name == name) {
            return Report::text(of_command(command, program));
        }
        if let Some((_, about)) = GROUPS.iter().find(|(group, _)| *group == name) {
            return match words.get(taken) {
                None if asked => Report::text(of_group(&name, about, program)),
                None => Report { err: of_group(&name, about, program), code: 1, ..Report::default() },
                Some(_) => unknown(words, program),
            };
        }
    }
    match words {
        [] if asked => Report::text(of_group("", ABOUT, program)),
        [] => Report { err: of_group("", ABOUT, program), code: UNKNOWN_COMMAND, ..Report::default() },
        _ => unknown(words, program),
    }
}

fn unknown(words: &[&str], program: ProgramName) -> Report {
    let name = words.iter().take(3).copied().collect::<Vec<_>>().join(" ");
    let names = || commands().map(|command| command.name).chain(GROUPS.iter().map(|(group, _)| *group));
    let shorter = (1..=words.len().min(3)).rev().map(|taken| words[..taken].join(" "));
    let hint = shorter.filter_map(|shorter| nearest(&shorter, names())).next();
    let hint = hint.map(|known| format!("; did you mean {known}?")).unwrap_or_default();
    let err = format!("unknown command {name:?}{hint}\n'{program} help' lists all commands\n");
    Report { err, code: UNKNOWN_COMMAND, ..Report::default() }
}

/// The help of one command.
pub(super) fn of_command(command: &CliCommand, program: ProgramName) -> String {
    let flags = (command.flags)();
    let (usage, example) = (command.usage(program), command.example_line(program));
    let mut text = format!("Usage: {usage}\n\n  {}\n\nExample:\n  $ {example}\n", command.about);
    text.push_str(if flags.is_empty() { "" } else { "\nFlags:\n" });
    let width = flags.iter().map(|flag| flag.name.len()).max().unwrap_or(0) + 1;
    for FlagSpec { name, about, .. } in &flags {
        text.push_str(&format!("  {:<width$}  {about}\n", format!("-{name}")));
    }
    text
}

fn of_group(group: &str, about: &str, program: ProgramName) -> String {
    let prefix = if group.is_empty() { String::new() } else { format!("{group} ") };
    let gap = if group.is_empty() { "" } else { " " };
    let mut text = format!("Usage: {program}{gap}{group} COMMAND [flags] [arguments]\n\n  {about}\n\nCommands:\n");
    let inside: Vec<_> = commands().filter_map(|c| c.name.strip_prefix(&prefix).map(|rest| (rest, c.about))).collect();
    let width = inside.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    for (name, about) in inside {
        text.push_str(&format!("  {name:<width$}  {about}\n"));
    }
    text.push_str(&format!("\nExample:\n  $ {}\n", example_of_group(group, program)));
    text.push_str(&format!("\n'{program}{gap}{group} COMMAND -help' tells a command's flags\n"));
    text
}

/// The example of a command that stands for its group; `""` is the whole program.
pub(super) fn example_of_group(group: &str, program: ProgramName) -> String {
    const TYPICAL: [&str; 5] = ["members", "acl token create", "catalog services", "kv put", "services register"];
    let inside = commands().filter(|command| command.name.starts_with(group));
    let rank = |command: &&CliCommand| TYPICAL.iter().position(|name| *name == command.name).unwrap_or(TYPICAL.len());
    inside.min_by_key(rank).map(|command| command.example_line(program)).unwrap_or_default()
}
