//! A violated invariant.

use muster_checker::Nanos;
use std::fmt;

/// A violated invariant, with a message and a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's ID, such as `R1-election-safety`.
    pub id: &'static str,
    /// One sentence, optionally followed by a diagram on further lines.
    pub message: String,
    /// When it was detected, in virtual time.
    pub at: Nanos,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sentence, picture) = self
            .message
            .split_at(self.message.find('\n').unwrap_or(self.message.len()));
        write!(
            f,
            "{}: {sentence} (t={}.{:03} s){picture}",
            self.id,
            self.at / 1_000_000_000,
            self.at / 1_000_000 % 1_000
        )
    }
}
