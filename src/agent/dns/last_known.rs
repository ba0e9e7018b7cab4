//! A client agent's serve-stale cache for queries without a subscription (nodes, addresses, prepared queries). It is
//! used when no server is reachable.

use crate::wire::Refusal;
use muster_acl::Rights;
use muster_model::Instant;
use muster_query::{Answer, Query};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Beyond this the oldest answer is evicted.
const MAX_ENTRIES: usize = 1_024;

/// The cached answers with their times.
#[derive(Debug, Default)]
pub(super) struct LastAnswer {
    /// Whether a lookup has failed, and no server has responded since.
    is_outage: bool,
    /// Whether a task is retrying the servers.
    is_probing: bool,
    answers: BTreeMap<Query, (Instant, Arc<Answer>)>,
    by_age: BTreeSet<(Instant, Query)>,
    /// The permissions that the answers were filtered by.
    rights: Option<Rights>,
    /// Whether the token's rejection has been logged.
    told_of_token: bool,
}

impl LastAnswer {
    /// Sets the permissions of queries, and clears answers that were filtered by others.
    pub(super) fn serve(&mut self, rights: &Rights) {
        self.told_of_token = false;
        // Permissions without a grant come from the down policy, and an outage is when the cache is needed most.
        if rights.grant().is_some()
            && self
                .rights
                .as_ref()
                .is_none_or(|before| !before.is_same_as(rights))
        {
            *self = LastAnswer {
                rights: Some(rights.clone()),
                is_outage: self.is_outage,
                is_probing: self.is_probing,
                ..LastAnswer::default()
            };
        }
    }

    /// Logs once that the token is rejected, because clients only see SERVFAIL.
    pub(super) fn token_refused(&mut self, refusal: &Refusal) {
        if refusal.is_denial() && !std::mem::replace(&mut self.told_of_token, true) {
            tracing::warn!(%refusal, "dns: queries fail because of the agent's dns or default token");
        }
    }

    /// Whether cached answers are served at once, without asking a server (RFC 8767, section 5).
    pub(super) fn is_outage(&self) -> bool {
        self.is_outage
    }

    /// Records that no server answered. Returns whether the caller must start the task that retries them.
    pub(super) fn miss(&mut self) -> bool {
        self.is_outage = true;
        !std::mem::replace(&mut self.is_probing, true)
    }

    /// Whether that task must try again. Otherwise it ends.
    pub(super) fn keeps_probing(&mut self) -> bool {
        self.is_probing = self.is_outage;
        self.is_probing
    }

    /// Records that a server has responded.
    pub(super) fn end_outage(&mut self) {
        self.is_outage = false;
    }

    /// Stores a server's answer, unless it names the holder of a lock.
    pub(super) fn learn(&mut self, now: Instant, query: &Query, answer: &Arc<Answer>) {
        if answer.rows.followed_lock().is_some() {
            return self.forget(query);
        }

        self.end_outage();
        if let Some((learned, _)) = self.answers.insert(query.clone(), (now, answer.clone())) {
            self.by_age.remove(&(learned, query.clone()));
        }
        self.by_age.insert((now, query.clone()));
        if self.answers.len() > MAX_ENTRIES
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.answers.remove(&oldest);
        }
    }

    /// Drops the answer of a query, because a server's newer one is a denial, or may not be kept.
    pub(super) fn forget(&mut self, query: &Query) {
        self.end_outage();
        if let Some((learned, _)) = self.answers.remove(query) {
            self.by_age.remove(&(learned, query.clone()));
        }
    }

    /// The cached answer and its time.
    pub(super) fn recall(&self, query: &Query) -> Option<(Instant, Arc<Answer>)> {
        self.answers.get(query).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::{LastAnswer, MAX_ENTRIES};
    use muster_model::Instant;
    use muster_query::{Answer, Query, RowFilter, Rows};
    use muster_state::IndexMarks;
    use std::sync::Arc;
    use std::time::Duration;

    fn query(number: usize) -> Query {
        Query::CatalogNode {
            node: format!("n{number}"),
            choice: RowFilter::default(),
        }
    }

    fn answer(index: u64) -> Arc<Answer> {
        Arc::new(Answer::new(IndexMarks::at(index), Rows::NodeServices(None)))
    }

    #[test]
    fn one_task_retries_the_servers_until_one_responds() {
        let mut held = LastAnswer::default();
        assert!(!held.is_outage());

        assert_eq!([held.miss(), held.miss()], [true, false]);
        assert!(held.is_outage() && held.keeps_probing());

        held.learn(Instant::ZERO, &query(1), &answer(1));
        assert!(!held.is_outage());
        assert!(!held.miss(), "the task has not ended yet");

        held.end_outage();
        assert!(!held.keeps_probing());
        assert!(held.miss(), "the next outage needs a new task");
    }

    #[test]
    fn a_denial_drops_the_answer_and_shows_that_servers_answer() {
        let mut held = LastAnswer::default();
        held.learn(Instant::ZERO, &query(1), &answer(1));
        held.miss();

        held.forget(&query(1));
        assert!(held.recall(&query(1)).is_none() && held.by_age.is_empty());
        assert!(!held.is_outage());
    }

    #[test]
    fn the_newest_answer_is_kept_and_the_oldest_goes_at_the_bound() {
        let mut held = LastAnswer::default();
        let at = |millis: usize| Instant::ZERO + Duration::from_millis(millis as u64);
        for number in 0..MAX_ENTRIES {
            held.learn(at(number), &query(number), &answer(1));
        }
        held.learn(at(MAX_ENTRIES), &query(0), &answer(2));
        held.learn(at(MAX_ENTRIES + 1), &query(MAX_ENTRIES), &answer(3));
        let marks = |held: &LastAnswer, number| {
            held.recall(&query(number))
                .map(|(learned, answer)| (learned, answer.marks.index))
        };
        assert_eq!(marks(&held, 0), Some((at(MAX_ENTRIES), 2)));
        assert_eq!(marks(&held, 1), None, "learned longest ago");
        assert_eq!(marks(&held, MAX_ENTRIES), Some((at(MAX_ENTRIES + 1), 3)));
        assert_eq!(
            (held.answers.len(), held.by_age.len()),
            (MAX_ENTRIES, MAX_ENTRIES)
        );
    }
}
