//! Command lookup and help texts.

use super::args::FlagSpec;
use super::call::CliCommand;
use super::client::CLIENT_FLAGS;
use super::command::{GROUPS, children, commands, public_commands, summaries};
use super::program::ProgramName;
use super::report::{Report, UNKNOWN_COMMAND};
use muster_config::nearest;

/// The program's one-line description.
pub(super) const ABOUT: &str =
    "Service discovery, health checking, configuration and coordination.";

/// The commands that the first screen describes, in order.
const MAIN: [&str; 7] = [
    "agent", "members", "catalog", "services", "kv", "lock", "watch",
];
/// The other top-level commands, which the first screen only names.
const BY_PURPOSE: [(&str, &str); 6] = [
    (
        "Workloads:",
        "run, proxy, maint, docker, registrator, kubernetes",
    ),
    ("Events:", "event, query, exec"),
    (
        "Cluster:",
        "join, leave, force-leave, tags, operator, snapshot, backup",
    ),
    (
        "Security:",
        "acl, login, logout, tls, keygen, keyring, join-token, node",
    ),
    (
        "Diagnostics:",
        "explain, doctor, timeline, top, bench, info, monitor, debug, rtt",
    ),
    (
        "Setup:",
        "validate, reload, migrate, completion, man, version",
    ),
];
const WIDTH: usize = 80;

/// The result of looking a command up.
pub(super) enum HelpTopic {
    /// A command, and how many words name it.
    Command(&'static CliCommand, usize),
    /// No command was named. The report contains help or an error.
    Other(Report),
}

/// The command the leading words name.
pub(super) fn find(args: &[String], program: ProgramName) -> HelpTopic {
    let words: Vec<&str> = args
        .iter()
        .map(String::as_str)
        .take_while(|word| !word.starts_with('-'))
        .collect();
    for taken in (1..=words.len()).rev() {
        let name = words[..taken].join(" ");
        if let Some(command) = commands().find(|command| command.name == name) {
            return HelpTopic::Command(command, taken);
        }
    }
    let asked = args
        .iter()
        .any(|arg| matches!(arg.as_str(), "-h" | "-help" | "--help"))
        || words.first() == Some(&"help");
    let words: Vec<&str> = words
        .iter()
        .copied()
        .skip_while(|word| *word == "help")
        .collect();
    if asked
        && words.is_empty()
        && args
            .iter()
            .any(|arg| matches!(arg.as_str(), "-all" | "--all"))
    {
        let all = rows(public_commands().map(|command| (command.name, command.about)));
        return HelpTopic::Other(Report::text(page("", ABOUT, &all, program)));
    }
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
                None => Report {
                    err: of_group(&name, about, program),
                    code: 1,
                    ..Report::default()
                },
                Some(_) => unknown(words, program),
            };
        }
    }
    match words {
        [] if asked => Report::text(overview(program)),
        [] => Report {
            err: overview(program),
            code: UNKNOWN_COMMAND,
            ..Report::default()
        },
        _ => unknown(words, program),
    }
}

fn unknown(words: &[&str], program: ProgramName) -> Report {
    let name = words.iter().take(3).copied().collect::<Vec<_>>().join(" ");
    let names = || summaries().map(|(name, _)| name);
    let shorter = (1..=words.len().min(3))
        .rev()
        .map(|taken| words[..taken].join(" "));
    let hint = shorter
        .filter_map(|shorter| nearest(&shorter, names()))
        .next();
    let hint = hint
        .map(|known| format!("; did you mean {known}?"))
        .unwrap_or_default();
    let err = format!("unknown command {name:?}{hint}\n'{program} help -all' lists all commands\n");
    Report {
        err,
        code: UNKNOWN_COMMAND,
        ..Report::default()
    }
}

pub(super) fn of_command(command: &CliCommand, program: ProgramName) -> String {
    let flags = (command.flags)();
    let (usage, example) = (command.usage(program), command.example_line(program));
    let mut text = format!(
        "Usage: {usage}\n\n  {}\n\nExample:\n  $ {example}\n",
        command.about
    );

    let has_flag = |name| flags.iter().any(|flag| flag.name == name);
    let connects = CLIENT_FLAGS.iter().all(|flag| has_flag(flag.name));
    let (connection, own): (Vec<_>, Vec<_>) = flags
        .into_iter()
        .partition(|flag| connects && CLIENT_FLAGS.iter().any(|it| it.name == flag.name));

    text.push_str(&flag_section("Flags", &own));
    text.push_str(&flag_section("Connection flags", &connection));
    text
}

fn flag_section(heading: &str, flags: &[FlagSpec]) -> String {
    if flags.is_empty() {
        return String::new();
    }

    let mut text = format!("\n{heading}:\n");
    for (synopsis, about) in flags.iter().map(|flag| flag.help()) {
        text.push_str(&format!("  {synopsis}\n     "));
        let mut column = 5;
        for word in about.split(' ') {
            if column + 1 + word.len() > WIDTH {
                text.push_str("\n     ");
                column = 5;
            }
            text.extend([" ", word]);
            column += 1 + word.len();
        }
        text.push('\n');
    }
    text
}

/// The first screen.
fn overview(program: ProgramName) -> String {
    let top = children("");
    let main = rows(MAIN.into_iter().map(|name| (name, top[name])));
    page(
        "",
        ABOUT,
        &format!("{main}\n{}", rows(BY_PURPOSE.into_iter())),
        program,
    )
}

fn of_group(group: &str, about: &str, program: ProgramName) -> String {
    page(
        group,
        about,
        &rows(children(&format!("{group} ")).into_iter()),
        program,
    )
}

fn rows(entries: impl Iterator<Item = (&'static str, &'static str)>) -> String {
    let entries: Vec<_> = entries.collect();
    let width = entries
        .iter()
        .map(|(name, _)| name.len())
        .max()
        .unwrap_or(0);
    entries
        .iter()
        .map(|(name, about)| format!("  {name:<width$}  {about}\n"))
        .collect()
}

fn page(group: &str, about: &str, rows: &str, program: ProgramName) -> String {
    let (path, example) = (
        format!("{program} {group}"),
        example_of_group(group, program),
    );
    let path = path.trim_end();
    format!(
        "Usage: {path} COMMAND [flags] [arguments]\n\n  {about}\n\nCommands:\n{rows}\nExample:\n  $ {example}\n\n\
         '{path} COMMAND -help' shows flags; '{program} help -all' lists all commands.\n"
    )
}

/// The example of a command that stands for its group; `""` is the whole program.
pub(super) fn example_of_group(group: &str, program: ProgramName) -> String {
    const TYPICAL: [&str; 5] = [
        "members",
        "acl token create",
        "catalog services",
        "kv put",
        "services register",
    ];
    let inside = public_commands().filter(|command| command.name.starts_with(group));
    let rank = |command: &&CliCommand| {
        TYPICAL
            .iter()
            .position(|name| *name == command.name)
            .unwrap_or(TYPICAL.len())
    };
    inside
        .min_by_key(rank)
        .map(|command| command.example_line(program))
        .unwrap_or_default()
}
