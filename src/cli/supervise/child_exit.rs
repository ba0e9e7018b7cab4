//! Exit statuses of child processes.

use serde::{Deserialize, Serialize};
use std::io::{self, Write};

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChildExit {
    /// Exited with this code.
    Code(i32),
    /// Killed by this signal.
    Signal(i32),
}

impl ChildExit {
    /// The exit code as a shell reports it: 128 plus the signal number if the process was killed.
    pub(crate) fn exit_code(self) -> u8 {
        let code = match self {
            ChildExit::Code(code) => code,
            ChildExit::Signal(signal) => signal.saturating_add(128),
        };
        u8::try_from(code & 0xff).expect("eight bits are left")
    }

    /// Whether the exit was not caused by a signal. A shell whose command was killed exits with a code above 128.
    pub(crate) fn is_voluntary(self) -> bool {
        self.exit_code() <= 128
    }
}

impl std::fmt::Display for ChildExit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ChildExit::Code(code) => write!(f, "exit status {code}"),
            ChildExit::Signal(signal) => write!(f, "signal {signal}"),
        }
    }
}

/// Prints to standard error, ignoring errors.
pub(crate) fn say(text: impl std::fmt::Display) {
    let _ = io::stderr()
        .lock()
        .write_all(format!("{text}\n").as_bytes());
}

#[cfg(test)]
mod tests {
    use super::ChildExit;

    #[test]
    fn an_end_is_told_as_a_shell_would() {
        let actual = |end: ChildExit| (end.exit_code(), end.is_voluntary());
        assert_eq!(
            (
                actual(ChildExit::Code(7)),
                actual(ChildExit::Signal(15)),
                actual(ChildExit::Code(143))
            ),
            ((7, true), (143, false), (143, false))
        );
    }
}
