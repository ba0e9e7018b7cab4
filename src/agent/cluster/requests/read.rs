//! Answers reads and blocking queries from this server's state.

use super::unreached_index::is_beyond;
use super::{AttemptEnd, RequestSubject, Router, router_part};
use crate::support::meters::AgentCount;
use crate::wire::{Answered, AnsweredFields, Refusal};
use muster_api::read::{ReadMode, ReadOptions};
use muster_model::simulation::{if_planted, is_planted, takes_rare_turn};
use muster_model::{Index, Instant, Requester, Topic};
use muster_query::results::ReadPurpose;
use muster_query::{Answer, BlockingDecision, Query, ReaderRole, Wait, patience, topics_of_grant};
use muster_raft::{Consistency, Raft, ReadError, Retry, View};
use muster_rpc::room_for_reply;
use muster_runtime::{Runtime, sleep};
use std::sync::Arc;
use std::time::Duration;

/// How fresh a view is known to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ViewProof {
    /// This server confirmed its leadership, so the view has every write acknowledged before the read.
    OfLeader,
    /// The same holds because this server has applied its leader's read index.
    OfFollower,
    /// It may be stale.
    None,
}

router_part! {
    /// Answers reads from this server's state.
    Reads
}

impl<R: Runtime> Reads<'_, R> {
    /// The wait of a blocking query, without jitter.
    pub fn plain_wait(self, options: &ReadOptions) -> Duration {
        options
            .wait
            .filter(|wait| !wait.is_zero())
            .unwrap_or(self.router.config().default_query_time)
            .min(self.router.config().max_query_time)
    }

    pub(crate) fn reader_role(self) -> ReaderRole {
        if self.router.raft().is_some() {
            ReaderRole::Server
        } else {
            ReaderRole::Client
        }
    }

    /// Completes when a blocking query must move to another server to see changes.
    pub(super) async fn must_move(self, raft: &Raft<R>, proof: ViewProof) {
        match proof {
            ViewProof::None => self.router.detours.other_than(None).await,
            ViewProof::OfFollower => {
                _ = raft
                    .watch_lagging()
                    .wait_for(|is_lagging| *is_lagging)
                    .await
            }
            ViewProof::OfLeader => {
                let mut cut_off = raft.watch_cut_off();
                while cut_off.changed().await.is_ok() && !*cut_off.borrow() {}
            }
        }
    }

    pub(super) async fn read_proven(
        self,
        raft: &Raft<R>,
        query: &Query,
        options: &ReadOptions,
        deadline: Instant,
    ) -> AttemptEnd<Answered> {
        // A partitioned leader never gets its quorum. Once it notices, the retry finds the new leader.
        let timeout = self.router.quorum_timeout(deadline);
        let proven = raft
            .read_view_within(timeout, consistency_of(options.mode))
            .await;

        match proven {
            Ok(Ok(view)) => {
                self.read_current(raft, view, ViewProof::OfLeader, query, options)
                    .await
            }
            Ok(Err(e)) => match e.retry() {
                Retry::At(_) | Retry::Soon => AttemptEnd::NotTaken,
                Retry::Never => AttemptEnd::Done(Err(refusal_of(&e))),
            },
            Err(_) => AttemptEnd::NotTaken,
        }
    }

    /// Answers from a view that is proven to be current.
    pub(super) async fn read_current(
        self,
        raft: &Raft<R>,
        view: Arc<View>,
        proof: ViewProof,
        query: &Query,
        options: &ReadOptions,
    ) -> AttemptEnd<Answered> {
        // The proof may have brought a newer state than the delegate was asked about.
        if self
            .router
            .is_delegated(&view.state, RequestSubject::Read(query, options))
        {
            return AttemptEnd::Outdated;
        }
        match self.answer_or_wait(raft, view, proof, query, options).await {
            Ok(answer) => AttemptEnd::Done(Ok(Answered {
                answer,
                known_leader: true,
                last_contact: Duration::ZERO,
                mode: options.mode,
                optional: optional_fields(raft, query),
                confirmed_updates: None,
            })),
            Err(Refusal::NotLeader(_)) => AttemptEnd::NotTaken,
            Err(refusal) => AttemptEnd::refused(refusal),
        }
    }

    /// Answers from this server's own view, which was `last_contact` old before the wait.
    pub(super) async fn read_stale(
        self,
        raft: &Raft<R>,
        query: &Query,
        options: &ReadOptions,
        last_contact: Duration,
    ) -> AttemptEnd<Answered> {
        // The data may be stale, but the token may not. Later evaluations need no such check, because the log orders
        // new data after any earlier revocation.
        let rights = match self
            .router
            .cluster_acl()
            .cached_rights(raft, &options.requester)
        {
            Some(rights) => rights,
            None => Box::pin(self.router.cluster_acl().rights(raft, &options.requester)).await,
        };
        if let Err(refusal) = rights {
            return AttemptEnd::refused(refusal);
        }
        let answer = match self
            .answer_or_wait(raft, raft.view(), ViewProof::None, query, options)
            .await
        {
            Ok(answer) => answer,
            Err(Refusal::NotLeader(_)) => return AttemptEnd::NotTaken,
            Err(refusal) => return AttemptEnd::refused(refusal),
        };
        // The age at the time of the response, not of the request.
        let last_contact = raft.last_contact().unwrap_or(last_contact);
        let known_leader = self.router.known_leader(raft).is_some();
        AttemptEnd::Done(Ok(Answered {
            answer,
            known_leader,
            last_contact,
            mode: options.mode,
            optional: Default::default(),
            confirmed_updates: None,
        }))
    }

    /// The blocking query loop. A view that was linearizable when the wait began needs no new leadership check after a
    /// change: whatever this server applies later was committed later.
    async fn answer_or_wait(
        self,
        raft: &Raft<R>,
        view: Arc<View>,
        proof: ViewProof,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<Answer, Refusal> {
        self.router.meters().count(AgentCount::QueryServed);
        if options.min_index == 0 {
            return self.answer_once(raft, view, query, options).await;
        }
        if !is_beyond(options.min_index, &view) {
            return Box::pin(self.answer_or_wait_until(
                raft,
                view,
                proof,
                query,
                options,
                R::now() + self.wait_of(options),
            ))
            .await;
        }
        // A denied query does not block.
        self.answer_once(raft, view, query, options).await?;
        match proof {
            ViewProof::OfLeader | ViewProof::OfFollower => {
                Box::pin(self.answer_after_pause(raft, query, options)).await
            }
            ViewProof::None => Box::pin(self.look_for_index(raft, query, options)).await,
        }
    }

    /// Boxed, or every blocking query would reserve space for it.
    pub(super) async fn answer_once(
        self,
        raft: &Raft<R>,
        mut view: Arc<View>,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<Answer, Refusal> {
        let answers = self.router.answers();
        let answering =
            Box::pin(answers.answer_as(raft, (query, options), &mut view, ReadPurpose::Once));
        Ok(answering.await?.0)
    }

    /// The loop for a view that has reached the client's index. While it waits it holds neither a view nor an answer,
    /// which would keep deleted rows in memory. It only tells the store of lists that it will be back.
    pub(super) async fn answer_or_wait_until(
        self,
        raft: &Raft<R>,
        mut view: Arc<View>,
        proof: ViewProof,
        query: &Query,
        options: &ReadOptions,
        until: Instant,
    ) -> Result<Answer, Refusal> {
        let (requester, restored_before) = (&options.requester, view.state.restored_at());
        let (mut wait, mut is_over, mut registered, mut planted_rows) =
            (Wait::of_query(query, options.min_index), false, None, None);
        let mut _held_list = None;
        loop {
            if raft.is_quarantined()
                || self
                    .router
                    .is_delegated(&view.state, RequestSubject::Read(query, options))
            {
                return Err(Refusal::NotLeader(None));
            }
            {
                let mut answer;
                (answer, _held_list) = self
                    .router
                    .answers()
                    .answer_as(
                        raft,
                        (query, options),
                        &mut view,
                        ReadPurpose::Watching(options.min_index),
                    )
                    .await?;
                if_planted!("index-newer-than-body" => answer.rows = planted_rows.replace(answer.rows.clone()).unwrap_or(answer.rows));
                let rights_changed = || {
                    let rights = self
                        .router
                        .access()
                        .rights_for(&view.state, requester, query);
                    rights.map_or(Index::MAX, |rights| rights.changed_at())
                };

                // After a restore, indexes say nothing about whether rows changed.
                if is_over
                    || view.state.restored_at() != restored_before
                    || wait.look_in(query, (view.index, &view.state), &answer, rights_changed)
                        == BlockingDecision::Send
                {
                    return Ok(answer);
                }
            }
            let (topics, looked_at) = (self.topics_of(requester, query, &view), view.index);
            drop(view);
            // Simulates this thread being descheduled between evaluating and waiting.
            if takes_rare_turn("late-watch", 2) {
                Box::pin(sleep::<R>(Duration::from_millis(100))).await;
            }
            let change = match registered.take() {
                Some((before, change)) if before == topics => change,
                Some(_) | None => {
                    let change = raft
                        .next_change(topics.clone())
                        .map_err(|full| Refusal::Full(full.to_string()))?;
                    // The watch stays registered during the second evaluation, so there is no third, however busy the
                    // log is.
                    if raft.view().index > looked_at && !is_planted("lost-wake-up") {
                        (view, registered) = (raft.view(), Some((topics, change)));
                        continue;
                    }
                    change
                }
            };
            drop(topics);
            let woken_by = tokio::select! {
                    biased;
                    () = R::sleep_until(until) => None,
                    view = change => Some(view),
                    () = self.router.stopping() => None,
                    () = self.must_move(raft, proof) => return Err(Refusal::NotLeader(None)),
            };
            // One change may wake 100,000 queries of an agent that reads slowly.
            room_for_reply().await;

            is_over = woken_by.is_none();
            // All queries woken by one change use the same view, and so share their answer.
            view = woken_by
                .filter(|view| view.index > looked_at && query.extent(&view.state).is_some())
                .unwrap_or_else(|| raft.view());
        }
    }

    fn topics_of(self, requester: &Requester, query: &Query, view: &View) -> Vec<Topic> {
        let mut topics = query.topics(&view.state);
        if let Err(secret) = self.router.access().fixed_rights(requester) {
            topics.extend(topics_of_grant(secret, &view.state));
        }
        topics
    }

    pub(crate) fn wait_of(self, options: &ReadOptions) -> Duration {
        patience(
            options.wait,
            self.router.config().default_query_time,
            self.router.config().max_query_time,
            R::random(),
        )
    }

    /// The longest that a blocking query can wait on the server that answers it.
    pub(crate) fn max_wait(self, options: &ReadOptions) -> Duration {
        match options.min_index {
            0 => Duration::ZERO,
            _ => patience(
                options.wait,
                self.router.config().default_query_time,
                self.router.config().max_query_time,
                u64::MAX,
            ),
        }
    }
}

pub(super) fn consistency_of(mode: ReadMode) -> Consistency {
    match mode {
        ReadMode::Consistent => Consistency::Consistent,
        ReadMode::Default | ReadMode::Stale { .. } => Consistency::Default,
    }
}

fn refusal_of(e: &ReadError) -> Refusal {
    match e {
        ReadError::NotLeader { leader } => Refusal::NotLeader(*leader),
        ReadError::Unsettled => Refusal::NoLeader,
        ReadError::Stopped(_) => Refusal::Refused(e.to_string()),
    }
}

fn optional_fields<R: Runtime>(raft: &Raft<R>, query: &Query) -> AnsweredFields {
    let mut fields = AnsweredFields::default();
    if matches!(query, Query::KvGet { .. }) {
        fields.min_token_index = raft.view().state.kv().min_token_index();
    }
    fields
}
