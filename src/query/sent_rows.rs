//! Resuming a list of keys from another server's copy, after its own server has failed.

use super::Rows;
use muster_model::Key;

/// How often one response may change its server.
const MAX_RESUMES: u32 = 3;

/// Why a response breaks off with its server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ResumeError {
    /// It is no list of keys, or none has been sent.
    #[error("such a list cannot be resumed")]
    Unsupported,
    /// It has reached `MAX_RESUMES`.
    #[error("it has been resumed {MAX_RESUMES} times")]
    TooOften,
}

/// How much of a list of keys has been sent.
///
/// A copy with the same index has the same keys, but the reader's ACLs may have changed which of them it sees. So the
/// last row is fetched again, and has to be the same key: then no row is repeated or left out.
#[derive(Debug, Default)]
pub struct SentRows {
    count: u64,
    last_key: Option<Key>,
    resumes: u32,
}

impl SentRows {
    /// Records the next page.
    pub fn note(&mut self, page: &Rows) {
        self.count += page.count() as u64;
        if let Some(last) = page.count().checked_sub(1) {
            self.last_key = key_at(page, last).cloned();
        }
    }

    /// Counts an attempt to resume, and returns the row at which to begin in a copy.
    pub fn resume(&mut self) -> Result<u64, ResumeError> {
        if self.last_key.is_none() {
            return Err(ResumeError::Unsupported);
        }
        if self.resumes == MAX_RESUMES {
            return Err(ResumeError::TooOften);
        }

        self.resumes += 1;
        Ok(self.count - 1)
    }

    /// The unsent rows of a `page` that begins [there](Self::resume). `None` if it is of another list.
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
    use super::{Key, MAX_RESUMES, ResumeError, Rows, SentRows};

    fn keys(names: &[&str]) -> Rows {
        Rows::Keys(names.iter().copied().map(Key::from).collect())
    }

    #[test]
    fn a_copy_continues_a_list_only_if_the_last_key_is_in_the_same_row() {
        let mut sent = SentRows::default();
        assert_eq!(sent.resume(), Err(ResumeError::Unsupported));

        sent.note(&keys(&["a", "b"]));
        sent.note(&keys(&["c"]));
        assert_eq!(sent.resume(), Ok(2));

        assert_eq!(sent.rest_of(keys(&["c", "d"])), Some(keys(&["d"])));
        assert_eq!(sent.rest_of(keys(&["c"])), Some(keys(&[])));
        for shifted in [&["b", "c", "d"][..], &["d"], &[]] {
            assert_eq!(sent.rest_of(keys(shifted)), None);
        }
    }

    #[test]
    fn progress_between_resumes_does_not_lift_their_limit() {
        let mut sent = SentRows::default();

        for row in 0..u64::from(MAX_RESUMES) {
            sent.note(&keys(&[&row.to_string()]));
            assert_eq!(sent.resume(), Ok(row));
        }

        sent.note(&keys(&["last"]));
        assert_eq!(sent.resume(), Err(ResumeError::TooOften));
    }
}
