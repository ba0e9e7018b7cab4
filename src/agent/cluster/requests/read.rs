//! Reads and blocking queries: linearizable from the leader or an up-to-date follower, or `stale` from any server.

use super::pages::note_hop;
use super::shared_answers::ReadPurpose;
use super::unreached_index::is_beyond;
use super::{AttemptEnd, RouteTarget, Router};
use crate::support::leader_wait::LeaderWait;
use crate::support::meters::AgentCount;
use crate::wire::{AgentRequest, AgentResponse, Answered, Refusal, Relay, UNKNOWN_METHOD};
use muster_api::read::{ReadMode, ReadOptions};
use muster_logic::query::{
    Answer, BlockingDecision, Query, ReadSource, ReaderRole, Wait, patience, topics_of_grant,
};
use muster_model::simulation::{if_planted, is_planted, takes_rare_turn};
use muster_model::{FormatLevel, Index, Instant, Requester, Topic};
use muster_raft::{Consistency, Raft, ReadError, Retry, View};
use muster_rpc::room_for_reply;
use muster_runtime::{Runtime, sleep};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Added to a peer's own timeout for the response to arrive. A server that holds a request may ask the leader once more
/// at the end.
const SLACK: Duration = Duration::from_secs(1);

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

impl<R: Runtime> Router<R> {
    /// Answers `query`. `relay` is `None` for a request from this agent's own clients.
    ///
    /// Every blocking query keeps this whole future in memory, so everything off the fast path is boxed.
    pub(crate) async fn read(
        &self,
        query: &Query,
        options: &ReadOptions,
        relay: Option<Relay>,
    ) -> Result<Answered, Refusal> {
        if let Some(datacenter) = self
            .federation()
            .other_datacenter(options.dc.as_deref())
            .filter(|_| self.raft().is_some())
        {
            return match Box::pin(self.federation().read_elsewhere(datacenter, query, options))
                .await
            {
                Err(_) if is_planted("own-answer-for-another") => {
                    Box::pin(self.read(
                        query,
                        &ReadOptions {
                            dc: None,
                            ..options.clone()
                        },
                        relay,
                    ))
                    .await
                }
                answered => answered,
            };
        }
        if let Some(raft) = self.raft().filter(|raft| {
            self.cluster_acl()
                .awaits_first_token(raft, &options.requester)
        }) {
            Box::pin(self.cluster_acl().acls_ready(raft)).await?;
        }
        let mut hold = LeaderWait::new::<R>(self.config().rpc_hold_timeout);
        let (first, began, mut resumed) = (options, R::now(), None::<Box<ReadOptions>>);
        let mut may_follow = relay != Some(Relay::Server) && !query.is_for_leader();
        loop {
            let (options, sent) = (resumed.as_deref().unwrap_or(first), R::now());
            // Decided per attempt, because an election may have changed the leader.
            let step = match (self.read_source(query, options.mode), self.raft()) {
                (ReadSource::OwnState { last_contact }, Some(raft)) => {
                    match self.detours.via().filter(|_| options.min_index > 0) {
                        None => self.read_stale(raft, query, options, last_contact).await,
                        Some(via) => {
                            Box::pin(self.wait_by_detour(via, query, options, &hold)).await
                        }
                    }
                }
                (ReadSource::LeaderInstead, _) => {
                    // Sent as a default read: the leader would serve a stale one without confirming its leadership.
                    let fresh = ReadOptions {
                        mode: ReadMode::Default,
                        ..options.clone()
                    };
                    return Box::pin(self.read(query, &fresh, relay)).await;
                }
                (ReadSource::NobodyYet, _) => AttemptEnd::Again,
                (ReadSource::Leader, Some(raft))
                    if may_follow
                        && self.reads_as_follower(raft)
                        && !is_consuls(query, &raft.view()) =>
                {
                    may_follow = false;
                    if !self.has_caught_up(consistency_of(options.mode)).await {
                        continue;
                    }
                    self.meters().count(AgentCount::FollowerRead);
                    self.read_current(raft, raft.view(), ViewProof::OfFollower, query, options)
                        .await
                }
                (ReadSource::Leader | ReadSource::AnyServer | ReadSource::OwnState { .. }, _) => {
                    match self.route_to_leader(relay)? {
                        RouteTarget::Here(raft) => {
                            self.read_proven(raft, query, options, &hold).await
                        }
                        RouteTarget::There { addr, relay } => {
                            let end =
                                Box::pin(self.read_there(addr, relay, query, options, &hold)).await;
                            self.marked_if_consuls(query, end)
                        }
                        RouteTarget::Nobody => AttemptEnd::Again,
                    }
                }
            };
            if let AttemptEnd::Done(done) = step {
                return done;
            }
            if options.min_index > 0 {
                let wait = self.plain_wait(first).saturating_sub(R::now().since(began));
                if options.wait != Some(ReadOptions::MIN_WAIT) {
                    // Until its first failure it waited for a change, however briefly.
                    hold.restart_once::<R>(self.config().rpc_hold_timeout);
                    hold.restart_if_parked::<R>(sent, self.config().rpc_hold_timeout);
                }
                resumed = Some(Box::new(ReadOptions {
                    wait: Some(wait.max(ReadOptions::MIN_WAIT)),
                    ..first.clone()
                }));
            } else if self.raft().is_none() {
                // Its server may have failed after a long wait for the leader, or during a large response.
                hold.restart_once_if_parked::<R>(sent, self.config().rpc_hold_timeout);
            }
            Box::pin(self.hold(&mut hold, relay)).await?;
        }
    }

    /// A leader of release 0.3 does not say that an answer is Consul's. A server can tell by itself.
    fn marked_if_consuls(
        &self,
        query: &Query,
        mut end: AttemptEnd<Answered>,
    ) -> AttemptEnd<Answered> {
        if let (AttemptEnd::Done(Ok(answered)), Some(raft)) = (&mut end, self.raft()) {
            answered.optional.is_of_consul |= is_consuls(query, &raft.view());
        }
        end
    }

    /// The wait of a blocking query, without jitter.
    pub(crate) fn plain_wait(&self, options: &ReadOptions) -> Duration {
        options
            .wait
            .filter(|wait| !wait.is_zero())
            .unwrap_or(self.config().default_query_time)
            .min(self.config().max_query_time)
    }

    pub(crate) fn reader_role(&self) -> ReaderRole {
        if self.raft().is_some() {
            ReaderRole::Server
        } else {
            ReaderRole::Client
        }
    }

    fn read_source(&self, query: &Query, mode: ReadMode) -> ReadSource {
        let last_contact = match mode {
            ReadMode::Stale { .. }
                if self.raft().is_some_and(|raft| {
                    raft.is_quarantined() || is_consuls(query, &raft.view())
                }) =>
            {
                return ReadSource::LeaderInstead;
            }
            ReadMode::Stale { .. } => self.raft().and_then(Raft::last_contact),
            // On a leader this means computing the last quorum contact, which default reads do not need.
            ReadMode::Default | ReadMode::Consistent => None,
        };
        ReadSource::choose(mode, self.reader_role(), last_contact)
    }

    async fn read_there(
        &self,
        addr: SocketAddr,
        relay: Relay,
        query: &Query,
        options: &ReadOptions,
        hold: &LeaderWait,
    ) -> AttemptEnd<Answered> {
        // Only blocking queries wake many at once. For other reads an offer would just add a round trip.
        let mut takes_offer = options.min_index > 0
            && self.directory().format_at(addr) >= Some(FormatLevel::SHARED_ANSWERS)
            && self.format_in_force() >= FormatLevel::SHARED_ANSWERS;
        let mut takes_pages = options.takes_pages
            && self.directory().format_at(addr) >= Some(FormatLevel::OPTIONAL_FIELDS);
        let mut min_index = options.min_index;
        loop {
            let query = query.readable_at(|| self.format_read_via(addr));
            let request = Box::new(
                match (
                    query,
                    ReadOptions {
                        min_index,
                        takes_pages,
                        ..options.clone()
                    },
                ) {
                    (query, options) if takes_offer => AgentRequest::ReadOrOffer {
                        query,
                        options,
                        relay,
                    },
                    (query, options) => AgentRequest::Read {
                        query,
                        options,
                        relay,
                    },
                },
            );
            let timeout = self.rpc_timeout(relay, hold) + self.max_wait(options);
            let asked = match (relay, min_index) {
                (Relay::Server, 0) => {
                    Box::pin(self.ask_leader(&options.requester, addr, &request, timeout)).await
                }
                // A blocking query stays at a deposed leader, which also receives changes or else returns the query.
                _ => {
                    self.unless_abandoned(
                        addr,
                        self.ask_within(&options.requester, addr, &request, timeout),
                    )
                    .await
                }
            };

            if matches!(asked, AttemptEnd::Done(Err(Refusal::Full(_))))
                && self
                    .federation()
                    .other_datacenter(options.dc.as_deref())
                    .is_some()
            {
                self.postpone_rebalancing();
            }

            let fetching = match asked {
                AttemptEnd::Done(Ok(AgentResponse::Offered(offer))) if takes_offer => {
                    let request = AgentRequest::OfferedRows(offer.number);
                    Box::pin(self.fetch_offer(offer, async move {
                        let AttemptEnd::Done(done) = self.ask(addr, &request).await else {
                            return None;
                        };
                        done.ok()
                    }))
                }
                // Release 0.4.0 has the same format level, and lacks the method. It has not looked at the request.
                AttemptEnd::Done(Err(Refusal::Refused(text)))
                    if takes_pages && text.ends_with(UNKNOWN_METHOD) =>
                {
                    takes_pages = false;
                    continue;
                }
                asked => return answered(asked, addr),
            };
            if let Some(whole) = fetching.await {
                return AttemptEnd::Done(Ok(whole));
            }
            // The wait is over, and only the rows are missing.
            (takes_offer, min_index) = (false, 0);
        }
    }

    /// Forwards a stale blocking query from a leaderless server, whose own state would never change.
    async fn wait_by_detour(
        &self,
        via: SocketAddr,
        query: &Query,
        options: &ReadOptions,
        hold: &LeaderWait,
    ) -> AttemptEnd<Answered> {
        let end = tokio::select! {
            biased;
            end = self.read_there(via, Relay::Client, query, options, hold) => end,
            () = self.detours.other_than(Some(via)) => AttemptEnd::Again,
        };

        if let AttemptEnd::Done(Ok(answered)) = &end
            && let Some(index) = answered.raft_index()
        {
            self.detours.note_relayed(index);
        }
        end
    }

    /// Completes when a blocking query must move to another server to see changes.
    pub(super) async fn must_move(&self, raft: &Raft<R>, proof: ViewProof) {
        match proof {
            ViewProof::None => self.detours.other_than(None).await,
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

    async fn read_proven(
        &self,
        raft: &Raft<R>,
        query: &Query,
        options: &ReadOptions,
        hold: &LeaderWait,
    ) -> AttemptEnd<Answered> {
        // A partitioned leader never gets its quorum. Once it notices, the retry finds the new leader.
        match raft
            .read_view_within(self.quorum_timeout(hold), consistency_of(options.mode))
            .await
        {
            Ok(Ok(view)) if is_consuls(query, &view) => {
                drop(view);
                self.forward_read(query, options, hold).await
            }
            Ok(Ok(view)) => {
                self.read_current(raft, view, ViewProof::OfLeader, query, options)
                    .await
            }
            Ok(Err(e)) => match e.retry() {
                Retry::At(_) | Retry::Soon => AttemptEnd::Again,
                Retry::Never => AttemptEnd::Done(Err(refusal_of(&e))),
            },
            Err(_) => AttemptEnd::Again,
        }
    }

    /// Answers from a view that is proven to be current.
    async fn read_current(
        &self,
        raft: &Raft<R>,
        view: Arc<View>,
        proof: ViewProof,
        query: &Query,
        options: &ReadOptions,
    ) -> AttemptEnd<Answered> {
        // A follower may have just applied the start of a migration.
        if is_consuls(query, &view) {
            return AttemptEnd::Again;
        }
        match self.answer_or_wait(raft, view, proof, query, options).await {
            Ok(answer) => AttemptEnd::Done(Ok(Answered {
                answer,
                known_leader: true,
                last_contact: Duration::ZERO,
                mode: options.mode,
                optional: Default::default(),
            })),
            Err(Refusal::NotLeader(_)) => AttemptEnd::Again,
            Err(refusal) => AttemptEnd::refused(refusal),
        }
    }

    /// Answers from this server's own view, which was `last_contact` old before the wait.
    async fn read_stale(
        &self,
        raft: &Raft<R>,
        query: &Query,
        options: &ReadOptions,
        last_contact: Duration,
    ) -> AttemptEnd<Answered> {
        // The data may be stale, but the token may not. Later evaluations need no such check, because the log orders
        // new data after any earlier revocation.
        let rights = match self.cluster_acl().cached_rights(raft, &options.requester) {
            Some(rights) => rights,
            None => Box::pin(self.cluster_acl().rights(raft, &options.requester)).await,
        };
        if let Err(refusal) = rights {
            return AttemptEnd::refused(refusal);
        }
        let answer = match self
            .answer_or_wait(raft, raft.view(), ViewProof::None, query, options)
            .await
        {
            Ok(answer) => answer,
            Err(Refusal::NotLeader(_)) => return AttemptEnd::Again,
            Err(refusal) => return AttemptEnd::refused(refusal),
        };
        // The age at the time of the response, not of the request.
        let last_contact = raft.last_contact().unwrap_or(last_contact);
        let known_leader = self.known_leader(raft).is_some();
        AttemptEnd::Done(Ok(Answered {
            answer,
            known_leader,
            last_contact,
            mode: options.mode,
            optional: Default::default(),
        }))
    }

    /// The blocking query loop. A view that was linearizable when the wait began needs no new leadership check after a
    /// change: whatever this server applies later was committed later.
    async fn answer_or_wait(
        &self,
        raft: &Raft<R>,
        view: Arc<View>,
        proof: ViewProof,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<Answer, Refusal> {
        self.meters().count(AgentCount::QueryServed);
        if options.min_index == 0 {
            return Ok(self
                .answer_as(&options.requester, query, &view, ReadPurpose::Once)
                .await?
                .0);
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
        self.answer_as(&options.requester, query, &view, ReadPurpose::Once)
            .await?;
        drop(view);
        match proof {
            ViewProof::OfLeader | ViewProof::OfFollower => {
                Box::pin(self.answer_after_pause(raft, query, options)).await
            }
            ViewProof::None => Box::pin(self.look_for_index(raft, query, options)).await,
        }
    }

    /// The loop for a view that has reached the client's index. While it waits it holds neither a view nor an answer,
    /// which would keep deleted rows in memory. It holds only the newest list of a large service.
    pub(super) async fn answer_or_wait_until(
        &self,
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
            if raft.is_quarantined() || is_consuls(query, &view) {
                return Err(Refusal::NotLeader(None));
            }
            {
                let mut answer;
                (answer, _held_list) = self
                    .answer_as(requester, query, &view, ReadPurpose::Watching)
                    .await?;
                if_planted!("index-newer-than-body" => answer.rows = planted_rows.replace(answer.rows.clone()).unwrap_or(answer.rows));
                let rights_changed = || {
                    let rights = self.access().rights_for(&view.state, requester, query);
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
                    () = self.stopping() => None,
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

    fn topics_of(&self, requester: &Requester, query: &Query, view: &View) -> Vec<Topic> {
        let mut topics = query.topics(&view.state);
        if let Err(secret) = self.access().fixed_rights(requester) {
            topics.extend(topics_of_grant(secret, &view.state));
        }
        topics
    }

    pub(crate) fn wait_of(&self, options: &ReadOptions) -> Duration {
        patience(
            options.wait,
            self.config().default_query_time,
            self.config().max_query_time,
            R::random(),
        )
    }

    /// The longest that a blocking query can wait on the server that answers it.
    pub(crate) fn max_wait(&self, options: &ReadOptions) -> Duration {
        match options.min_index {
            0 => Duration::ZERO,
            _ => patience(
                options.wait,
                self.config().default_query_time,
                self.config().max_query_time,
                u64::MAX,
            ),
        }
    }

    /// How long an attempt at the leader waits for a quorum: for the rest of the request's `hold`, so that retries do
    /// not extend its deadline. The last one still gets an election timeout.
    pub(super) fn quorum_timeout(&self, hold: &LeaderWait) -> Duration {
        hold.left::<R>()
            .max(self.config().raft.election_timeout().1)
    }

    /// The RPC timeout for a peer that holds the request itself (a client agent's server) or answers at once (the
    /// leader).
    pub(super) fn rpc_timeout(&self, relay: Relay, hold: &LeaderWait) -> Duration {
        match relay {
            Relay::Client => self.config().rpc_hold_timeout + SLACK * 2,
            Relay::Server => hold.left::<R>() + SLACK,
        }
    }
}

fn consistency_of(mode: ReadMode) -> Consistency {
    match mode {
        ReadMode::Consistent => Consistency::Consistent,
        ReadMode::Default | ReadMode::Stale { .. } => Consistency::Default,
    }
}

/// Whether a migration sends `query` to Consul.
fn is_consuls(query: &Query, view: &View) -> bool {
    view.state.is_following() && muster_logic::migration::reads::request(query).is_some()
}

fn answered(asked: AttemptEnd<AgentResponse>, server: SocketAddr) -> AttemptEnd<Answered> {
    let AttemptEnd::Done(done) = asked else {
        return AttemptEnd::Again;
    };

    let mut done = done.and_then(AgentResponse::into_answered);
    if let Ok(answered) = &mut done {
        note_hop(&mut answered.answer.rows, server);
    }
    AttemptEnd::Done(done)
}

fn refusal_of(e: &ReadError) -> Refusal {
    match e {
        ReadError::NotLeader { leader } => Refusal::NotLeader(*leader),
        ReadError::Unsettled => Refusal::NoLeader,
        ReadError::Stopped(_) => Refusal::Refused(e.to_string()),
    }
}
