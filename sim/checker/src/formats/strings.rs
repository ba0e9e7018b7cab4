//! Shares the strings that a history repeats: its keys, its nodes, and values that are read soon after their write.

use crate::Table;
use std::sync::Arc;

/// Few enough to stay in the processor's cache.
const MAX_STRINGS: usize = 28_000;

/// An interner of recent strings. One that is used again moves to the newer generation, and so is never copied.
#[derive(Default)]
pub(super) struct Strings {
    newer: Table<Arc<str>, ()>,
    older: Table<Arc<str>, ()>,
}

impl Strings {
    pub(super) fn intern(&mut self, text: &str) -> Arc<str> {
        self.known(text).unwrap_or_else(|| self.add(text.into()))
    }

    /// Replaces a string by an equal one that is in use already.
    pub(super) fn share(&mut self, text: &mut Arc<str>) {
        *text = self.known(text).unwrap_or_else(|| self.add(text.clone()));
    }

    fn known(&mut self, text: &str) -> Option<Arc<str>> {
        if let Some((known, ())) = self.newer.get_key_value(text) {
            return Some(known.clone());
        }

        let (known, ()) = self.older.remove_entry(text)?;
        Some(self.add(known))
    }

    fn add(&mut self, text: Arc<str>) -> Arc<str> {
        if self.newer.len() == MAX_STRINGS {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        self.newer.insert(text.clone(), ());
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_that_keeps_being_used_is_never_copied() {
        let mut strings = Strings::default();
        let key = strings.intern("key");

        for value in 0..3 * MAX_STRINGS {
            strings.intern(&value.to_string());
            if value % 1_000 == 0 {
                assert!(Arc::ptr_eq(&key, &strings.intern("key")));
            }
        }
        assert!(strings.newer.len() + strings.older.len() <= 2 * MAX_STRINGS);
    }
}
