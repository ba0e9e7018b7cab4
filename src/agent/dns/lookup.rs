//! Asking the catalog: what is at hand, else a server, else what was known last.

use super::Dns;
use super::last_known::HeldAction;
use super::settings::Freshness;
use crate::agent::node::subscriptions::LocalAnswer;
use crate::config::AgentTokenKind;
use crate::logic::local::OwnVerdicts;
use crate::logic::query::{Answer, Execution, Query, ReadOptions};
use crate::model::Requester;
use crate::runtime::{Runtime, timeout};
use std::sync::Arc;
use std::time::Duration;

/// How long servers are waited for by a question whose last answer is known: askers give up after some seconds.
const FRESH_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long servers are waited for by a question that nothing is known about. An election is over before, and askers
/// that are told to try again are better off than those who hear nothing: most give up after five seconds.
pub(super) const MAX_LOOKUP_TIME: Duration = Duration::from_secs(4);

/// What the catalog said.
#[derive(Debug, Clone)]
pub(super) struct CatalogAnswer {
    pub(super) answer: Arc<Answer>,
    pub(super) origin: AnswerOrigin,
    /// How long ago it was known to be current.
    pub(super) age: Duration,
}

/// Whether an answer was made for this question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AnswerOrigin {
    /// It was made for this question.
    Learned,
    /// It was made for an earlier one, maybe of another asker.
    Recalled,
}

/// The question as it is remembered. A prepared query's last answer serves all askers.
fn whoever_asks(query: &Query) -> Query {
    match query {
        Query::ExecutePrepared { name, .. } => Query::ExecutePrepared { name: name.clone(), execution: Execution::default() },
        query => query.clone(),
    }
}

impl<R: Runtime> Dns<R> {
    /// Whose rights all questions have. They are asked as queries, and need what those need over HTTP.
    pub(super) fn requester(&self) -> Requester {
        let access = self.subscriptions.router().access();
        access.or_default(access.token(AgentTokenKind::Dns))
    }

    /// What is at hand and fresh enough.
    pub(super) fn look_now(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        let Some(verdicts) = self.subscriptions.own_verdicts(query) else { return self.catalog_now(query, freshness) };
        let wide = self.catalog_now(&OwnVerdicts::widen(query), freshness)?;
        Some(CatalogAnswer { answer: Arc::new(verdicts.answer(query, &wide.answer)), ..wide })
    }

    fn catalog_now(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        let LocalAnswer { answer, behind, age } = self.subscriptions.at_hand(query, &self.requester())?;
        freshness.allows(behind, age).then_some(CatalogAnswer { answer, age, origin: AnswerOrigin::Learned })
    }

    /// What can be learned. `None` if nobody can tell.
    pub(super) async fn look(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        if self.elsewhere.is_some() {
            return Box::pin(self.look_elsewhere(query, freshness)).await;
        }
        let Some(verdicts) = self.subscriptions.own_verdicts(query) else { return self.catalog(query, freshness).await };
        let wide = self.catalog(&OwnVerdicts::widen(query), freshness).await?;
        Some(CatalogAnswer { answer: Arc::new(verdicts.answer(query, &wide.answer)), ..wide })
    }

    async fn catalog(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        let requester = self.requester();
        let rights = timeout::<R, _>(MAX_LOOKUP_TIME, self.subscriptions.rights(&requester)).await.ok()?;
        let rights = rights.inspect_err(|refusal| self.shared.held().token_refused(refusal)).ok()?;
        self.shared.held().serve(&rights);
        if let Some(LocalAnswer { answer, behind, age }) = self.subscriptions.at_hand_soon(query, &rights).await
            && freshness.allows(behind, age)
        {
            return Some(CatalogAnswer { answer, age, origin: AnswerOrigin::Learned });
        }
        let Some(held) = self.recall(query, freshness) else {
            return timeout::<R, _>(MAX_LOOKUP_TIME, self.ask(query, freshness)).await.ok().flatten();
        };
        let turn = self.shared.held().turn(R::boot_time());
        match turn {
            HeldAction::Ask => match timeout::<R, _>(FRESH_ANSWER_TIMEOUT, self.ask(query, freshness)).await {
                Ok(Some(looked)) => Some(looked),
                Ok(None) | Err(_) => {
                    self.shared.held().miss(R::boot_time());
                    Some(held)
                }
            },
            HeldAction::Give => Some(held),
            HeldAction::Recheck => {
                let (dns, query, freshness) = (self.clone(), query.clone(), *freshness);
                drop(R::spawn(async move { timeout::<R, _>(MAX_LOOKUP_TIME, dns.ask(&query, &freshness)).await.map(drop) }));
                Some(held)
            }
        }
    }

    /// Asks the servers, for as long as requests are held.
    async fn ask(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        match self.subscriptions.read_for_client(query, &ReadOptions { requester: self.requester(), ..freshness.options() }).await {
            Ok(answered) => {
                let answer = Arc::new(answered.answer);
                let age = if answered.known_leader { Duration::ZERO } else { answered.last_contact };
                if self.is_kept(query) {
                    self.shared.held().learn(R::boot_time(), &whoever_asks(query), &answer);
                }
                Some(CatalogAnswer { answer, age, origin: AnswerOrigin::Learned })
            }
            Err(refusal) => {
                tracing::debug!(?refusal, "dns: no server answers");
                None
            }
        }
    }

    /// What is known from earlier, where an answer may be as old as that.
    fn recall(&self, query: &Query, freshness: &Freshness) -> Option<CatalogAnswer> {
        let (learned, answer) = self.shared.held().recall(&whoever_asks(query)).filter(|_| self.is_kept(query))?;
        let age = R::boot_time().since(learned);
        freshness.allows(age, age).then_some(CatalogAnswer { answer, age, origin: AnswerOrigin::Recalled })
    }

    /// Whether a client agent keeps the last answer itself, there being no copy of it.
    fn is_kept(&self, query: &Query) -> bool {
        self.subscriptions.router().raft().is_none() && query.view().is_none()
    }
}
