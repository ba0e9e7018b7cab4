//! Resuming a list of keys from another server's copy, after its own server has failed.

use super::Rows;
use muster_model::Key;

/// How much of a list of keys has been sent.
///
/// A copy with the same index has the same keys, but the reader's ACLs may have changed which of them it sees. So the
/// last row is fetched again, and has to be the same key: then no row is repeated or left out.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct SentRows {
    count: u64,
    last_key: Option<Key>,
}

impl SentRows {
    /// Records the next page.
    pub fn note(&mut self, page: &Rows) {
        self.count += page.count() as u64;
        if let Some(last) = page.count().checked_sub(1) {
            self.last_key = key_at(page, last).cloned();
        }
    }

    /// The row at which to begin in a copy. `None` unless a key has been sent.
    pub fn resumes_at(&self) -> Option<u64> {
        self.last_key.as_ref().map(|_| self.count - 1)
    }

    /// The unsent rows of a `page` that begins [there](Self::resumes_at). `None` if it is of another list.
    pub fn rest_of(&self, mut page: Rows) -> Option<Rows> {
        if key_at(&page, 0)? != self.last_key.as_ref()? {
            return None;
        }

        match &mut page {
            Rows::Entries(rows) => drop(rows.remove(0)),
            Rows::Keys(rows) => drop(rows.remove(0)),
            _ => unreachable!("only these have keys"),
        }
        Some(page)
    }
}

fn key_at(page: &Rows, row: usize) -> Option<&Key> {
    match page {
        Rows::Entries(rows) => rows.get(row).map(|entry| &entry.key),
        Rows::Keys(rows) => rows.get(row),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Key, Rows, SentRows};

    fn keys(names: &[&str]) -> Rows {
        Rows::Keys(names.iter().copied().map(Key::from).collect())
    }

    #[test]
    fn a_copy_continues_a_list_only_if_the_last_key_is_in_the_same_row() {
        let mut sent = SentRows::default();
        assert_eq!(sent.resumes_at(), None);

        sent.note(&keys(&["a", "b"]));
        sent.note(&keys(&["c"]));
        assert_eq!(sent.resumes_at(), Some(2));

        assert_eq!(sent.rest_of(keys(&["c", "d"])), Some(keys(&["d"])));
        assert_eq!(sent.rest_of(keys(&["c"])), Some(keys(&[])));
        for shifted in [&["b", "c", "d"][..], &["d"], &[]] {
            assert_eq!(sent.rest_of(keys(shifted)), None);
        }
    }
}
