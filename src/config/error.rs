//! Configuration errors. All problems are reported at once, each with its key, value and rule.

use super::keys::{Secrecy, secrecy_at};
use muster_model::{Secret, without_credentials};
use std::fmt;

/// One thing wrong with a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The text is not JSON or HCL.
    #[error("{0}")]
    Syntax(String),
    /// An unknown key. Tools built on Consul match the message up to the semicolon.
    #[error("invalid config key {key}{}", hint(.nearest))]
    UnknownKey {
        /// The dotted name.
        key: String,
        /// The known key most like it.
        nearest: Option<&'static str>,
    },
    /// A value of the wrong type, out of range, or in conflict with another key.
    #[error("{key} {value} {rule}")]
    Value {
        /// The dotted name.
        key: String,
        /// What was given, as it would be written.
        value: String,
        /// The rule it breaks.
        rule: String,
    },
    /// A rule over several keys, or one whose wording operators know from Consul.
    #[error("{0}")]
    Rule(String),
    /// A key that enables an unsupported security feature. Starting anyway would run with less protection than
    /// configured.
    #[error(
        "{key} asks for {what}, which this version does not have: refusing to start rather than run unprotected. Remove {key} to start without"
    )]
    Unprotected {
        /// The dotted name.
        key: &'static str,
        /// The missing feature.
        what: &'static str,
    },
}

fn hint(nearest: &Option<&'static str>) -> String {
    nearest
        .map(|known| format!("; did you mean {known}?"))
        .unwrap_or_default()
}

impl Problem {
    /// A value that breaks a rule. It is not shown if it may be a secret.
    pub(super) fn value(key: &str, value: impl fmt::Display, rule: impl Into<String>) -> Problem {
        let value = value.to_string();
        let is_secret = match secrecy_at(key) {
            Secrecy::Secret => true,
            // A text that was cut may have lost what marks its credentials.
            Secrecy::Address => value.contains("exec=") || value.ends_with("..."),
            Secrecy::Public => false,
        };
        let value = if is_secret {
            Secret::HIDDEN.to_owned()
        } else {
            without_credentials(&value)
        };
        Problem::Value {
            key: key.to_owned(),
            value,
            rule: rule.into(),
        }
    }
}

/// An invalid configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    /// The file, fragment or flag at fault; `None` if only the merged configuration is invalid.
    pub source: Option<String>,
    /// What is wrong, in the order it was found. Never empty.
    pub problems: Vec<Problem>,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(source) = &self.source {
            write!(f, "failed to parse {source}: ")?;
        } else if let [only] = self.problems.as_slice() {
            return only.fmt(f);
        }
        let count = self.problems.len();
        write!(
            f,
            "{count} error{} occurred:",
            if count == 1 { "" } else { "s" }
        )?;
        self.problems
            .iter()
            .try_for_each(|problem| write!(f, "\n\t* {problem}"))
    }
}

impl std::error::Error for ConfigError {}
