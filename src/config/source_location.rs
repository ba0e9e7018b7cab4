//! Source locations of definitions, so that errors found later, against the agent's registrations, can name the file
//! and field.

use std::fmt;

/// The location of a definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceLocation {
    /// The file or fragment.
    pub source: String,
    /// The key, from the root of the source: `services[1].checks`.
    pub field: String,
}

impl SourceLocation {
    /// The location of a key within this definition.
    pub(super) fn key(&self, name: &str) -> SourceLocation {
        SourceLocation {
            source: self.source.clone(),
            field: format!("{}.{name}", self.field),
        }
    }
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.source, self.field)
    }
}

/// A definition with its location. Equality ignores the location.
#[derive(Debug, Clone)]
pub(super) struct Placed<T> {
    pub(super) place: SourceLocation,
    pub(super) definition: T,
}

impl<T: PartialEq> PartialEq for Placed<T> {
    fn eq(&self, other: &Placed<T>) -> bool {
        self.definition == other.definition
    }
}

/// The locations of a configuration's definitions, in the same order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceLocations {
    /// One for each service.
    pub services: Vec<SourceLocation>,
    /// One for each standalone check.
    pub checks: Vec<SourceLocation>,
}
