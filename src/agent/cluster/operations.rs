//! Operator requests that only the leader can serve.

use crate::cluster::requests::router_part;
use crate::cluster::requests::{AgentCall, AttemptEnd, CallContext, CallTarget, Router};
use crate::wire::{
    AgentRequest, AgentResponse, FederationResponse, FromResponse, Operation, RaftPeers, Refusal,
    Relay,
};
use futures_util::FutureExt;
use muster_acl::Resource;
use muster_api::operator::{PeerSelector, RaftConfiguration, RaftServer};
use muster_model::{NodeId, Requester, Suffrage, Verification};
use muster_raft::{ChangeError, Raft, TransferError};
use muster_runtime::{Runtime, sleep, timeout};
use std::future::ready;
use std::time::Duration;

/// How long a removal waits for the other voters to respond to the leader.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often a verification looks whether the log still moves.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

router_part! {
    /// Executes operators' requests.
    Operations
}

impl<R: Runtime> Operations<'_, R> {
    /// Executes `operation` on the leader. Every agent on the way has authorized it on arrival.
    pub async fn operate<T: FromResponse>(
        self,
        context: CallContext<'_>,
        operation: Operation,
    ) -> Result<T, Refusal> {
        let serve = || {
            let raft = self.router.raft().expect("the leader is a server");
            self.operate_here(raft, context.requester, &operation)
                .boxed()
        };
        let call = AgentCall {
            router: self.router,
            context,
            request: AgentRequest::Operate {
                operation: operation.clone(),
                relay: Relay::Client,
            },
            target: CallTarget::Leader(&serve),
        };
        call.run().await
    }

    /// Has the leader verify all its servers.
    pub async fn verify_servers(self, context: CallContext<'_>) -> Result<Verification, Refusal> {
        self.operate(context, Operation::Verify).await
    }

    async fn operate_here(
        self,
        raft: &Raft<R>,
        requester: &Requester,
        operation: &Operation,
    ) -> AttemptEnd<AgentResponse> {
        match operation {
            Operation::RemoveServer(peer) => match find(raft, peer) {
                Some(id) => remove(raft, id).await,
                None => AttemptEnd::refused(Refusal::Refused(peer.not_found())),
            },
            Operation::TransferLeader(target) => transfer(raft, target.as_deref()).await,
            Operation::Configuration => AttemptEnd::Done(Ok(AgentResponse::Configuration(
                self.raft_configuration_here(raft),
            ))),
            Operation::Locate(located) => {
                self.router.leader().coordinates.take(located.clone());
                AttemptEnd::Done(Ok(AgentResponse::Operated))
            }
            Operation::Replication => AttemptEnd::Done(Ok(AgentResponse::Federation(
                FederationResponse::Replication(self.router.federation().replication_status(raft)),
            ))),
            Operation::Identity(operation) => {
                let rights = self
                    .router
                    .access()
                    .rights_in(&raft.view().state, requester)
                    .ok();
                let author = rights.and_then(|it| Some(it.grant()?.accessor));
                Box::pin(
                    self.router
                        .ca_admin()
                        .manage_identity(raft, operation, author),
                )
                .await
            }
            Operation::Migration(_) => AttemptEnd::refused(Refusal::Refused(
                "no feature of this server executes the operation".to_owned(),
            )),
            Operation::Upgrade(operation) => {
                Box::pin(self.manage_upgrade_here(raft, *operation)).await
            }
            Operation::Verify => AttemptEnd::Done(
                Box::pin(verify(raft, self.router.config().rpc_hold_timeout)).await,
            ),
            Operation::StateUsage => match Box::pin(self.router.budget().state_usage(raft)).await {
                Ok(mut usage) => {
                    // Prefixes are names of keys.
                    let rights = self
                        .router
                        .access()
                        .rights_in(&raft.view().state, requester);
                    if !rights.is_ok_and(|rights| rights.reads_all(Resource::Key)) {
                        usage.prefixes.clear();
                    }
                    AttemptEnd::Done(Ok(AgentResponse::StateUsage(usage)))
                }
                Err(Refusal::NotLeader(_)) => AttemptEnd::NotTaken,
                Err(refusal) => AttemptEnd::refused(refusal),
            },
            Operation::BudgetSource => AttemptEnd::Done(Ok(AgentResponse::BudgetSource(
                self.router.budget().budget_source(),
            ))),
            Operation::Health => AttemptEnd::Done(Ok(AgentResponse::Health(
                self.router.leader().servers_health::<R>(),
            ))),
            Operation::State => match self.router.leader().autopilot_state::<R>() {
                Some(state) => AttemptEnd::Done(Ok(AgentResponse::State(state))),
                // Autopilot has not run yet.
                None => AttemptEnd::NotReady(Refusal::NoLeader),
            },
        }
    }

    /// The Raft configuration as this server knows it, sorted by ID.
    pub fn raft_configuration_here(self, raft: &Raft<R>) -> RaftConfiguration {
        let (configuration, leader, peers) = (
            raft.configuration(),
            self.router.known_leader(raft),
            raft.peers(),
        );
        let last_own = raft.stats().last_log_index;
        let servers = configuration
            .servers
            .iter()
            .map(|(id, configured)| RaftServer {
                id: id.to_string(),
                node: configured.server.name.to_string(),
                address: configured.server.addr.to_string(),
                leader: leader.is_some_and(|leader| leader.id == *id),
                protocol_version: "3".to_owned(),
                voter: configured.suffrage == Suffrage::Voter,
                last_index: if *id == raft.id() {
                    Some(last_own)
                } else {
                    peers.get(id).and_then(|peer| peer.matched)
                },
            });
        RaftConfiguration {
            servers: servers.collect(),
            index: configuration.index,
        }
    }

    /// The Raft configuration as this server knows it.
    pub fn peers_here(self) -> RaftPeers {
        let Some(raft) = self.router.raft() else {
            return RaftPeers::default();
        };
        let configuration = raft.configuration();
        let mut peers = RaftPeers {
            leader: self.router.known_leader(raft),
            index: configuration.index,
            ..RaftPeers::default()
        };
        for (id, configured) in configuration.servers {
            match configured.suffrage {
                Suffrage::Voter => peers.voters.push((id, configured.server)),
                Suffrage::NonVoter => peers.non_voters.push((id, configured.server)),
            }
        }
        peers
    }

    /// The Raft configuration from any server.
    pub async fn peers(self, context: CallContext<'_>) -> Result<RaftPeers, Refusal> {
        let serve = || {
            ready(AttemptEnd::Done(Ok(AgentResponse::Peers(
                self.peers_here(),
            ))))
            .boxed()
        };
        let call = AgentCall {
            router: self.router,
            context,
            request: AgentRequest::Peers,
            target: CallTarget::AnyServer(&serve),
        };
        call.run().await
    }
}

/// Resolves an operator's ID or address to a server.
fn find<R: Runtime>(raft: &Raft<R>, peer: &PeerSelector) -> Option<NodeId> {
    let configuration = raft.configuration();
    let mut servers = configuration.servers.iter();
    match peer {
        PeerSelector::Id(text) => NodeId::parse(text)
            .ok()
            .filter(|id| configuration.servers.contains_key(id)),
        PeerSelector::Address(text) => servers
            .find(|(_, known)| known.server.addr.to_string() == *text)
            .map(|(id, _)| *id),
    }
}

/// Removes a server unless that would lose the quorum. With one of three servers dead, no live one can be removed.
pub(super) async fn remove<R: Runtime>(raft: &Raft<R>, id: NodeId) -> AttemptEnd<AgentResponse> {
    let spared = async {
        // A new leader has not heard from every voter yet.
        while !raft.can_lose(id) {
            sleep::<R>(POLL_INTERVAL).await;
        }
    };
    if timeout::<R, _>(ANSWERS_WITHIN, spared).await.is_err() {
        let why = format!(
            "removing server {id} would stop all writes: too few of the other voters answer the leader. Bring the dead ones back or remove them first"
        );
        return AttemptEnd::refused(Refusal::Refused(why));
    }
    end_of_change(raft.remove_server(id).await.map(drop))
}

pub(super) async fn transfer<R: Runtime>(
    raft: &Raft<R>,
    target: Option<&str>,
) -> AttemptEnd<AgentResponse> {
    let target = match target.map(NodeId::parse) {
        None => None,
        Some(Ok(id)) => Some(id),
        Some(Err(e)) => return AttemptEnd::refused(Refusal::Refused(e.to_string())),
    };
    match raft.transfer_leadership(target).await {
        Ok(_) => AttemptEnd::Done(Ok(AgentResponse::Operated)),
        Err(TransferError::NotLeader { .. }) => AttemptEnd::NotTaken,
        Err(e @ TransferError::NoCandidate) => AttemptEnd::refused(Refusal::Refused(e.to_string())),
        // This server has stepped down, and the target may win the election.
        Err(e @ (TransferError::TimedOut { .. } | TransferError::Stopped(_))) => {
            AttemptEnd::refused(Refusal::Unknown(e.to_string()))
        }
    }
}

fn end_of_change(changed: Result<(), ChangeError>) -> AttemptEnd<AgentResponse> {
    match changed {
        Ok(()) => AttemptEnd::Done(Ok(AgentResponse::Operated)),
        Err(
            ChangeError::NotLeader { .. } | ChangeError::Unsettled | ChangeError::InProgress { .. },
        ) => AttemptEnd::NotTaken,
        Err(ChangeError::Unknown) => {
            AttemptEnd::refused(Refusal::Unknown(ChangeError::Unknown.to_string()))
        }
        Err(
            e @ (ChangeError::NoSuchServer { .. }
            | ChangeError::Refused(_)
            | ChangeError::Stopped(_)),
        ) => AttemptEnd::refused(Refusal::Refused(e.to_string())),
    }
}

/// Verifies all servers, unless the log stands still for `hold`. A comparison of their states needs an entry then, and
/// each one in the queue would wait for its own in turn.
async fn verify<R: Runtime>(raft: &Raft<R>, hold: Duration) -> Result<AgentResponse, Refusal> {
    let stalled = async {
        loop {
            sleep::<R>(STALL_CHECK_INTERVAL).await;

            let applying = raft.applied(raft.stats().last_log_index);
            // A deposed leader's comparison goes on without the entry.
            if raft.commit_timeout(hold, applying).await.is_err() && raft.leadership().is_us() {
                return;
            }
        }
    };

    tokio::select! {
        biased;
        verification = raft.verify_cluster() => Ok(AgentResponse::Verified(verification)),
        () = stalled => {
            let why = "cannot verify the servers while no write is committed: run 'muster doctor' to look for hung disks";
            Err(Refusal::Full(why.to_owned()))
        }
    }
}
