//! Errors in service and check definitions.

use std::fmt;

/// The kind of error. Consul distinguishes a malformed body from one that fails validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MistakeKind {
    /// Malformed: an unknown field, or a value of the wrong type.
    Unreadable,
    /// An unknown key in a file; the text is a hint to append to its name.
    UnknownKey,
    /// Fails validation.
    Rule,
}

/// An invalid definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefinitionError {
    /// The kind of error.
    pub mistake: MistakeKind,
    /// Which field, from the definition's root: `checks[1].interval`; empty for the definition as a whole.
    pub field: String,
    /// The message, in Consul's wording where it has one.
    pub text: String,
}

impl DefinitionError {
    pub(super) fn unreadable(field: impl Into<String>, text: impl Into<String>) -> DefinitionError {
        DefinitionError {
            mistake: MistakeKind::Unreadable,
            field: field.into(),
            text: text.into(),
        }
    }

    /// Prefixes the field with `path`.
    pub(crate) fn below(self, path: &str) -> DefinitionError {
        let dot = if self.field.is_empty() { "" } else { "." };
        DefinitionError {
            field: format!("{path}{dot}{}", self.field),
            ..self
        }
    }

    /// The message for an HTTP client: Consul's wording, prefixed with the field where that is ambiguous.
    ///
    /// A registration may have five durations, and `time: missing unit in duration "5"` alone fits each.
    pub fn named(&self) -> String {
        let name = self.field.rsplit('.').next().unwrap_or_default();
        let is_named = self
            .text
            .to_ascii_lowercase()
            .contains(&name.to_ascii_lowercase());
        if is_named {
            self.text.clone()
        } else {
            format!("{}: {}", self.field, self.text)
        }
    }

    pub(super) fn rule(field: impl Into<String>, text: impl Into<String>) -> DefinitionError {
        DefinitionError {
            mistake: MistakeKind::Rule,
            field: field.into(),
            text: text.into(),
        }
    }
}

/// The field and the message, for errors in files.
impl fmt::Display for DefinitionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.mistake {
            MistakeKind::UnknownKey => write!(f, "invalid config key {}{}", self.field, self.text),
            MistakeKind::Unreadable | MistakeKind::Rule if self.field.is_empty() => {
                f.write_str(&self.text)
            }
            MistakeKind::Unreadable | MistakeKind::Rule => {
                write!(f, "{}: {}", self.field, self.text)
            }
        }
    }
}

impl std::error::Error for DefinitionError {}
