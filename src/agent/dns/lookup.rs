//! Catalog lookups for DNS: local data first, then a server, then the last known answer.

use super::Dns;
use super::settings::Freshness;
use crate::cluster::requests::CallOrigin;
use crate::node::subscriptions::LocalAnswer;
use crate::wire::Refusal;
use muster_acl::Rights;
use muster_model::Requester;
use muster_model::simulation::if_planted;
use muster_node::local::OwnVerdicts;
use muster_query::results::{LastKnown, LastKnownAnswers, LastKnownKey};
use muster_query::{Answer, Execution, Query, ReadOptions, is_long};
use muster_runtime::panics::contain;
use muster_runtime::{Runtime, timeout};
use std::sync::Arc;
use std::time::Duration;

/// How long a query that has a last known answer waits for the servers. Clients time out after a few seconds.
const FRESH_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest interval between attempts to reach a server during an outage.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a query without one waits. It outlasts an election, and SERVFAIL still arrives before the usual client
/// timeout of 5 s.
pub(super) const MAX_LOOKUP_TIME: Duration = Duration::from_secs(4);

#[derive(Debug, Clone)]
pub(super) struct CatalogAnswer {
    pub(super) answer: Arc<Answer>,
    pub(super) origin: AnswerOrigin,
    /// How long ago it was last known to be current.
    pub(super) age: Duration,
}

/// Whether an answer is fresh or cached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AnswerOrigin {
    /// Computed for this query.
    Learned,
    /// Computed for an earlier query, possibly of another client.
    Recalled,
}

/// The cache key of a query. A prepared query's last answer serves all clients.
fn whoever_asks(query: &Query) -> LastKnownKey {
    LastKnownKey::Dns(match query {
        Query::ExecutePrepared { name, .. } => Query::ExecutePrepared {
            name: name.clone(),
            execution: Execution::default(),
        },
        query => query.clone(),
    })
}

impl<R: Runtime> Dns<R> {
    pub(super) fn requester(&self) -> Requester {
        self.subscriptions.router().dns_requester()
    }

    /// The answer from local data, if that is fresh enough and takes no long work.
    pub(super) fn look_now(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        let Some(verdicts) = self.subscriptions.own_verdicts(query) else {
            return self.catalog_now(query, freshness);
        };
        let wide = self.catalog_now(&OwnVerdicts::widen(query), freshness)?;
        if is_long(wide.answer.rows.count()) {
            return None;
        }

        Some(CatalogAnswer {
            answer: Arc::new(verdicts.answer(query, &wide.answer)),
            ..wide
        })
    }

    fn catalog_now(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        let LocalAnswer {
            answer,
            behind,
            age,
        } = self.subscriptions.at_hand(query, &self.requester())?;
        freshness.allows(behind, age).then_some(CatalogAnswer {
            answer,
            age,
            origin: AnswerOrigin::Learned,
        })
    }

    /// The best available answer. `None` if there is none.
    pub(super) async fn look(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        if self.elsewhere.is_some() {
            return Box::pin(self.look_elsewhere(query, freshness)).await;
        }
        let Some(verdicts) = self.subscriptions.own_verdicts(query) else {
            return self.catalog(query, freshness).await;
        };
        let wide = self.catalog(&OwnVerdicts::widen(query), freshness).await?;

        let overlay = move |query: &Query, wide: &Answer| verdicts.answer(query, wide);
        let answers = self.subscriptions.router().answers();
        let answer = Box::pin(answers.with_filter(query, &wide.answer, overlay)).await;
        Some(CatalogAnswer {
            answer: Arc::new(answer),
            ..wide
        })
    }

    async fn catalog(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        let requester = self.requester();
        let rights = timeout::<R, _>(MAX_LOOKUP_TIME, self.subscriptions.rights(&requester))
            .await
            .ok()?;
        let rights = rights
            .inspect_err(|refusal| self.shared.outage().token_refused(refusal))
            .ok()?;
        self.serve_with(&rights);

        let local = self.subscriptions.at_hand_soon(query, &requester, &rights);
        if let Some(LocalAnswer {
            answer,
            behind,
            age,
        }) = timeout::<R, _>(MAX_LOOKUP_TIME, local).await.ok()?
            && freshness.allows(behind, age)
        {
            return Some(CatalogAnswer {
                answer,
                age,
                origin: AnswerOrigin::Learned,
            });
        }
        let Some(held) = self.recall(query, freshness) else {
            let asked = timeout::<R, _>(MAX_LOOKUP_TIME, self.ask(query, freshness)).await;
            return asked.ok()?.ok();
        };
        if self.shared.outage().is_outage() {
            return Some(held);
        }

        match timeout::<R, _>(FRESH_ANSWER_TIMEOUT, self.ask(query, freshness)).await {
            Ok(Ok(looked)) => Some(looked),
            Ok(Err(refusal)) if refusal.is_denial() => None,
            Ok(Err(_)) | Err(_) => {
                self.begin_outage(freshness);
                Some(held)
            }
        }
    }

    /// The lock covers both steps, or another query could recall an answer that other permissions have filtered.
    fn serve_with(&self, rights: &Rights) {
        let mut outage = self.shared.outage();
        if outage.serve(rights) {
            self.last_known(LastKnownAnswers::forget_dns);
        }
    }

    /// Serves cached answers until a server responds. A task finds that out, because the next query may come hours
    /// later, and must not get an answer that old from an agent that has long had its servers back.
    fn begin_outage(&self, freshness: &Freshness) {
        if !self.shared.outage().miss() {
            return;
        }
        if_planted!("lasting-dns-outage" => return);

        let (dns, freshness) = (self.clone(), *freshness);
        drop(R::spawn(contain(async move {
            tokio::select! {
                biased;
                () = dns.subscriptions.router().stopping() => {}
                () = dns.probe_servers(&freshness) => {}
            }
        })));
    }

    /// The probe is not the query that failed, which might go on failing for a reason of its own.
    async fn probe_servers(&self, freshness: &Freshness) {
        let router = self.subscriptions.router();

        while self.shared.outage().keeps_probing() {
            let next = R::now() + PROBE_INTERVAL;
            let options = ReadOptions {
                requester: self.requester(),
                cached: None,
                ..freshness.options()
            };

            let probe = router.read(&Query::LastChange, &options, CallOrigin::Agent);
            let has_responded = match timeout::<R, _>(MAX_LOOKUP_TIME, probe).await {
                Ok(Ok(_)) => true,
                Ok(Err(refusal)) => refusal.is_denial(),
                Err(_) => false,
            };
            if has_responded {
                self.shared.outage().end_outage();
            }

            R::sleep_until(next).await;
        }
    }

    /// Asks the servers, for up to the hold timeout.
    async fn ask(&self, query: &Query, freshness: &Freshness) -> Result<CatalogAnswer, Refusal> {
        match self
            .subscriptions
            .read_for_client(
                query,
                &ReadOptions {
                    requester: self.requester(),
                    ..freshness.options()
                },
            )
            .await
        {
            Ok(answered) => {
                let answer = Arc::new(answered.answer);
                let age = if answered.known_leader {
                    Duration::ZERO
                } else {
                    answered.last_contact
                };
                if self.is_kept(query) {
                    self.learn(query, &answer);
                }
                Ok(CatalogAnswer {
                    answer,
                    age,
                    origin: AnswerOrigin::Learned,
                })
            }
            // A prepared query may have a token of its own. Its denial is an answer, and no outage.
            Err(refusal) if refusal.is_denial() => {
                self.shared.outage().end_outage();
                self.last_known(|answers| answers.forget(&whoever_asks(query)));
                Err(refusal)
            }
            Err(refusal) => {
                tracing::debug!(?refusal, "dns: no server answers");
                Err(refusal)
            }
        }
    }

    /// Keeps a server's answer, unless it names the holder of a lock.
    fn learn(&self, query: &Query, answer: &Arc<Answer>) {
        self.shared.outage().end_outage();

        let key = whoever_asks(query);
        if answer.rows.followed_lock().is_some() {
            return self.last_known(|answers| answers.forget(&key));
        }

        let bytes = answer.rows.decoded_heap_bytes();
        let known = LastKnown {
            answer: answer.clone(),
            learned: R::boot_time(),
            learned_wall: R::wall(),
        };
        self.last_known(|answers| answers.keep(key, known, bytes));
    }

    fn last_known<T>(&self, change: impl FnOnce(&mut LastKnownAnswers) -> T) -> T {
        let results = self.subscriptions.router().results();
        results.in_lists(|lists| change(&mut lists.last_known))
    }

    /// The last known answer, if `freshness` allows its age.
    fn recall(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        let known = self.last_known(|answers| answers.recall(&whoever_asks(query)));
        let LastKnown {
            answer, learned, ..
        } = known.filter(|_| self.is_kept(query))?;
        let age = R::boot_time().since(learned);
        freshness.allows(age, age).then_some(CatalogAnswer {
            answer,
            age,
            origin: AnswerOrigin::Recalled,
        })
    }

    /// Whether a client agent caches the last answer here, because the query has no subscription.
    fn is_kept(&self, query: &Query) -> bool {
        self.subscriptions.router().raft().is_none() && query.view().is_none()
    }
}
