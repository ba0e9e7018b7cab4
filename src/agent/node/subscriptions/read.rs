//! Reads served from local data: a server's own state, or a client agent's cache.
//!
//! [`CachePolicy`] decides whether that is allowed, and this module executes the decision. Example: `GET
//! /v1/health/service/web?cached` with `Cache-Control: max-age=5` reaches a client agent whose subscription broke 7 s
//! ago.
//!
//! | step | what it does |
//! |---|---|
//! | `read_copy` | finds the cached view, 7 s old |
//! | `settle` | the policy says to refresh, so it asks the servers and returns their answer |
//! | | if no server answers, it decides again and serves the cached view |
//! | `news_of_copy` | waits for a change, if the client gave an index |

use super::Subscriptions;
use super::confirmed_read::ConfirmedRead;
use super::subscription_cache::{CacheFreshness, CachedView, CopyTime, SubscriptionCache};
use crate::cluster::requests::CallOrigin;
use futures_util::future::BoxFuture;
use muster_model::simulation::is_planted;
use muster_model::{Index, Instant, Requester};
use muster_node::local::OwnVerdicts;

use crate::wire::{self, CacheStatus, QueryAnswer, QueryBackend, Refusal};
use muster_query::subscriptions::ViewUse;
use muster_query::{
    Answer, BlockingDecision, CacheControl, CacheDecision, CachePolicy, ClientIndex, HeldFreshness,
    Query, ReadMode, ReadOptions, RefreshAttempt, RefreshFailure, Wait,
};
use muster_raft::Raft;
use muster_runtime::{Runtime, timeout, watch};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

/// How long a read waits for a new view to be filled. That takes one round trip; without a server, asking directly
/// fails sooner.
const FILL: Duration = Duration::from_secs(1);
/// A wait of zero would mean the default.
const MIN_WAIT: Duration = Duration::from_millis(1);

impl<R: Runtime> Subscriptions<R> {
    /// Answers a client's read: from local data if the client allows it, otherwise from the servers.
    pub async fn read_for_client(
        &self,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<QueryAnswer, Refusal> {
        if self
            .router
            .other_datacenter(options.dc.as_deref())
            .is_some()
        {
            return Box::pin(self.read_other_datacenter(query, options)).await;
        }
        let may_be_old = options.cached.is_some() || matches!(options.mode, ReadMode::Stale { .. });
        if may_be_old && OwnVerdicts::concern(query) {
            return Box::pin(self.read_with_verdicts(query, options)).await;
        }
        self.read_catalog(query, options).await
    }

    /// Other datacenters are never cached, and their indexes are meaningless here.
    async fn read_other_datacenter(
        &self,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<QueryAnswer, Refusal> {
        let mut answered = self.router.read(query, options, CallOrigin::Client).await?;
        if self.router.config().federation.translate_addresses {
            answered.answer.rows = self
                .router
                .answers()
                .translated(answered.answer.rows)
                .await?;
        }
        let origin = if options.cached.is_some() && query.view().is_some() {
            CacheStatus::Fetched
        } else {
            CacheStatus::Servers
        };
        Ok(shown(answered, origin, self.query_backend(query, options)))
    }

    /// Answers a read of this datacenter, without overlaying local verdicts.
    pub(super) async fn read_catalog(
        &self,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<QueryAnswer, Refusal> {
        let Some(policy) = CachePolicy::of(
            query,
            options,
            self.router.reads().reader_role(),
            &self.router.config().cache,
        ) else {
            return match self.read_servers(query, options, true).await {
                // A stale read accepts any age, so an unconfirmed cached view is better than an error.
                Err(Refusal::NoServers) => Box::pin(self.read_alone(query, options)).await,
                // The same, before gossip has noticed that all servers are down.
                Err(Refusal::NoLeader) if self.router.raft().is_none() => {
                    Box::pin(self.read_alone(query, options))
                        .await
                        .or(Err(Refusal::NoLeader))
                }
                done => done,
            };
        };
        let began = R::now();
        // Boxed: thousands of blocking queries hold this future, and few take this path.
        let held = match self.router.raft() {
            Some(raft) => Box::pin(self.read_own(raft, query, options, &policy)).await?,
            None => Box::pin(self.read_copy(query, options, &policy)).await?,
        };
        let answered = match held {
            Some(answered) => answered,
            None => {
                let rest = self.rest_of(options, began);
                Box::pin(self.read_servers_instead(query, &rest, &policy)).await?
            }
        };
        // Consul sends cache headers only with `?cached`.
        let origin = if options.cached.is_some() {
            answered.origin
        } else {
            CacheStatus::Servers
        };
        Ok(QueryAnswer { origin, ..answered })
    }

    /// `may_confirm` allows the servers to confirm a view instead of sending the rows.
    async fn read_servers(
        &self,
        query: &Query,
        options: &ReadOptions,
        may_confirm: bool,
    ) -> Result<QueryAnswer, Refusal> {
        // `cached` refers to this agent's cache, which is not involved here.
        let uncached = options.cached.map(|_| {
            Box::new(ReadOptions {
                cached: None,
                ..options.clone()
            })
        });
        let options = uncached.as_deref().unwrap_or(options);
        let answered = match self.confirmed_reading(query, options, may_confirm) {
            Some(reading) => reading.await?,
            None => self.router.read(query, options, CallOrigin::Client).await?,
        };

        // A view that is filled from now on must not be older than what this client has just seen.
        if let Some(index) = answered.raft_index() {
            self.cache.saw(index);
        }
        let query_backend = self.query_backend(query, options);
        Ok(shown(answered, CacheStatus::Servers, query_backend))
    }

    /// Boxed, because the blocking queries of a server never need it.
    fn confirmed_reading<'a>(
        &'a self,
        query: &'a Query,
        options: &'a ReadOptions,
        may_confirm: bool,
    ) -> Option<BoxFuture<'a, Result<wire::Answered, Refusal>>> {
        let read = may_confirm.then(|| self.confirmed_read(query, options))??;
        Some(Box::pin(self.read_confirmed(read, query, options)))
    }

    async fn read_confirmed(
        &self,
        mut read: ConfirmedRead<'_, R>,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<wire::Answered, Refusal> {
        let began = R::now();
        if let Some(answered) = read.answer().await? {
            return Ok(answered);
        }

        // The view may expire meanwhile.
        let origin = read.origin;
        drop(read);

        let rest = self.rest_of(options, began);
        Box::pin(self.router.read(query, &rest, origin)).await
    }

    /// The options of a read that `began` at a view and continues at the servers. A blocking query has used part of its
    /// wait.
    fn rest_of(&self, options: &ReadOptions, began: Instant) -> Box<ReadOptions> {
        let mut rest = Box::new(options.clone());

        let waited = R::now().since(began);
        if options.min_index > 0 && !waited.is_zero() {
            let left = self
                .router
                .reads()
                .plain_wait(options)
                .saturating_sub(waited);
            rest.wait = Some(left.max(MIN_WAIT));
        }
        rest
    }

    /// Reads from the servers what the cache may serve next time.
    async fn read_servers_instead(
        &self,
        query: &Query,
        options: &ReadOptions,
        policy: &CachePolicy,
    ) -> Result<QueryAnswer, Refusal> {
        let answered = self.read_servers(query, options, false).await?;
        if !is_planted("forgotten-server-answer") {
            self.cache.note_shown(
                self.view_for(policy.view.clone(), &options.requester),
                answered.answer.marks,
            );
        }
        Ok(QueryAnswer {
            origin: CacheStatus::Fetched,
            ..answered
        })
    }

    /// The backend that Consul would report. Its agents stream the instances of a service.
    fn query_backend(&self, query: &Query, options: &ReadOptions) -> QueryBackend {
        let waits = options.min_index > 0 || options.cached.is_some();
        if waits && query.is_streamed() && self.router.config().cache.streaming {
            QueryBackend::Streaming
        } else {
            QueryBackend::BlockingQuery
        }
    }

    /// Executes the policy's decision. Continues if the local data may be served. Breaks with the servers' answer, or
    /// with `None` if the caller must still ask them.
    async fn settle(
        &self,
        query: &Query,
        options: &ReadOptions,
        policy: &CachePolicy,
        mut held: HeldFreshness,
    ) -> Result<ControlFlow<Option<QueryAnswer>>, Refusal> {
        // At most three iterations: each step rules itself out for the next decision.
        loop {
            match policy.decide(options.mode, held) {
                CacheDecision::Answer => return Ok(ControlFlow::Continue(())),
                CacheDecision::AskServers => return Ok(ControlFlow::Break(None)),
                CacheDecision::AskForIndex => {
                    held.client_index = self.find_client_index(options.min_index).await
                }
                CacheDecision::Refresh(failure) => match (
                    self.read_servers_instead(query, options, policy).await,
                    failure,
                ) {
                    (Ok(answered), _) => return Ok(ControlFlow::Break(Some(answered))),
                    (Err(refusal), RefreshFailure::Refuse) => return Err(refusal),
                    (Err(_), RefreshFailure::StandIn) => held.refresh = RefreshAttempt::Failed,
                },
            }
        }
    }

    /// A server has all data, and only needs to have applied what its clients have seen.
    async fn read_own(
        &self,
        raft: &Raft<R>,
        query: &Query,
        options: &ReadOptions,
        policy: &CachePolicy,
    ) -> Result<Option<QueryAnswer>, Refusal> {
        // A server has no cache, but reports `X-Cache: MISS` and `HIT` like an agent with one.
        let first = self
            .recent_views
            .lock()
            .expect("no panic while held")
            .note(R::now(), &policy.view);
        let applied = timeout::<R, _>(
            self.router.config().rpc_hold_timeout,
            raft.reached(self.cache.seen()),
        )
        .await;
        if !matches!(applied, Ok(Ok(()))) {
            return Ok(None);
        }

        let age = if self.router.keeps_up(raft) {
            Some(Duration::ZERO)
        } else {
            raft.last_contact()
        };
        // `read` checks `max_stale` and the client's index for every read of a server's own state.
        let (client_index, refresh) = (ClientIndex::Reached, RefreshAttempt::NotTried);
        let held = HeldFreshness {
            age: age.unwrap_or(Duration::MAX),
            behind: Duration::ZERO,
            is_outdated: false,
            client_index,
            refresh,
        };
        if let ControlFlow::Break(answered) = self.settle(query, options, policy, held).await? {
            return Ok(answered);
        }
        let max_age = match options.mode {
            ReadMode::Stale { max_age } => max_age,
            ReadMode::Default | ReadMode::Consistent => None,
        };
        let stale = ReadOptions {
            mode: ReadMode::Stale { max_age },
            cached: None,
            ..options.clone()
        };
        let answered = self.router.read(query, &stale, CallOrigin::Agent).await?;

        // A lagging server passes a blocking query on, and its own state must not undo that answer.
        if let Some(index) = answered.raft_index().filter(|it| *it > raft.view().index) {
            self.cache.saw(index);
        }

        // Without an age the server had just started, and the read has waited for a leader.
        let origin = match (first, age) {
            (ViewUse::Again, Some(age)) => CacheStatus::Held { age },
            (ViewUse::First, _) | (_, None) => CacheStatus::Fetched,
        };
        Ok(Some(shown(
            answered,
            origin,
            self.query_backend(query, options),
        )))
    }

    /// Answers from this client agent's cache. `None` if the view cannot be cached.
    async fn read_copy(
        &self,
        query: &Query,
        options: &ReadOptions,
        policy: &CachePolicy,
    ) -> Result<Option<QueryAnswer>, Refusal> {
        let copies = &self.cache;
        self.rights(&options.requester).await?;
        let view = self.view_for(policy.view.clone(), &options.requester);
        let mut watched = copies.want(R::boot_time(), &view);
        let awaited = matches!(*watched.borrow(), CachedView::Awaited);
        // No server can fill it, so fail at once instead of waiting.
        if awaited && self.router.directory().to_ask().is_none() {
            return Ok(None);
        }
        let Some(answer) = self.filled(&mut watched).await else {
            return Ok(None);
        };
        let time = CopyTime::read::<R>();
        let is_outdated = copies.index_to_tell(&view, answer.marks).is_none();
        let held = HeldFreshness {
            is_outdated,
            ..freshness_of(copies.freshness(time), options.min_index, awaited)
        };
        if let ControlFlow::Break(answered) = self.settle(query, options, policy, held).await? {
            return Ok(answered);
        }
        if is_outdated {
            // No server answered. Later reads must not each wait for one again.
            copies.forget_shown(&view);
        }
        let Some(answer) = self
            .news_of_copy(query, &view, options, answer, &mut watched)
            .await
        else {
            return Ok(None);
        };
        Ok(Some(
            self.answer_from_copy(copies, query, options, answer, awaited),
        ))
    }

    /// The view filtered for `requester`. Those without a token share one.
    pub(super) fn view_for(&self, view: Query, requester: &Requester) -> Query {
        if *requester != Requester::Anonymous {
            view.seen_by(requester)
        } else {
            view
        }
    }

    /// Whether this cluster ever reached the client's `index`.
    async fn find_client_index(&self, index: Index) -> ClientIndex {
        match Box::pin(self.router.read(
            &Query::LastChange,
            &ReadOptions::default(),
            CallOrigin::Agent,
        ))
        .await
        {
            Ok(answered) => {
                let newest = answered.answer.marks.index;
                self.cache.saw(newest);
                if newest >= index {
                    ClientIndex::Reached
                } else {
                    ClientIndex::NeverReached
                }
            }
            // If that is unknown, wait on the cache as usual. That is wrong only for a client of a rebuilt cluster.
            Err(_) => ClientIndex::Reached,
        }
    }

    fn answer_from_copy(
        &self,
        copies: &SubscriptionCache,
        query: &Query,
        options: &ReadOptions,
        answer: Answer,
        awaited: bool,
    ) -> QueryAnswer {
        let freshness = copies.freshness(CopyTime::read::<R>());
        let origin = if awaited {
            CacheStatus::Fetched
        } else {
            CacheStatus::Held { age: freshness.age }
        };

        QueryAnswer {
            has_own_verdicts: false,
            min_token_index: 0,
            answer,
            known_leader: freshness.knows_leader(),
            last_contact: freshness.last_contact(),
            mode: ReadMode::Stale { max_age: None },
            origin,
            query_backend: self.query_backend(query, options),
        }
    }

    /// Serves a stale read from the cache when no server is known.
    async fn read_alone(
        &self,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<QueryAnswer, Refusal> {
        let ReadMode::Stale { .. } = options.mode else {
            return Err(Refusal::NoServers);
        };
        let Some(view) = query.view() else {
            return Err(Refusal::NoServers);
        };
        let policy = CachePolicy {
            view,
            control: CacheControl::default(),
        };
        let answered = self
            .read_copy(query, options, &policy)
            .await?
            .ok_or(Refusal::NoServers)?;
        Ok(QueryAnswer {
            origin: CacheStatus::Servers,
            known_leader: false,
            ..answered
        })
    }

    /// Waits until the view is filled. `None` if it never will be.
    async fn filled(&self, watched: &mut watch::Receiver<CachedView>) -> Option<Arc<Answer>> {
        let filled = watched.wait_for(|copy| !matches!(copy, CachedView::Awaited));
        tokio::select! {
            biased;
            filled = timeout::<R, _>(FILL, filled) => held(filled.ok()?.ok()?),
            () = self.router.stopping() => None,
        }
    }

    /// Waits until the cached view is newer than the client's index. `None` if the view is dropped.
    async fn news_of_copy(
        &self,
        query: &Query,
        view: &Query,
        options: &ReadOptions,
        mut copy: Arc<Answer>,
        watched: &mut watch::Receiver<CachedView>,
    ) -> Option<Answer> {
        let (begun, mut wait) = (copy.marks.index, Wait::of_query(query, options.min_index));
        let (mut until, mut is_over) = (None, false);
        let mut _held_selection = None;
        loop {
            let mut answer;
            (answer, _held_selection) = self.router.answers().narrow(query, &copy).await;
            answer.marks.index = self
                .cache
                .index_to_tell(view, copy.marks)
                .unwrap_or(copy.marks.index);
            // A lower index than before means a restore, which ends every wait. An answer is always correct as of its
            // own index.
            if is_over
                || answer.marks.index < begun
                || wait.look(answer.marks.index, &answer) == BlockingDecision::Send
            {
                return Some(answer);
            }
            drop(answer);
            let until =
                *until.get_or_insert_with(|| R::now() + self.router.reads().wait_of(options));
            let changed = watched.wait_for(|now| match now {
                CachedView::Held(newer) => !Arc::ptr_eq(newer, &copy),
                CachedView::Awaited => false,
                CachedView::Refused => true,
            });
            let changed = tokio::select! {
                        biased;
                        () = R::sleep_until(until) => None,
                        changed = changed => Some(changed.ok()?),
                        () = self.router.stopping() => None,
            };
            is_over = changed.is_none();
            copy = held(changed.unwrap_or_else(|| watched.borrow().clone()))?;
        }
    }
}

fn held(copy: CachedView) -> Option<Arc<Answer>> {
    match copy {
        CachedView::Held(answer) => Some(answer),
        CachedView::Awaited | CachedView::Refused => None,
    }
}

/// A cached view's freshness for one read. One that was fetched for it is as fresh as its server.
fn freshness_of(freshness: CacheFreshness, min_index: Index, fetched: bool) -> HeldFreshness {
    let (age, behind) = if fetched {
        (Duration::ZERO, freshness.server_lag)
    } else {
        (freshness.age, freshness.behind)
    };

    // An empty state reports index 1.
    let client_index = if min_index > freshness.reached.max(1) {
        ClientIndex::Unclear
    } else {
        ClientIndex::Reached
    };
    HeldFreshness {
        age,
        behind,
        is_outdated: false,
        client_index,
        refresh: RefreshAttempt::NotTried,
    }
}

fn shown(
    answered: wire::Answered,
    origin: CacheStatus,
    query_backend: QueryBackend,
) -> QueryAnswer {
    let wire::Answered {
        answer,
        known_leader,
        last_contact,
        mode,
        optional,
        ..
    } = answered;
    QueryAnswer {
        has_own_verdicts: false,
        min_token_index: optional.min_token_index,
        answer,
        known_leader,
        last_contact,
        mode,
        origin,
        query_backend,
    }
}
