//! Drives [`muster_query::subscriptions`]: a client agent's subscription, the subscriptions that a server serves, and
//! the reads that they answer. A *view* is the cached result of one query.

mod confirmed_read;
mod driver;
mod local_answer;
mod look;
mod own_verdicts;
mod publish;
mod read;
mod rounds;
mod served;
mod subscription_cache;
mod tokens;

pub(crate) use local_answer::LocalAnswer;
pub use served::MAX_SUBSCRIPTIONS;

use crate::cluster::requests::Router;
use muster_config::CacheTuning;
use muster_model::Index;
use muster_node::local::OwnVerdicts;
use muster_query::subscriptions::RecentViews;
use muster_runtime::{Runtime, watch};
use served::ServedSubscriptions;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use subscription_cache::{CopyTime, SubscriptionCache};

/// Serves reads from local data and keeps it current. On a server it also feeds the client agents' caches.
pub struct Subscriptions<R: Runtime> {
    /// For reads that local data cannot serve.
    router: Arc<Router<R>>,
    /// A client agent's cached views. Empty on a server.
    cache: SubscriptionCache,
    /// The reads of a client agent that wait for a confirmation.
    confirmations: confirmed_read::ConfirmationRounds,
    /// The views that a server's clients read recently. A first read counts as a cache miss.
    recent_views: Mutex<RecentViews>,
    /// The subscriptions of client agents that this server keeps.
    served: ServedSubscriptions,
    /// The tokens that a client agent has resolved.
    tokens: Mutex<tokens::KnownTokens>,
    /// This agent's local check results, during an outage.
    own_verdicts: watch::Sender<Option<Arc<OwnVerdicts>>>,
}

impl<R: Runtime> Subscriptions<R> {
    /// Starts without views, and serves no subscription yet.
    pub fn new(router: Arc<Router<R>>) -> Subscriptions<R> {
        // Only client agents need the random seed.
        let seed = if router.config().server {
            0
        } else {
            R::random()
        };
        let cache = SubscriptionCache::new(
            CopyTime::read::<R>(),
            &router.config().cache,
            router.results().clone(),
            seed,
        );
        Subscriptions {
            served: ServedSubscriptions::new(router.results().clone(), R::ledger()),
            router,
            cache,
            confirmations: Default::default(),
            recent_views: Mutex::default(),
            tokens: Mutex::new(tokens::KnownTokens::new(R::memory_limit())),
            own_verdicts: watch::channel(None).0,
        }
    }

    /// The request path by which it reaches the servers.
    pub fn router(&self) -> &Router<R> {
        &self.router
    }

    /// Records that a client has seen `index`, so that its next read is not older.
    pub fn saw(&self, index: Index) {
        self.cache.saw(index);
    }

    /// Applies `cache.entry_fetch_rate` and `cache.entry_fetch_max_burst`.
    pub fn limit_fetches(&self, tuning: &CacheTuning) {
        self.cache.limit_fetches(tuning);
    }

    /// The number of cached views.
    pub fn held(&self) -> usize {
        self.cache.len()
    }

    /// The number of client agents subscribed to this server.
    pub fn subscribers(&self) -> usize {
        self.served.len()
    }

    /// How many subscriptions this server has refused at [`MAX_SUBSCRIPTIONS`].
    pub fn refused_subscribers(&self) -> u64 {
        self.served.refused.load(Ordering::Relaxed)
    }

    /// How many rows this agent has scanned for lists and subscriptions.
    pub fn rows_visited(&self) -> u64 {
        self.router.results().rows_visited()
    }
}
