//! Which lists and maps of a row were sent empty.
//!
//! Consul returns `[]` for a list that it was sent empty, and `null` for an omitted one. Puppet and Terraform compare
//! what they read with what they sent.

use super::codec::optional_fields;
use std::collections::BTreeSet;

optional_fields! {
    /// The lists and maps of a row that were sent empty rather than omitted. Before format level 5 none is stored.
    ///
    /// It is a row's only member that can grow, so it also holds the newer fields of a prepared query.
    pub struct EmptyFields {
        1 => names: BTreeSet<String>,
        /// Whether `Template.Regexp` is in Go's dialect, and not in that of the releases up to 0.5.0.
        2 => pub has_go_regexp: bool,
        /// `Service.Lock`.
        3 => pub lock: Option<String>,
    }
}

impl EmptyFields {
    /// Records the field with this name in the HTTP API.
    pub fn insert(&mut self, name: &str) {
        self.names.insert(name.to_owned());
    }

    /// Whether the field `name` was sent empty.
    pub fn contains(&self, name: &str) -> bool {
        self.names.contains(name)
    }
}
