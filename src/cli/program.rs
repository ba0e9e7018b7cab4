//! The name that this program was called by.

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;

/// Whom the user thinks to be talking to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ProgramName {
    /// Any name but the other.
    #[default]
    Muster,
    /// A link or copy called `consul`: scripts read its version and wait for its banner.
    Consul,
}

impl ProgramName {
    /// Of a program that was started as `path`.
    pub(super) fn of(path: &OsStr) -> ProgramName {
        if Path::new(path).file_name().is_some_and(|name| name == "consul") { ProgramName::Consul } else { ProgramName::Muster }
    }

    /// As it stands in a sentence.
    pub(super) fn product(self) -> &'static str {
        match self {
            ProgramName::Muster => "Muster",
            ProgramName::Consul => "Consul",
        }
    }
}

/// As it is typed.
impl fmt::Display for ProgramName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.product().to_ascii_lowercase())
    }
}
