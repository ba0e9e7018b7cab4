//! What is made from the table of commands: help with examples, and the program's two names.

use super::{Fake, out};
use crate::cli::args::Args;
use crate::cli::command::{GROUPS, commands};
use crate::cli::program::ProgramName;

/// The words that a shell gives the program, of a line that has no quotes but single ones.
fn words(line: &str) -> Vec<String> {
    let parts = line.split(" > ").next().unwrap().split('\'').enumerate();
    let marked: String = parts.map(|(at, part)| if at % 2 == 0 { part.replace(' ', "\0") } else { part.to_owned() }).collect();
    marked.split('\0').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

#[test]
fn every_help_has_an_example_that_its_command_understands() {
    let names = commands().map(|command| command.name).chain(GROUPS.iter().map(|(group, _)| *group));
    for name in names.chain([""]) {
        let help = out(&Fake::default().line(format!("{name} -help").trim()));
        let example = help.lines().find_map(|line| line.strip_prefix("  $ muster ")).unwrap_or_else(|| panic!("no example in\n{help}"));
        assert!(example.starts_with(name) && !help.contains('\t'), "{help}");
    }
    for command in commands() {
        let args = Args::parse(&words(command.example), &(command.flags)()).unwrap_or_else(|e| panic!("{}: {e:?}", command.name));
        assert!(args.words.is_empty() || !command.arguments.is_empty(), "{} takes no arguments", command.name);
    }
}

#[test]
fn called_consul_it_says_which_consul_it_follows_and_then_what_it_is() {
    assert_eq!(ProgramName::of("/usr/bin/consul".as_ref()), ProgramName::Consul);
    assert_eq!(ProgramName::of("/opt/consul/muster".as_ref()), ProgramName::Muster);
    let consul = Fake { program: ProgramName::Consul, ..Fake::default() };
    for line in ["version", "--version"] {
        assert!(out(&consul.line(line)).starts_with(concat!("Consul v1.10.11\nMuster v", env!("CARGO_PKG_VERSION"), "\n")));
    }
    assert!(out(&consul.line("version -format=json")).contains("\"Version\": \"1.10.11\""));
    let help = out(&consul.line("kv get -h"));
    assert!(help.starts_with("Usage: consul kv get [flags] [KEY]\n") && help.contains("$ consul kv get "), "{help}");
}
