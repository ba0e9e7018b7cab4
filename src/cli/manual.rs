//! `man`: a manual page for the program, for each group and for each command.

use super::call::{CliCommand, Invocation};
use super::command::{GROUPS, public_commands};
use super::files::UnfinishedPath;
use super::help::{ABOUT, example_of_group};
use super::program::ProgramName::Muster;
use super::report::{CommandResult, Report};
use super::version::VERSION;
use muster_runtime::os_text;
use std::fs;
use std::path::Path;

const EXIT_CODES: [(&str, &str); 5] = [
    ("0", "Success."),
    (
        "1",
        "Failure or invalid usage. The reason is on standard error.",
    ),
    (
        "2",
        "No member matched, a member did not respond, or a command that was run failed.",
    ),
    ("74", "An agent could not write its Raft log to disk."),
    ("127", "Unknown command."),
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let dir = Path::new(call.args.only_word("DIR")?);
    let failed =
        |e: std::io::Error| format!("Error writing pages in {}: {}", dir.display(), os_text(&e));
    fs::create_dir_all(dir).map_err(failed)?;
    let groups = [("", ABOUT)]
        .iter()
        .chain(GROUPS)
        .map(|(name, about)| (*name, of_group(name, about)));
    let pages: Vec<(&str, String)> = groups
        .chain(public_commands().map(|command| (command.name, of_command(command))))
        .collect();
    for (name, text) in &pages {
        let file = UnfinishedPath::of(&dir.join(format!("{}.1", title(name))));
        fs::write(&file.beside, text)
            .and_then(|()| file.finish())
            .map_err(failed)?;
    }
    Ok(Report::line(format_args!(
        "Wrote {} pages to {}",
        pages.len(),
        dir.display()
    )))
}

/// What the page of a command or group is called.
fn title(name: &str) -> String {
    format!("muster {name}").trim_end().replace(' ', "-")
}

/// Escapes text for roff, so that it is safe anywhere in a line and can be copied from the page.
fn escaped(text: &str) -> String {
    format!(
        "\\&{}",
        text.replace('\\', "\\e")
            .replace('-', "\\-")
            .replace('\'', "\\(aq")
            .replace('"', "\\(dq")
    )
}

fn head(name: &str, about: &str, usage: &str) -> String {
    let (title, about, usage) = (title(name), escaped(about), escaped(usage));
    format!(
        ".TH {} 1 \"\" \"Muster {VERSION}\"\n.nh\n.ad l\n.SH NAME\n{title} \\- {about}\n.SH SYNOPSIS\n{usage}\n",
        title.to_uppercase()
    )
}

fn section(heading: &str, items: impl Iterator<Item = (String, impl AsRef<str>)>) -> String {
    let items: String = items
        .map(|(term, about)| {
            format!(
                ".TP\n\\fB{}\\fR\n{}\n",
                escaped(&term),
                escaped(about.as_ref())
            )
        })
        .collect();
    if items.is_empty() {
        items
    } else {
        format!(".SH {heading}\n{items}")
    }
}

fn foot(name: &str, example: &str) -> String {
    let above = title(name.rsplit_once(' ').map_or("", |(group, _)| group));
    let above = if name.is_empty() {
        "muster-agent"
    } else {
        &above
    };
    format!(
        ".SH EXAMPLE\n.nf\n{}\n.fi\n.SH SEE ALSO\n.BR {above} (1)\n",
        escaped(example)
    )
}

fn of_command(command: &CliCommand) -> String {
    head(command.name, command.about, &command.usage(Muster))
        + &section("OPTIONS", (command.flags)().iter().map(|flag| flag.help()))
        + &foot(command.name, &command.example_line(Muster))
}

fn of_group(group: &str, about: &str) -> String {
    let prefix = if group.is_empty() {
        String::new()
    } else {
        format!("{group} ")
    };
    let inside = public_commands()
        .filter(|command| command.name.starts_with(&prefix))
        .map(|one| (format!("{}(1)", title(one.name)), one.about));
    let codes = EXIT_CODES
        .into_iter()
        .filter(|_| group.is_empty())
        .map(|(code, meaning)| (code.to_owned(), meaning));
    let head = head(
        group,
        about,
        &format!("muster {prefix}COMMAND [flags] [arguments]"),
    );
    head + &section("COMMANDS", inside)
        + &section("EXIT STATUS", codes)
        + &foot(group, &example_of_group(group, Muster))
}
