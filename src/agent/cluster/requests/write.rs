//! A write on its way to the leader.

use super::leader_write::LeaderWrite;
use super::write_queue::WritePermit;
use super::{AttemptEnd, CallContext, ClientRequest, RequestSubject, RoutedRequest, Router};
use crate::support::meters::AgentCount;
use crate::support::request_clock::SupervisedWait;
use crate::wire::policy::{self, RequestPolicy};
use crate::wire::{AgentRequest, AgentResponse, FromResponse, Refusal, Relay};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_model::simulation::{TRAP_PAUSE, reached, springs_trap};
use muster_model::{Index, Instant};
use muster_route::admission::WriteSource;
use muster_route::{Destination, Hop, RouteRules};
use muster_runtime::{Runtime, sleep};
use muster_state::{Command, Reply};
use std::time::Duration;

/// The rejection of a shed write waits this long. A client that ignores `Retry-After` would otherwise send the next one
/// at once, and reading those bodies takes the CPU time of the writes that are admitted.
const SHED_DELAY: Duration = Duration::from_millis(250);

/// A write's log index, and the state machine's reply.
pub(super) type Written = (Index, Reply);

pub(super) struct RoutedWrite<'a, R: Runtime> {
    router: &'a Router<R>,
    context: CallContext<'a>,
    source: WriteSource,
    command: Command,
    /// The write's turn among those that this agent forwards. It is kept only until the next attempt.
    permit: Option<WritePermit>,
    /// Suspends the deadline of the client's request, until an attempt fails.
    supervision: Option<SupervisedWait<'a>>,
}

impl<'a, R: Runtime> RoutedWrite<'a, R> {
    pub fn new(
        router: &'a Router<R>,
        context: CallContext<'a>,
        source: WriteSource,
        command: Command,
    ) -> Self {
        RoutedWrite {
            router,
            context,
            source,
            command,
            permit: None,
            supervision: None,
        }
    }

    pub fn supervised_by(self, wait: SupervisedWait<'a>) -> Self {
        RoutedWrite {
            supervision: Some(wait),
            ..self
        }
    }

    /// Whether the leader may ask another system about the command. No permit must wait for that.
    fn may_call_out(&self) -> bool {
        matches!(self.command, Command::Acl(_))
            || self
                .router
                .is_delegated_now(RequestSubject::Write(&self.command))
    }

    async fn await_permit(&mut self) -> AttemptEnd<Written> {
        match self
            .router
            .forwarding_queue
            .admit(self.source, &self.command)
            .await
        {
            Ok(permit) => {
                self.permit = Some(permit);
                // The leader may have changed meanwhile.
                AttemptEnd::Outdated
            }
            Err(refusal) => {
                // Its memory is not held during the delay.
                self.command = Command::Nothing;
                shed(self.router, refusal).await
            }
        }
    }

    async fn forward(&self, hop: Hop, deadline: Instant) -> AttemptEnd<Written> {
        let router = self.router;
        let requester = self.context.requester;
        let request = AgentRequest::Write {
            command: self.command.clone(),
            relay: hop.relay,
        };
        let timeout = router.rpc_timeout(hop.relay, deadline);

        let end = match hop.relay {
            Relay::Client => {
                router
                    .ask_within(requester, hop.addr, &request, timeout)
                    .await
            }
            Relay::Server => {
                router
                    .ask_leader(requester, hop.addr, &request, timeout)
                    .await
            }
        };
        end.and_then(Written::from_response)
    }
}

impl<R: Runtime> RoutedRequest for RoutedWrite<'_, R> {
    type Response = Written;

    fn rules(&self) -> RouteRules {
        self.context
            .rules(&self.policy(), self.router.config.rpc_hold_timeout)
    }

    fn destination(&mut self) -> Destination {
        Destination::Leader(self.router.way_to_leader())
    }

    async fn serve(&mut self, deadline: Instant) -> AttemptEnd<Written> {
        self.permit = None;

        let write = LeaderWrite {
            router: self.router,
            raft: self.router.raft().expect("the leader is a server"),
            requester: self.context.requester,
            source: self.source,
            deadline,
        };
        let end = Box::pin(write.execute(&self.command)).await;
        before_reply::<R>(end).await
    }

    async fn send(&mut self, hop: Hop, deadline: Instant) -> AttemptEnd<Written> {
        let needs_permit = !self.may_call_out();
        if needs_permit && self.permit.is_none() {
            return self.await_permit().await;
        }
        let permit = self.permit.take().filter(|_| needs_permit);

        // The time beyond the deadline was granted only while the writes before this one made progress.
        if permit.as_ref().is_some_and(WritePermit::follows_stall) && R::now() >= deadline {
            return AttemptEnd::NotTaken;
        }

        let end = Box::pin(self.forward(hop, deadline)).await;
        if let Some(permit) = permit {
            note_forwarded(&permit, &end);
        }
        before_reply::<R>(end).await
    }

    fn note_failure(&mut self) {
        if let Some(wait) = self.supervision.take() {
            wait.end(None);
        }
    }

    fn prepare_retry(&mut self) {
        reached("retried-write", true);
        self.permit = None;
    }
}

impl<R: Runtime> ClientRequest for RoutedWrite<'_, R> {
    fn context(&self) -> CallContext<'_> {
        self.context
    }

    fn policy(&self) -> RequestPolicy {
        policy::of_write(&self.command)
    }

    fn precondition(&self) -> Option<BoxFuture<'_, Result<(), Refusal>>> {
        let router = self.router;
        let raft = router.raft()?;

        let changes_acls = matches!(self.command, Command::Acl(_)) && router.access().is_enabled();
        let needs_acls = changes_acls
            || router
                .cluster_acl()
                .awaits_first_token(raft, self.context.requester);
        needs_acls.then(|| async move { router.cluster_acl().acls_ready(raft).await }.boxed())
    }

    fn subject(&self) -> Option<RequestSubject<'_>> {
        Some(RequestSubject::Write(&self.command))
    }

    fn value_of(response: AgentResponse) -> Result<Written, Refusal> {
        Written::from_response(response)
    }

    fn send_to_datacenter<'a>(self, datacenter: &'a str) -> BoxFuture<'a, Result<Written, Refusal>>
    where
        Self: 'a,
    {
        let request = AgentRequest::Write {
            command: self.command,
            relay: Relay::Client,
        };
        self.router
            .federation()
            .ask_datacenter(datacenter, self.context, request)
    }
}

/// Rejects a write for which a queue has no room.
pub(super) async fn shed<R: Runtime>(router: &Router<R>, refusal: Refusal) -> AttemptEnd<Written> {
    router.meters.count(AgentCount::WriteOverloaded);
    Box::pin(sleep::<R>(SHED_DELAY)).await;
    AttemptEnd::refused(refusal)
}

/// The simulator aims faults at the moment between a write's commit and its response.
async fn before_reply<R: Runtime>(end: AttemptEnd<Written>) -> AttemptEnd<Written> {
    if matches!(end, AttemptEnd::Done(Ok(_))) && springs_trap("before-reply") {
        Box::pin(sleep::<R>(TRAP_PAUSE)).await;
    }
    end
}

fn note_forwarded(permit: &WritePermit, end: &AttemptEnd<Written>) {
    if let AttemptEnd::Done(Ok(_)) = end {
        permit.note_commit();
    }
    permit.note_stall(matches!(
        end,
        AttemptEnd::NotTaken
            | AttemptEnd::Lost(_)
            | AttemptEnd::Done(Err(Refusal::Unknown(_) | Refusal::NoLeader))
    ));
}
