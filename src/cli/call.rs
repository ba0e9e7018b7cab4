//! What a command is, and one call of it.

use super::args::{Args, FlagSpec};
use super::client::{Client, CommandEnvironment};
use super::program::ProgramName;
use super::report::CommandResult;
use crate::runtime::shell;

/// One command.
pub(super) struct CliCommand {
    /// Its name, words separated by blanks.
    pub(super) name: &'static str,
    /// The arguments after the flags, as the help shows them.
    pub(super) arguments: &'static str,
    /// One sentence.
    pub(super) about: &'static str,
    /// What follows its name in a line that someone might type.
    pub(super) example: &'static str,
    /// Its flags.
    pub(super) flags: fn() -> Vec<FlagSpec>,
    /// What it does.
    pub(super) action: Action,
}

impl CliCommand {
    /// How it is called, in a program of this name.
    pub(super) fn usage(&self, program: ProgramName) -> String {
        format!("{program} {} [flags] {}", self.name, self.arguments).trim_end().to_owned()
    }

    /// Its example as a whole line.
    pub(super) fn example_line(&self, program: ProgramName) -> String {
        format!("{program} {} {}", self.name, self.example).trim_end().to_owned()
    }
}

/// What a command does.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    /// Something that ends with a report.
    Report(fn(&Invocation<'_>) -> CommandResult),
    /// Runs an agent in this process.
    Serve,
}

/// One call of a command.
pub(super) struct Invocation<'a> {
    /// Its flags and arguments.
    pub(super) args: Args,
    /// The process around it.
    pub(super) surroundings: &'a dyn CommandEnvironment,
}

impl Invocation<'_> {
    /// The agent to ask.
    pub(super) fn client(&self) -> Result<Client<'_>, String> {
        Client::new(&self.args, self.surroundings)
    }

    /// `words` as a line for the shell that the user has.
    pub(super) fn in_shell(&self, words: &[String]) -> Vec<String> {
        vec![shell(self.surroundings.env("SHELL")), "-c".to_owned(), words.join(" ")]
    }
}
