//! Views ([`crate::logic::subscriptions`]) at work: a client agent's one subscription, the subscriptions a server
//! keeps, and the reads they answer.

mod driver;
mod local_answer;
mod own_verdicts;
mod publish;
mod read;
mod served;
mod subscription_cache;
mod tokens;

pub(crate) use local_answer::LocalAnswer;

use crate::agent::cluster::requests::Router;
use crate::config::CacheTuning;
use crate::logic::local::OwnVerdicts;
use crate::logic::subscriptions::RecentViews;
use crate::model::Index;
use crate::runtime::{Runtime, watch};
use served::ServedSubscriptions;
use std::sync::{Arc, Mutex};
use subscription_cache::{CopyTime, SubscriptionCache};

/// Answers reads from what the agent holds, and keeps that current; on a server also that of client agents.
pub(crate) struct Subscriptions<R: Runtime> {
    /// Asks the servers for everything else.
    router: Arc<Router<R>>,
    /// The copies of a client agent. A server has none.
    cache: SubscriptionCache,
    /// The views that clients of a server read lately: a first read counts as fetched.
    recent_views: Mutex<RecentViews>,
    /// The subscriptions of client agents that this server keeps.
    served: ServedSubscriptions,
    /// The tokens that a client agent has resolved.
    tokens: Mutex<tokens::KnownTokens>,
    /// How this agent's checks stand, during an outage.
    own_verdicts: watch::Sender<Option<Arc<OwnVerdicts>>>,
}

impl<R: Runtime> Subscriptions<R> {
    /// None yet.
    pub fn new(router: Arc<Router<R>>) -> Subscriptions<R> {
        // Only client agents draw: servers hold no copies.
        let seed = if router.config().server { 0 } else { R::random() };
        let cache = SubscriptionCache::new(CopyTime::read::<R>(), &router.config().cache, seed);
        Subscriptions {
            router,
            cache,
            recent_views: Mutex::default(),
            served: ServedSubscriptions::default(),
            tokens: Mutex::default(),
            own_verdicts: watch::channel(None).0,
        }
    }

    /// Where to ask for what is not held here.
    pub fn router(&self) -> &Router<R> {
        &self.router
    }

    /// A client of this agent is shown `index`: what it reads next must not be older.
    pub fn saw(&self, index: Index) {
        self.cache.saw(index);
    }

    /// Takes over `cache.entry_fetch_rate` and `cache.entry_fetch_max_burst`.
    pub fn limit_fetches(&self, tuning: &CacheTuning) {
        self.cache.limit_fetches(tuning);
    }

    /// How many views are held.
    pub fn held(&self) -> usize {
        self.cache.len()
    }

    /// How many client agents this server keeps current.
    pub fn subscribers(&self) -> usize {
        self.served.len()
    }

    /// Rows that this agent has gone through for lists and subscriptions.
    pub fn rows_visited(&self) -> u64 {
        self.served.rows_visited() + self.router.rows_visited()
    }
}
