//! Which requests a migration takes over from the cluster.

use super::Migrations;
use super::admin::MigrationAdmin;
use super::forward::Forwarding;
use crate::rules::{reads, writes};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_agent::cluster::requests::{AttemptEnd, Delegate, RequestSubject, Router};
use muster_agent::wire::{AgentResponse, Operation, Refusal};
use muster_model::{Instant, Requester};
use muster_raft::Consistency;
use muster_runtime::Runtime;
use muster_state::State;

impl<R: Runtime> Delegate<R> for Migrations<R> {
    fn claims(&self, state: &State, subject: RequestSubject<'_>) -> bool {
        match subject {
            RequestSubject::Read(query, _) => {
                state.is_following() && reads::request(query).is_some()
            }
            RequestSubject::Write(command) => writes::is_forwarded(command, state),
            RequestSubject::Renewal(_) => state.is_following(),
            RequestSubject::Operation(operation) => matches!(operation, Operation::Migration(_)),
        }
    }

    fn execute<'a>(
        &'a self,
        router: &'a Router<R>,
        requester: &'a Requester,
        subject: RequestSubject<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, AttemptEnd<AgentResponse>> {
        if let RequestSubject::Operation(Operation::Migration(operation)) = subject {
            let raft = router.raft().expect("the leader is a server");
            return MigrationAdmin {
                router,
                migrations: self,
            }
            .manage_migration(raft, operation);
        }

        let forwarded = self.forward(router, requester, subject, deadline);
        forwarded
            .map(|done| done.map_or(AttemptEnd::NotTaken, AttemptEnd::Done))
            .boxed()
    }
}

impl<R: Runtime> Migrations<R> {
    /// `None` if the request had no effect and is to be retried.
    async fn forward(
        &self,
        router: &Router<R>,
        requester: &Requester,
        subject: RequestSubject<'_>,
        deadline: Instant,
    ) -> Option<Result<AgentResponse, Refusal>> {
        // A leader that is cut off finds that out within the request's own deadline.
        if !matches!(subject, RequestSubject::Write(_)) {
            let confirming = router
                .raft()?
                .read_view_within(router.quorum_timeout(deadline), Consistency::Default);
            confirming.await.ok()?.ok()?;
        }

        let forwarding = Forwarding::new(router, self.current.load_full()?, requester, deadline);
        match subject {
            RequestSubject::Read(query, options) => {
                Box::pin(forwarding.forward_read(query, options)).await
            }
            RequestSubject::Write(command) => Box::pin(forwarding.forward_write(command)).await,
            RequestSubject::Renewal(timer) => Box::pin(forwarding.forward_renewal(timer)).await,
            RequestSubject::Operation(_) => {
                unreachable!("only a migration's own operations are claimed")
            }
        }
    }
}
