//! The command line as it was given, for messages that repeat it.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use std::collections::BTreeMap;

/// The arguments of one command, without defaults. Each text is quoted for a shell, and begins with a space.
#[derive(Debug, Default)]
pub(super) struct GivenLine {
    positional: String,
    /// By the flag's name.
    flags: BTreeMap<String, String>,
    /// From `--` on.
    program: String,
}

impl GivenLine {
    pub fn of(command: &Command, matches: &ArgMatches) -> GivenLine {
        let mut line = GivenLine::default();

        for argument in command.get_arguments() {
            let id = argument.get_id().as_str();
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }

            let values = matches.get_raw(id).into_iter().flatten();
            let values = Vec::from_iter(values.map(|value| value.to_string_lossy()));
            let words = || String::from_iter(values.iter().map(|it| format!(" {}", quoted(it))));

            match argument.get_long() {
                Some(name) => {
                    let value = values.join(",");
                    let text = if !argument.get_action().takes_values() {
                        format!(" --{name}")
                    } else if value.starts_with('-') {
                        format!(" --{name}={}", quoted(&value))
                    } else {
                        format!(" --{name} {}", quoted(&value))
                    };
                    line.flags.insert(name.to_owned(), text);
                }
                None if argument.is_last_set() => line.program = format!(" --{}", words()),
                None => line.positional += &words(),
            }
        }
        line
    }

    pub fn has(&self, flag: &str) -> bool {
        self.flags.contains_key(flag)
    }

    /// All arguments but the flags `omitted`.
    pub fn without(&self, omitted: &[&str]) -> String {
        self.positional.clone() + &self.flags_and_program(|name| !omitted.contains(&name))
    }

    /// The flags `kept` and the program.
    pub fn with_only(&self, kept: &[&str]) -> String {
        self.flags_and_program(|name| kept.contains(&name))
    }

    fn flags_and_program(&self, is_kept: impl Fn(&str) -> bool) -> String {
        let flags = self.flags.iter().filter(|(name, _)| is_kept(name));
        String::from_iter(flags.map(|(_, text)| text.as_str())) + &self.program
    }
}

/// A word as a shell reads it.
pub(super) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
