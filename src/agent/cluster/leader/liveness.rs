//! The driver of [`Liveness`].

use super::LeaderDuties;
use super::duties::ProposalProgress;
use crate::wire::liveness;
use futures_util::future::join_all;
use muster_leader::liveness::{
    ClusterFacts, Liveness, LivenessInput, LivenessOutput, ReconcileScope, WitnessAnswers,
};
use muster_leader::reconcile::{DeathDoubt, LeaderNode};
use muster_model::simulation::if_planted;
use muster_model::{IncidentKind, Machine, NodeId, NodeName};
use muster_runtime::Runtime;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

const WITNESS_TIMEOUT: Duration = Duration::from_secs(1);
/// The members that the incident about blocked gossip names.
const MAX_NAMED: usize = 5;

impl<R: Runtime> LeaderDuties<R> {
    /// The machine for a term that begins now.
    pub(super) fn new_liveness(&self) -> Liveness {
        let own = LeaderNode {
            id: self.node_id,
            name: self.config.node_name.clone(),
            datacenter: self.config.datacenter.clone(),
        };

        let mut death_doubt = DeathDoubt::Kept;
        if_planted!("hasty-deaths" => death_doubt = DeathDoubt::Dropped);
        if_planted!("no-deaths" => death_doubt = DeathDoubt::Endless);
        Liveness::new(own, R::now(), death_doubt)
    }

    pub(super) fn cluster_facts(&self) -> ClusterFacts {
        let configuration = self.raft.configuration();

        ClusterFacts {
            members: self.lan.member_list(),
            state: self.raft.view().state.clone(),
            servers: configuration.servers.keys().copied().collect(),
            voters: configuration.voter_sets,
            heard: std::mem::take(&mut *self.state.heard()),
            is_address_lost: self.state.is_address_lost.load(Ordering::Relaxed),
        }
    }

    /// Feeds `input` to the machine, and carries out its outputs until it waits for nothing.
    pub(super) async fn drive_liveness(&self, machine: &mut Liveness, input: LivenessInput) {
        let mut began = R::now();
        machine.handle(began, input);

        let mut result = None;
        loop {
            match machine.poll_output() {
                Some(LivenessOutput::Observe) => {
                    result = Some(LivenessInput::Observed(self.cluster_facts()))
                }
                Some(LivenessOutput::AskWitnesses { witnesses, nodes }) => {
                    let answers = self.ask_witnesses(&witnesses, &nodes).await;
                    result = Some(LivenessInput::Answered(answers, self.cluster_facts()));
                }
                Some(LivenessOutput::ProbeLog) => {
                    let is_committed = self.raft.is_committing().await;
                    result = Some(LivenessInput::Probed(is_committed, self.cluster_facts()));
                }
                Some(LivenessOutput::Propose(scope, commands)) => {
                    let is_complete = self.propose_all(commands).await == ProposalProgress::All;
                    result = Some(LivenessInput::Proposed { is_complete });

                    match scope {
                        ReconcileScope::Everything => self.state.meters.reconcile.since::<R>(began),
                        ReconcileScope::Events => {
                            self.state.meters.reconcile_members.since::<R>(began)
                        }
                    }
                }
                Some(LivenessOutput::ReportBlocked(members)) => {
                    self.report_blocked_gossip(&members)
                }
                Some(LivenessOutput::HandOver(successor)) => self.hand_over(successor).await,
                None => {
                    let Some(input) = result.take() else { return };
                    began = R::now();
                    machine.handle(began, input);
                }
            }
        }
    }

    async fn ask_witnesses(
        &self,
        witnesses: &BTreeSet<NodeId>,
        nodes: &BTreeSet<NodeId>,
    ) -> WitnessAnswers {
        let request = liveness::encode(nodes);
        let servers = self.raft.configuration().servers;

        let asked = servers.iter().filter(|(id, _)| witnesses.contains(id));
        let calls = asked.map(|(id, configured)| {
            let call = self.rpc_pool.call(
                configured.server.addr,
                liveness::FAILED_MEMBERS,
                request.clone(),
                WITNESS_TIMEOUT,
            );
            async move {
                let failed: BTreeSet<NodeId> = liveness::decode(&call.await.ok()?).ok()?;
                Some((*id, failed))
            }
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn hand_over(&self, successor: NodeId) {
        const REASON: &str = "its gossip reaches no quorum of servers, while theirs does: check the firewall of its gossip port";
        if_planted!("leader-without-gossip" => return);

        match self.raft.transfer_leadership(Some(successor)).await {
            Ok(to) => tracing::warn!(%to, "transferred leadership because {REASON}"),
            Err(error) => tracing::warn!(%error, "cannot transfer leadership, although {REASON}"),
        }
    }

    /// Opens the incident about a blocked gossip port, or closes it if there are no such `members`.
    pub(super) fn report_blocked_gossip(&self, members: &[(NodeName, SocketAddr)]) {
        let incidents = self.rpc_pool.guard().incidents();
        if members.is_empty() {
            incidents.close(IncidentKind::GossipBlocked);
            return;
        }

        let named = members
            .iter()
            .take(MAX_NAMED)
            .map(|(name, addr)| format!("{name} at {addr}"));
        let mut detail = Vec::from_iter(named).join(", ");
        if members.len() > MAX_NAMED {
            detail += &format!(", and {} more", members.len() - MAX_NAMED);
        }
        incidents.open(IncidentKind::GossipBlocked, detail);
    }
}
