//! The name under which this program was invoked.

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;

/// Which product the program presents itself as.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ProgramName {
    /// Any name other than `consul`.
    #[default]
    Muster,
    /// A link or copy called `consul`: scripts read its version and wait for its banner.
    Consul,
}

impl ProgramName {
    /// Derives it from `argv[0]`.
    pub(super) fn of(path: &OsStr) -> ProgramName {
        if Path::new(path)
            .file_name()
            .is_some_and(|name| name == "consul")
        {
            ProgramName::Consul
        } else {
            ProgramName::Muster
        }
    }

    /// The capitalized product name.
    pub(super) fn product(self) -> &'static str {
        match self {
            ProgramName::Muster => "Muster",
            ProgramName::Consul => "Consul",
        }
    }
}

/// The command name, as typed.
impl fmt::Display for ProgramName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.product().to_ascii_lowercase())
    }
}
