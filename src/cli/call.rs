//! The definition of a command, and one invocation of it.

use super::args::{Args, FlagSpec};
use super::client::{Client, CommandEnvironment};
use super::program::ProgramName;
use super::report::CommandResult;
use muster_runtime::shell;

pub(super) struct CliCommand {
    /// The full name, such as `kv get`.
    pub(super) name: &'static str,
    /// The arguments after the flags, as the help shows them.
    pub(super) arguments: &'static str,
    /// A one-sentence summary for help.
    pub(super) about: &'static str,
    /// The flags and arguments of the example in help.
    pub(super) example: &'static str,
    pub(super) flags: fn() -> Vec<FlagSpec>,
    pub(super) action: Action,
}

impl CliCommand {
    /// The usage line.
    pub(super) fn usage(&self, program: ProgramName) -> String {
        format!("{program} {} [flags] {}", self.name, self.arguments)
            .trim_end()
            .to_owned()
    }

    /// Its example as a whole line.
    pub(super) fn example_line(&self, program: ProgramName) -> String {
        format!("{program} {} {}", self.name, self.example)
            .trim_end()
            .to_owned()
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    /// Runs to completion and returns a report.
    Report(fn(&Invocation<'_>) -> CommandResult),
    /// Runs an agent in this process.
    Serve,
}

/// One invocation of a command.
pub(super) struct Invocation<'a> {
    pub(super) args: Args,
    pub(super) env: &'a dyn CommandEnvironment,
}

impl Invocation<'_> {
    /// A client for the agent that the flags and environment select.
    pub(super) fn client(&self) -> Result<Client<'_>, String> {
        Client::new(&self.args, self.env)
    }

    /// Wraps `words` in an invocation of the user's shell.
    pub(super) fn in_shell(&self, words: &[String]) -> Vec<String> {
        vec![
            shell(self.env.var("SHELL")),
            "-c".to_owned(),
            words.join(" "),
        ]
    }
}
