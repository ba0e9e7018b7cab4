//! `help`: clap's help of a command, or one of the lists that flags choose from.

use super::{Exit, Failure, terminal};
use crate::scenarios;
use crate::tools::fault_names::SYNONYMS;
use clap::{Args, Command};
use sim_plan::{FaultKind, planted};

const WIDTH: usize = 100;

#[derive(Args)]
pub(super) struct HelpFlags {
    /// A command, or `scenarios`, `faults` or `bugs`.
    topic: Vec<String>,
    /// Also list the commands for Muster's maintainers.
    #[arg(long, conflicts_with = "topic")]
    all: bool,
}

pub(super) fn run(flags: &HelpFlags, mut program: Command) -> Result<Exit, Failure> {
    let topic = flags.topic.join(" ");
    if let Some(list) = list(&topic) {
        terminal::print(list.trim_end());
        return Ok(Exit::Success);
    }

    if flags.all {
        program = program.mut_subcommands(|command| command.hide(false));
    }
    program.build();

    let command = (flags.topic.iter())
        .try_fold(&mut program, |command, name| {
            command.find_subcommand_mut(name)
        })
        .ok_or_else(|| format!("{topic:?} must be a command, scenarios, faults or bugs"))?;
    terminal::print(command.render_help().to_string().trim_end());
    Ok(Exit::Success)
}

fn list(topic: &str) -> Option<String> {
    let text = match topic {
        "scenarios" => {
            let all = table(scenarios::ALL.iter().map(|it| (it.name, it.about)));
            let steady = table([(scenarios::STEADY.name, scenarios::STEADY.about)]);
            let gossip = scenarios::gossip_scale::scenarios();
            let large = scenarios::gossip_scale::large_scenarios();
            let gossip = table(gossip.iter().chain(large).map(|it| (it.name, it.goal)));

            format!(
                "For run, search, determinism and speed:\n{all}\nFor speed:\n{steady}\nFor gossip:\n{gossip}"
            )
        }
        "faults" => format!(
            "For --only and --without:\n{}\nEvery command takes these as the same fault:\n  {}",
            table([("", FaultKind::WORDS.join(" ").as_str())]),
            SYNONYMS.map(|names| names.join(", ")).join("\n  ")
        ),
        "bugs" => {
            let all = table(planted::ALL.iter().map(|it| (it.name, it.about)));
            format!("Planted bugs for --plant:\n{all}")
        }
        _ => return None,
    };
    Some(text)
}

/// Two columns, of which the second is wrapped.
fn table<'a>(rows: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let rows: Vec<_> = rows.into_iter().collect();
    let indent = 3 + rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);

    let mut text = String::new();
    for (name, about) in rows {
        let mut line = format!("{:<indent$}", format!("  {name}"));
        for word in about.split(' ') {
            if line.len() + 1 + word.len() > WIDTH {
                text.extend([line.as_str(), "\n"]);
                line = " ".repeat(indent);
            }
            line.extend([" ", word]);
        }
        text.extend([line.as_str(), "\n"]);
    }
    text
}
