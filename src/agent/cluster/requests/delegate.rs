//! The one place where a feature can take requests over from this cluster, as a migration does while Consul decides.

use super::{AttemptEnd, ClientRequest, RoutedRequest, Router};
use crate::wire::{AgentResponse, Operation};
use futures_util::future::BoxFuture;
use muster_model::{Instant, Requester};
use muster_query::{Query, ReadOptions};
use muster_route::{Destination, Hop, RouteRules};
use muster_runtime::Runtime;
use muster_state::timers::Timer;
use muster_state::{Command, State};

/// A request, as a [`Delegate`] sees it.
#[derive(Clone, Copy)]
pub enum RequestSubject<'a> {
    /// A query, and how it is to be read.
    Read(&'a Query, &'a ReadOptions),
    /// A command for the log.
    Write(&'a Command),
    /// The renewal of a TTL.
    Renewal(&'a Timer),
    /// An operation for the leader.
    Operation(&'a Operation),
}

/// Executes some requests in the cluster's place.
pub trait Delegate<R: Runtime>: Send + Sync {
    /// Whether it executes `subject` while the cluster is in `state`. Only the leader may then serve that request.
    fn claims(&self, state: &State, subject: RequestSubject<'_>) -> bool;

    /// On the leader: one attempt at a request that it has claimed. `deadline` is the end of the hold timeout.
    fn execute<'a>(
        &'a self,
        router: &'a Router<R>,
        requester: &'a Requester,
        subject: RequestSubject<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, AttemptEnd<AgentResponse>>;
}

/// Asks the delegate before each attempt at `request`.
pub(super) struct Delegable<'a, R: Runtime, Q> {
    pub router: &'a Router<R>,
    pub request: Q,
    pub is_claimed: bool,
}

impl<R: Runtime, Q: ClientRequest> RoutedRequest for Delegable<'_, R, Q> {
    type Response = Q::Response;

    fn rules(&self) -> RouteRules {
        self.request.rules()
    }

    fn destination(&mut self) -> Destination {
        self.is_claimed = self
            .request
            .subject()
            .is_some_and(|subject| self.router.is_delegated_now(subject));

        if self.is_claimed {
            Destination::Leader(self.router.way_to_leader())
        } else {
            self.request.destination()
        }
    }

    async fn serve(&mut self, deadline: Instant) -> AttemptEnd<Q::Response> {
        if self.is_claimed
            && let Some(delegate) = &self.router.delegate
            && let Some(subject) = self.request.subject()
        {
            let executing = delegate.execute(
                self.router,
                self.request.context().requester,
                subject,
                deadline,
            );
            return executing.await.and_then(Q::value_of);
        }
        self.request.serve(deadline).await
    }

    fn send(
        &mut self,
        hop: Hop,
        deadline: Instant,
    ) -> impl Future<Output = AttemptEnd<Q::Response>> + Send {
        self.request.send(hop, deadline)
    }

    fn note_failure(&mut self) {
        self.request.note_failure();
    }

    fn prepare_retry(&mut self) {
        self.request.prepare_retry();
    }
}
