//! Shares the strings that a history repeats: its keys, its nodes, and values that are read soon after their write.

use crate::Table;
use std::sync::Arc;

/// Few enough to stay in the processor's cache.
const MAX_STRINGS: usize = 14_000;

/// An interner of recent strings.
#[derive(Default)]
pub(super) struct Strings(Table<Arc<str>, ()>);

impl Strings {
    pub(super) fn intern(&mut self, text: &str) -> Arc<str> {
        self.known(text).unwrap_or_else(|| self.add(text.into()))
    }

    /// Replaces a string by an equal one that is in use already.
    pub(super) fn share(&mut self, text: &mut Arc<str>) {
        *text = self.known(text).unwrap_or_else(|| self.add(text.clone()));
    }

    fn known(&self, text: &str) -> Option<Arc<str>> {
        self.0.get_key_value(text).map(|(known, ())| known.clone())
    }

    fn add(&mut self, text: Arc<str>) -> Arc<str> {
        if self.0.len() == MAX_STRINGS {
            self.0.clear();
        }
        self.0.insert(text.clone(), ());
        text
    }
}
