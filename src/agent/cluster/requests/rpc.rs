//! One attempt at another server: the RPC, its timeout, and what its outcome says about that server.

use super::{AttemptEnd, Router, detour};
use crate::support::meters::AgentCount;
use crate::wire::policy::RequestPolicy;
use crate::wire::{self, AgentRequest, AgentResponse, Refusal, Relay};
use bytes::Bytes;
use muster_model::simulation::reached;
use muster_model::{Instant, Requester};
use muster_route::Repeat;
use muster_rpc::{CallError, CallTimeout, Cause, RpcPool};
use muster_runtime::{Runtime, sleep};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a deposed leader may take to answer a request that it has already received.
const OLD_LEADER_GRACE: Duration = Duration::from_millis(100);
/// The same for a write, which cannot be retried. Its response waits for the election and the new leader's first
/// commit: several fsyncs in a row. After this it is awaited as long as the old leader is responsive.
const OLD_LEADER_WRITE_GRACE: Duration = Duration::from_millis(500);
/// Added to a peer's own timeout for the response to arrive. A server that holds a request may ask the leader once more
/// at the end.
const SLACK: Duration = Duration::from_secs(1);

impl<R: Runtime> Router<R> {
    /// [`Router::ask_as`] without a token.
    pub(crate) async fn ask(
        &self,
        to: SocketAddr,
        request: &AgentRequest,
    ) -> AttemptEnd<AgentResponse> {
        self.ask_as(&Requester::Anonymous, to, request).await
    }

    /// Sends `request` to `to` with the timeout of its policy, and classifies the outcome.
    pub(crate) async fn ask_as(
        &self,
        requester: &Requester,
        to: SocketAddr,
        request: &AgentRequest,
    ) -> AttemptEnd<AgentResponse> {
        self.ask_within(requester, to, request, self.timeout_of(request))
            .await
    }

    pub(super) fn timeout_of(&self, request: &AgentRequest) -> Duration {
        request
            .policy()
            .deadline
            .local(self.config.rpc_hold_timeout)
    }

    /// `Router::ask_as` for a held request, whose `timeout` depends on what is left of its hold and its wait.
    pub async fn ask_within(
        &self,
        requester: &Requester,
        to: SocketAddr,
        request: &AgentRequest,
        timeout: Duration,
    ) -> AttemptEnd<AgentResponse> {
        match self.call_for(to, requester, request) {
            Ok(_) if self.lacks_format_of(to, request) => AttemptEnd::NotTaken,
            Ok(call) => self.ask_encoded(to, call, &request.policy(), timeout).await,
            Err(refusal) => AttemptEnd::refused(refusal),
        }
    }

    pub(crate) async fn ask_encoded(
        &self,
        to: SocketAddr,
        (method, body): (muster_rpc::Method, Bytes),
        policy: &RequestPolicy,
        timeout: Duration,
    ) -> AttemptEnd<AgentResponse> {
        self.meters.count(AgentCount::CallSent);
        let limit = match policy.repeat {
            Repeat::Hedged | Repeat::InTurn => CallTimeout::WhileResponsive(timeout),
            Repeat::WhenLost | Repeat::ByOrigin | Repeat::OnlyIfNotSent => {
                CallTimeout::WhileAlive(timeout)
            }
        };

        let on_cancel = detour::SearchOnCancel::arm(self, to);
        let outcome = self.rpc_pool.call_with(to, method, body, limit).await;
        on_cancel.disarm();

        if outcome.is_err() {
            self.meters.count(AgentCount::CallFailed);
        }
        match outcome {
            Ok(body) => match decode::<R>(body).await {
                Ok(AgentResponse::Refused(Refusal::NotLeader(None))) => {
                    // It is shutting down or has no leader. Another server may do better.
                    self.turn_to_connected(to);
                    AttemptEnd::NotTaken
                }
                Ok(AgentResponse::Refused(Refusal::NotLeader(_))) => AttemptEnd::NotTaken,
                Ok(AgentResponse::Refused(refusal @ (Refusal::NoLeader | Refusal::Unknown(_)))) => {
                    // Trouble in another datacenter is no reason to leave a server. The next one would
                    // have to find out again which datacenters are down.
                    if method != wire::AGENT_FOR_DATACENTER {
                        self.distrust(to);
                    }
                    AttemptEnd::refused(refusal)
                }
                Ok(AgentResponse::Refused(refusal)) => AttemptEnd::refused(refusal),
                Ok(response) if !policy.accepts(&response) => {
                    AttemptEnd::refused(response.unexpected())
                }
                Ok(response) => AttemptEnd::Done(Ok(response)),
                Err(e) => {
                    AttemptEnd::refused(Refusal::Unknown(format!("rpc error making call: {e}")))
                }
            },
            Err(CallError::NotSent(Cause::Busy)) => AttemptEnd::refused(busy(&self.rpc_pool, to)),
            Err(CallError::NotSent(Cause::TooLong { length, limit })) => {
                AttemptEnd::refused(too_large_to_forward(length, limit))
            }
            Err(CallError::NotSent(why)) => {
                tracing::debug!(%to, %why, "request not sent");
                match &why {
                    Cause::Hello(why) | Cause::Tls(why) => self.refusing.note(R::now(), to, why),
                    Cause::QueueFull => {
                        self.refusing
                            .note(R::now(), to, &queue_full(&self.rpc_pool))
                    }
                    _ => {}
                }
                self.distrust(to);
                AttemptEnd::NotTaken
            }
            Err(CallError::Unknown(why)) => {
                self.distrust(to);
                lost(why)
            }
            Err(error) if error.is_after_effect() && policy.repeat.is_forwarded_once() => {
                AttemptEnd::refused(Refusal::Refused(error.to_string()).after_effect())
            }
            Err(CallError::Refused(text)) => {
                AttemptEnd::refused(Refusal::Refused(format!("rpc error making call: {text}")))
            }
        }
    }

    /// Sends to the leader, and gives up when the leader changes. A frozen or partitioned one would otherwise be
    /// awaited until the connection times out.
    pub(crate) async fn ask_leader(
        &self,
        requester: &Requester,
        to: SocketAddr,
        request: &AgentRequest,
        timeout: Duration,
    ) -> AttemptEnd<AgentResponse> {
        let is_once = request.policy().repeat.is_forwarded_once();
        let replaced = async {
            self.leader_changed().await;
            // After a leadership transfer the old leader still answers the requests it has accepted.
            sleep::<R>(if is_once {
                OLD_LEADER_WRITE_GRACE
            } else {
                OLD_LEADER_GRACE
            })
            .await;
            while is_once && !self.rpc_pool.is_unresponsive(to) {
                sleep::<R>(OLD_LEADER_GRACE).await;
            }
        };
        tokio::select! {
            biased;
            end = self.ask_within(requester, to, request, timeout) => end,
            () = replaced => lost("the leader was replaced before it answered"),
        }
    }

    /// Cancels `attempt` when the agent switches from `server` to one with a leader.
    pub(crate) async fn unless_abandoned<T>(
        &self,
        server: SocketAddr,
        attempt: impl Future<Output = AttemptEnd<T>>,
    ) -> AttemptEnd<T> {
        let mut abandoned = self.detours.abandoned.subscribe();
        // The set outlasts a connection, and the server may have returned since.
        let is_abandoned =
            |all: &BTreeSet<SocketAddr>| all.contains(&server) && self.rpc_pool.is_cut_off(server);

        tokio::select! {
            biased;
            end = attempt => end,
            Ok(_) = abandoned.wait_for(is_abandoned) => {
                reached("abandoned-server", true);

                // The current server also changes with the gossip member list.
                self.distrust(server);
                lost("the server has no leader")
            }
        }
    }

    /// The RPC timeout for a peer that holds the request itself (a client agent's server) or answers at once (the
    /// leader).
    pub(super) fn rpc_timeout(&self, relay: Relay, deadline: Instant) -> Duration {
        match relay {
            Relay::Client => self.config.rpc_hold_timeout + SLACK * 2,
            Relay::Server => deadline.since(R::now()) + SLACK,
        }
    }

    /// After a failed RPC to `addr`, makes a client agent switch to another server.
    pub(crate) fn distrust(&self, addr: SocketAddr) {
        self.directory().distrust(addr);
        self.detours.search_due.notify_one();
    }

    /// Switches away from `addr`, which responds, only to a server that is already connected. The others are dialed in
    /// the background: a request that waited for unreachable servers would time out before an election ends.
    pub(super) fn turn_to_connected(&self, addr: SocketAddr) {
        let was_in_use = self.raft().is_none()
            && self
                .directory()
                .to_ask()
                .is_some_and(|server| server.addr == addr);
        self.distrust(addr);
        for _ in self.directory().all().iter().filter(|_| was_in_use) {
            let Some(next) = self
                .directory()
                .to_ask()
                .filter(|next| !self.rpc_pool.is_connected(next.addr))
            else {
                break;
            };
            self.rpc_pool.connect(next.addr);
            self.directory().distrust(next.addr);
        }
    }
}

/// The end of an attempt whose request was sent, and got no response.
pub(super) fn lost<T>(why: impl Display) -> AttemptEnd<T> {
    AttemptEnd::Lost(Refusal::Unknown(format!("rpc error making call: {why}")))
}

async fn decode<R: Runtime>(body: Bytes) -> Result<AgentResponse, String> {
    let is_large = body.len() > wire::LARGE_RESPONSE_BYTES;
    let decode = move || wire::decode_response(&body).map_err(|error| error.to_string());
    if !is_large {
        return decode();
    }

    let decoded = Box::pin(R::spawn_blocking(decode)).await;
    decoded.map_err(|error| error.to_string())?
}

/// The error for a blocking query beyond the limit of the server at `to`.
pub(crate) fn busy<R: Runtime>(pool: &RpcPool<R>, to: SocketAddr) -> Refusal {
    Refusal::Full(format!(
        "busy: server {to} holds {} blocking queries of one agent, its limit",
        pool.limits().waiting
    ))
}

pub(crate) fn too_large_to_forward(length: usize, limit: usize) -> Refusal {
    Refusal::TooLarge(format!(
        "the request takes {length} bytes, and this agent can forward at most {limit}: split it, or send it to the \
         leader of its datacenter"
    ))
}

fn queue_full<R: Runtime>(pool: &RpcPool<R>) -> String {
    format!(
        "busy: the limit of {} calls or {} MiB that wait for one server is reached",
        pool.limits().calls,
        pool.limits().queue_bytes >> 20
    )
}
