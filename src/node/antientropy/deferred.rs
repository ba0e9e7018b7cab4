//! Checks whose output-only changes are deferred, with their deadlines.

use muster_model::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct DeferredWrites {
    until: BTreeMap<Arc<str>, Instant>,
    queue: BTreeSet<(Instant, Arc<str>)>,
}

impl DeferredWrites {
    /// Defers a check until `at`, unless it is already deferred.
    pub fn add(&mut self, check: &Arc<str>, at: Instant) {
        // The first change sets the time. If each one moved it, a check with new output every second would never be
        // written.
        if !self.until.contains_key(check) {
            self.until.insert(check.clone(), at);
            self.queue.insert((at, check.clone()));
        }
    }

    pub fn contains(&self, check: &str) -> bool {
        self.until.contains_key(check)
    }

    pub fn remove(&mut self, check: &str) {
        if let Some((check, at)) = self.until.remove_entry(check) {
            self.queue.remove(&(at, check));
        }
    }

    /// Removes and returns the first check that is due.
    pub fn pop(&mut self, now: Instant) -> Option<Arc<str>> {
        let (_, check) = self.queue.first().filter(|(at, _)| *at <= now)?.clone();
        self.remove(&check);
        Some(check)
    }

    pub fn first(&self) -> Option<Instant> {
        self.queue.first().map(|(at, _)| *at)
    }

    pub fn len(&self) -> usize {
        self.until.len()
    }

    pub fn check_invariants(&self) {
        assert!(
            self.queue
                .iter()
                .all(|(at, check)| self.until.get(check) == Some(at)),
            "what is queued is put off"
        );
        assert_eq!(
            self.queue.len(),
            self.until.len(),
            "what is put off is queued"
        );
    }
}
