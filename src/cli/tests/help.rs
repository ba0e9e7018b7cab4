//! Everything derived from the command table: help, completion, man pages, and the program's two names.

use super::{Fake, out};
use crate::args::{Args, FlagArity, NO_EFFECT};
use crate::command::{GROUPS, INTERNAL, children, commands, public_commands};
use crate::program::ProgramName;

/// Splits a line as a shell would. Only single quotes are supported.
fn words(line: &str) -> Vec<String> {
    let parts = line.split(" > ").next().unwrap().split('\'').enumerate();
    let marked: String = parts
        .map(|(at, part)| {
            if at % 2 == 0 {
                part.replace(' ', "\0")
            } else {
                part.to_owned()
            }
        })
        .collect();
    marked
        .split('\0')
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_help_has_an_example_that_its_command_understands() {
    let names = commands()
        .map(|command| command.name)
        .chain(GROUPS.iter().map(|(group, _)| *group));
    for name in names.chain([""]) {
        let help = out(&Fake::default().line(format!("{name} -help").trim()));
        let example = help
            .lines()
            .find_map(|line| line.strip_prefix("  $ muster "))
            .unwrap_or_else(|| panic!("no example in\n{help}"));
        assert!(example.starts_with(name) && !help.contains('\t'), "{help}");
    }
    for command in commands() {
        let args = Args::parse(&words(command.example), &(command.flags)())
            .unwrap_or_else(|e| panic!("{}: {e:?}", command.name));
        assert!(
            args.words.is_empty() || !command.arguments.is_empty(),
            "{} takes no arguments",
            command.name
        );
    }
}

#[test]
fn the_first_screen_fits_a_terminal_and_names_every_supported_command() {
    let help = out(&Fake::default().line("-h"));
    assert!(
        help.lines().count() <= 24
            && help.lines().all(|line| line.len() <= 80)
            && help.contains("Commands:\n  agent "),
        "{help}"
    );
    let rows = help
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
    let named: Vec<&str> = rows
        .flat_map(|(name, rest)| {
            if name.ends_with(':') {
                rest.trim()
            } else {
                name
            }
            .split(", ")
        })
        .collect();
    let supported: Vec<&str> = children("")
        .into_iter()
        .filter(|(_, about)| !about.starts_with("Not supported"))
        .map(|row| row.0)
        .collect();
    assert!(
        named.len() == supported.len() && supported.iter().all(|name| named.contains(name)),
        "{help}"
    );
    assert!(
        out(&Fake::default().line("acl -h")).contains("auth-method       Manages auth methods")
    );
}

#[test]
fn internal_commands_are_hidden_and_still_known() {
    let fake = Fake::default();
    for name in INTERNAL {
        assert!(
            !out(&fake.line("help -all")).contains(&format!("\n  {name} "))
                && completed(&format!("muster {name}")).is_empty()
        );
        assert!(
            out(&fake.line(&format!("{name} -help")))
                .starts_with(&format!("Usage: muster {name} "))
        );
    }
}

#[test]
fn flags_show_their_type_their_default_and_whether_they_have_an_effect() {
    assert!(
        commands()
            .flat_map(|command| (command.flags)())
            .all(|flag| (flag.takes == FlagArity::Value) != flag.placeholder.is_empty())
    );
    let help = out(&Fake::default().line("agent -help"));
    assert!(
        help.contains("  -dns-port=<n>\n      DNS port; -1 disables it. Default: 8600.\n"),
        "{help}"
    );
    assert!(
        help.contains(&format!("  -ui-dir=<string>\n      {NO_EFFECT}\n")),
        "{help}"
    );
    for flag in muster_config::Flag::all() {
        assert_eq!(
            help.split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
                .contains(flag.about),
            flag.has_effect(),
            "-{}",
            flag.name
        );
    }
}

#[test]
fn called_consul_it_says_which_consul_it_follows_and_then_what_it_is() {
    assert_eq!(
        ProgramName::of("/usr/bin/consul".as_ref()),
        ProgramName::Consul
    );
    assert_eq!(
        ProgramName::of("/opt/consul/muster".as_ref()),
        ProgramName::Muster
    );
    let consul = Fake {
        program: ProgramName::Consul,
        ..Fake::default()
    };
    for line in ["version", "--version"] {
        assert!(out(&consul.line(line)).starts_with(concat!(
            "Consul v1.10.11\nMuster v",
            env!("CARGO_PKG_VERSION"),
            "\n"
        )));
    }
    assert!(out(&consul.line("version -format=json")).contains("\"Version\": \"1.10.11\""));
    let help = out(&consul.line("kv get -h"));
    assert!(
        help.starts_with("Usage: consul kv get [flags] [KEY]\n")
            && help.contains("$ consul kv get "),
        "{help}"
    );
}

fn completed(line: &str) -> String {
    let printed = out(&Fake::default().run(&["completion", "-line", line]));
    printed
        .lines()
        .map(|line| line.split_once('\t').unwrap().0)
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn a_line_is_completed_with_what_may_stand_there() {
    for (line, words) in [
        ("muster k", "keygen keyring kubernetes kv"),
        ("/usr/bin/muster  operator ", "autopilot raft upgrade usage"),
        ("muster help kv g", "get"),
        ("muster kv get -re", "-recurse"),
        ("muster kv get -token x -stale --ke", "--keys"),
        ("muster members -format ", "json pretty"),
        ("muster members -token -", ""),
        ("muster lock x ls -", ""),
        ("muster snapshot save ", ""),
        ("muster nonsense ", ""),
    ] {
        assert_eq!(completed(line), words, "{line}");
    }
    for command in public_commands() {
        assert!(
            completed(&format!("muster {}", command.name))
                .split(' ')
                .any(|word| command.name.ends_with(word)),
            "{}",
            command.name
        );
        assert_eq!(
            completed(&format!("muster {} -", command.name))
                .split_whitespace()
                .count(),
            (command.flags)().len(),
            "{}",
            command.name
        );
    }
}

#[test]
fn a_shell_that_was_set_up_for_consul_is_answered() {
    let mut fake = Fake::default();
    fake.env
        .extend([("COMP_LINE", "consul kv ex a"), ("COMP_POINT", "12")]);
    assert_eq!(
        (out(&fake.line("consul ex kv")), out(&fake.run(&[]))),
        ("export\n".to_owned(), "export\n".to_owned())
    );
    assert!(
        out(&fake.line("kv get -h")).starts_with("Usage"),
        "a command is carried out all the same"
    );
}

#[test]
fn every_command_has_a_manual_page_with_all_its_flags() {
    let dir = std::env::temp_dir().join(format!("muster-man-{}", std::process::id()));
    out(&Fake::default().run(&["man", dir.to_str().unwrap()]));
    let page = |title: &str| {
        std::fs::read_to_string(dir.join(format!("{title}.1")))
            .unwrap()
            .replace("\\-", "-")
    };
    for command in public_commands() {
        let title = format!("muster-{}", command.name.replace(' ', "-"));
        let text = page(&title);
        assert!(
            (command.flags)()
                .iter()
                .all(|flag| text.contains(&format!("\\&-{}", flag.name))),
            "{text}"
        );
        assert!(page("muster").contains(&format!("{title}(1)")), "{title}");
    }
    assert_eq!(
        std::fs::read_dir(&dir).unwrap().count(),
        public_commands().count() + GROUPS.len() + 1
    );
    std::fs::remove_dir_all(dir).unwrap();
}
