//! Child processes that the agent runs.

use super::OutputTail;
use bytes::Bytes;
use std::time::Duration;

/// A command to run in its own process group. Its stdout and stderr are captured together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgramSpec {
    /// The program and its arguments, without a shell. A program without `/` is looked up in `PATH`.
    pub args: Vec<String>,
    /// Environment variables in addition to the agent's.
    pub env: Vec<(String, String)>,
    /// The contents of its stdin.
    pub input: Bytes,
    /// After this its whole process group is killed.
    pub timeout: Duration,
    /// How many bytes are kept from the end of its output.
    pub output_limit: usize,
}

/// The shell for command lines: `SHELL` as in Consul, or else `/bin/sh`. Service accounts often have a no-login shell
/// there, which runs nothing.
pub fn shell(variable: Option<String>) -> String {
    let lets_in = |shell: &String| {
        !shell.is_empty()
            && !matches!(
                shell.rsplit('/').next(),
                Some("nologin" | "false" | "true" | "sync")
            )
    };
    variable
        .filter(lets_in)
        .unwrap_or_else(|| "/bin/sh".to_owned())
}

/// The result of a command that started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgramOutcome {
    /// Its exit status.
    pub ended: ProgramEnd,
    /// The tail of its output.
    pub output: OutputTail,
}

/// A command's exit status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProgramEnd {
    /// It exited with this code.
    Exited(i32),
    /// It was killed by this signal, not sent by us.
    Signalled(i32),
    /// We killed it at its timeout.
    TimedOut,
}

#[cfg(test)]
mod tests {
    use super::shell;

    #[test]
    fn lines_are_read_by_the_shell_of_the_environment_if_it_runs_any() {
        let of = |variable: &str| shell(Some(variable.to_owned()));
        assert_eq!(
            (of("/bin/bash").as_str(), of("zsh").as_str()),
            ("/bin/bash", "zsh")
        );
        for none in ["", "/usr/sbin/nologin", "/bin/false"] {
            assert_eq!(of(none), "/bin/sh");
        }
        assert_eq!(shell(None), "/bin/sh");
    }
}
