//! Reads during an outage: the agent overlays its local check results (*verdicts*), which the catalog has not received.

use super::Subscriptions;
use super::subscription_cache::CopyTime;
use crate::gossip::GossipPool;
use crate::node::local::LocalAgent;
use crate::wire::{QueryAnswer, Refusal};
use muster_model::Index;
use muster_node::local::OwnVerdicts;
use muster_query::{Answer, Query, ReadOptions};
use muster_runtime::{Runtime, sleep};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The poll interval. Two equal results in a row begin or end an outage.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The longest wait of a blocking query once verdicts have changed its answer. They have no index, so the agent cannot
/// tell whether a client has seen them.
const OUTAGE_WAIT: Duration = Duration::from_secs(2);

/// How long a server that has just lost its detour waits for its own state to catch up.
const CATCH_UP_WAIT: Duration = Duration::from_millis(250);

impl<R: Runtime> Subscriptions<R> {
    /// Publishes the verdicts of `local` while the catalog may lack them, and without a leader the deaths in `lan`.
    pub async fn watch_for_outages(&self, local: &LocalAgent<R>, lan: &GossipPool<R>) {
        let mut was_behind = false;
        let mut writes_begun = 0;

        loop {
            sleep::<R>(LOOK_INTERVAL).await;
            let lacks_leader = self.lacks_leader();
            self.router.quorum().notice_leader(!lacks_leader);
            // When the leader is back, a failed instance must not reappear before the catalog is synced.
            let is_behind = lacks_leader || local.has_unwritten_changes();

            // A busy agent may have a write in flight at each look, and yet finish each one at once.
            let sync = local.sync_status();
            let has_old_write = sync.writes - (sync.under_way as u64) < writes_begun;
            let is_stuck = lacks_leader || sync.waiting > 0 || has_old_write;
            writes_begun = sync.writes;

            let dead = match lacks_leader {
                true => OwnVerdicts::dead_nodes(&lan.members()),
                false => BTreeSet::new(),
            };
            self.own_verdicts.send_if_modified(|verdicts| {
                match (is_behind, was_behind, &*verdicts) {
                    (_, _, None) if !is_stuck => false,
                    (false, false, _) => verdicts.take().is_some(),
                    (_, _, Some(known))
                        if known.agrees_with(&local.view()) && known.dead == dead =>
                    {
                        false
                    }
                    (true, true, _) | (_, _, Some(_)) => {
                        let mut newest =
                            OwnVerdicts::new(self.router.config().node_name.clone(), local.view());
                        newest.dead = dead;
                        newest.is_revised = verdicts.is_some();
                        *verdicts = Some(Arc::new(newest));
                        true
                    }
                    (_, _, None) => false,
                }
            });
            was_behind = is_behind;
        }
    }

    fn lacks_leader(&self) -> bool {
        if let Some(raft) = self.router.raft() {
            return !self.router.keeps_up(raft);
        }
        let freshness = self.cache.freshness(CopyTime::read::<R>());

        // A pause that `cache.entry_fetch_rate` imposes is no outage.
        let is_heard = freshness.age <= self.router.config().cache.fetch_interval;
        self.cache.has_cached_views() && !(freshness.had_leader && is_heard)
    }

    /// The verdicts to overlay on the answer to `query`, if there is an outage.
    pub(crate) fn own_verdicts(&self, query: &Query) -> Option<Arc<OwnVerdicts>> {
        OwnVerdicts::concern(query)
            .then(|| self.own_verdicts.borrow().clone())
            .flatten()
    }

    /// A stale or cached read. A blocking one also returns, with the same index, when a verdict changes its answer.
    pub(super) async fn read_with_verdicts(
        &self,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<QueryAnswer, Refusal> {
        let mut verdicts = self.own_verdicts.subscribe();
        let before = verdicts.borrow_and_update().clone();
        if before.is_some() && options.min_index == 0 {
            return Ok(Box::pin(self.read_overlaid(query, options, 0, None))
                .await?
                .0);
        }
        let mut reading = pin!(self.read_catalog(query, options));
        let mut maybe_unseen = before.as_deref().filter(|_| self.lacks_leader());
        loop {
            let mut unseen = None;
            tokio::select! {
                biased;
                answered = &mut reading => return match answered? {
                    answered if options.min_index == 0 || self.own_verdicts(query).is_none() => Ok(answered),
                    answered => Box::pin(self.overlay(query, options, answered)).await,
                },
                Ok(()) = verdicts.changed(), if options.min_index > 0 => {}
                () = async { sleep::<R>(OUTAGE_WAIT).await }, if maybe_unseen.is_some() => unseen = maybe_unseen.take(),
            }
            if let Ok((answered, is_news)) =
                Box::pin(self.read_overlaid(query, options, options.min_index, before.as_ref()))
                    .await
                && (is_news
                    || unseen.is_some_and(|own| own.is_revised || answered.has_own_verdicts))
            {
                return Ok(QueryAnswer {
                    has_own_verdicts: true,
                    ..answered
                });
            }
        }
    }

    /// Applies the verdicts to what a blocking query has `answered`.
    async fn overlay(
        &self,
        query: &Query,
        options: &ReadOptions,
        answered: QueryAnswer,
    ) -> Result<QueryAnswer, Refusal> {
        let reached = answered.answer.marks.index;
        let (overlaid, _) = self.read_overlaid(query, options, reached, None).await?;

        // A server that has just lost its detour may still lack the change that it saw there.
        let is_behind = overlaid.answer.marks.index < reached;
        if is_behind && !overlaid.has_own_verdicts {
            return Ok(answered);
        }
        Ok(overlaid)
    }

    /// The current answer, and whether it would differ with the verdicts `before`. `reached` is an index that the query
    /// is known to have reached.
    async fn read_overlaid(
        &self,
        query: &Query,
        options: &ReadOptions,
        reached: Index,
        before: Option<&Arc<OwnVerdicts>>,
    ) -> Result<(QueryAnswer, bool), Refusal> {
        // A client agent waits on its cached view, which is also all it has when no server responds.
        let from_copy = options.cached.is_none()
            && options.min_index > 0
            && query.is_streamed()
            && self.router.raft().is_none();
        // A leaderless server got that index through its detour, which only blocking queries use.
        let min_index = if self.router.raft().is_some() {
            reached.saturating_sub(1)
        } else {
            0
        };
        let cached = options.cached.or(from_copy.then(Default::default));
        let at_once = ReadOptions {
            min_index,
            wait: Some(CATCH_UP_WAIT),
            cached,
            ..options.clone()
        };
        let wide = self
            .read_catalog(&OwnVerdicts::widen(query), &at_once)
            .await?;
        let (now, before) = (self.own_verdicts(query), before.cloned());
        let overlay = move |query: &Query, wide: &Answer| {
            let with = |verdicts: Option<&OwnVerdicts>| {
                verdicts.map_or_else(|| query.narrow(wide), |own| own.answer(query, wide))
            };
            let answer = with(now.as_deref());
            (
                answer != with(None),
                answer != with(before.as_deref()),
                answer,
            )
        };
        let (has_own_verdicts, is_news, answer) = self
            .router
            .answers()
            .with_filter(query, &wide.answer, overlay)
            .await;
        Ok((
            QueryAnswer {
                answer,
                has_own_verdicts,
                ..wide
            },
            is_news,
        ))
    }
}
