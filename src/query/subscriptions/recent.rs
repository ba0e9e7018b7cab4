//! The views that a server was recently asked for. A server needs no cache, but reports hits and misses as a client
//! agent would.

use super::MAX_VIEWS;
use crate::Query;
use muster_model::Instant;
use std::collections::BTreeMap;

/// Whether a view was used recently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ViewUse {
    /// Never, or so long ago that a client agent would have evicted it.
    First,
    /// Used recently.
    Again,
}

/// An LRU set of at most [`MAX_VIEWS`] views.
#[derive(Debug, Default)]
pub struct RecentViews {
    /// By a hash of the view, which bounds the memory. A collision only reports a miss as a hit.
    used: BTreeMap<u64, Instant>,
}

impl RecentViews {
    /// Records a use of `view`.
    pub fn note(&mut self, now: Instant, view: &Query) -> ViewUse {
        let hash = view.view_hash();
        if let Some(used) = self.used.get_mut(&hash) {
            let before = std::mem::replace(used, now);
            return if now.since(before) < view.view_life() {
                ViewUse::Again
            } else {
                ViewUse::First
            };
        }
        if self.used.len() >= MAX_VIEWS {
            // No index by time: the scan runs only when the table is full and a view is new.
            let oldest = self
                .used
                .iter()
                .min_by_key(|(_, used)| **used)
                .map(|(hash, _)| *hash);
            oldest.map(|hash| self.used.remove(&hash));
        }
        self.used.insert(hash, now);
        ViewUse::First
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_VIEWS, RecentViews, ViewUse};
    use crate::{Query, RowFilter};
    use muster_model::Instant;
    use std::time::Duration;

    fn view(name: &str) -> Query {
        Query::HealthService {
            service: name.to_owned(),
            choice: RowFilter::default(),
        }
    }

    #[test]
    fn a_view_is_new_once_and_again_when_it_would_have_been_dropped() {
        let (mut recent, start) = (RecentViews::default(), Instant::ZERO);
        let minutes = |minutes: u64| start + Duration::from_secs(60 * minutes);
        assert_eq!(recent.note(start, &view("a")), ViewUse::First);
        assert_eq!(recent.note(minutes(19), &view("a")), ViewUse::Again);
        assert_eq!(recent.note(minutes(38), &view("a")), ViewUse::Again);
        assert_eq!(recent.note(minutes(58), &view("a")), ViewUse::First);
    }

    #[test]
    fn at_the_bound_the_view_used_longest_ago_makes_room() {
        let mut recent = RecentViews::default();
        let at = |n: usize| Instant::ZERO + Duration::from_millis(n as u64);
        for n in 0..MAX_VIEWS {
            recent.note(at(n), &view(&n.to_string()));
        }
        recent.note(at(MAX_VIEWS), &view("0"));
        recent.note(at(MAX_VIEWS), &view("one more"));
        assert_eq!(recent.used.len(), MAX_VIEWS);
        assert_eq!(recent.note(at(MAX_VIEWS), &view("0")), ViewUse::Again);
        assert_eq!(recent.note(at(MAX_VIEWS), &view("1")), ViewUse::First);
    }
}
