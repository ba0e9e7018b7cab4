//! Help texts: the first screen, each command's flags, and the lists that flags choose from.

use super::commands::{COMMANDS, Command, FOR_MAINTAINERS};
use crate::harness::report::invocation;
use crate::scenarios;
use crate::tools::fault_names::SYNONYMS;
use sim_plan::{FaultKind, planted};

const WIDTH: usize = 100;

/// The first screen.
pub(super) fn usage() -> String {
    usage_with(|command| !FOR_MAINTAINERS.contains(&command.name))
}

fn usage_with(is_listed: fn(&&Command) -> bool) -> String {
    let program = invocation();
    let commands = table(
        COMMANDS
            .iter()
            .filter(is_listed)
            .map(|it| (it.name, it.about)),
    );

    format!(
        "Usage: {program} COMMAND [flags]\n\n{commands}
A seed decides the cluster, the faults and the workload of a run, so every failure can be replayed.
Start with `run 7`. A failed run leaves a plan file for `replay`, `shrink` and `explain`.

`COMMAND -h` shows a command's flags and an example, and `version` the release.
`help scenarios`, `help faults` and `help bugs` list the values of --scenario, --only and --plant.
`help --all` adds the commands for Muster's maintainers. `agent FLAGS` runs a real agent.

Exit codes: 0 passed, 1 a run failed, 2 bad flags or a bad file, 3 nondeterminism, 6 undecided"
    )
}

/// The list that `help TOPIC` prints.
pub(super) fn list(topic: &str) -> Option<String> {
    let text = match topic {
        "--all" | "-all" | "all" => usage_with(|_| true),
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
    Some(text.trim_end().to_owned())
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

pub(super) fn usage_of(command: &Command) -> String {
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
    let program = match invocation() {
        alias if alias.starts_with("cargo ") => format!("{alias} --"),
        installed => installed.to_owned(),
    };
    let codes = match command.name.split(' ').next() {
        _ if command.name == "check client" => {
            "Exit codes: 0 passed, 1 a hazard failed, 2 bad flags or a bad file, 6 undecided"
        }
        Some("check") => {
            "Exit codes: 0 passed, 1 not linearizable or the cluster failed, 2 bad flags, a bad file or no cluster, 6 undecided"
        }
        Some("play") => {
            "Exit codes: 0 passed, 1 an expectation is not met or a run failed, 2 bad flags or a bad file"
        }
        Some("serve") => {
            "Exit codes: 0 passed, 1 a run failed, 2 bad flags or a bad file, 6 undecided"
        }
        Some("determinism") => "Exit codes: 0 identical, 2 bad flags, 3 nondeterminism",
        _ => "Exit codes: 0 passed, 1 a run failed, 2 bad flags or a bad file",
    };
    format!(
        "{text}\nExample: {program} {} {}\n{codes}",
        command.name, command.example
    )
}
