//! Gossip members, as the HTTP API shows them.

use crate::handle::{Agent, ShutdownMode};
use muster_agent::http::LeaveTrace;
use muster_agent::wire::PoolKind;
use muster_api::agent::{MemberShape, MemberStatusCode};
use muster_api::identity::IdentityOperation;
use muster_config::IdentityMode;
use muster_gossip::{self as gossip, Prune};
use muster_leader::reconcile::SERF_PROTOCOL;
use muster_model::{Datacenter, FormatLevel, NodeName};
use muster_runtime::Runtime;

/// Serf's delegate protocol versions. Clients read them; our gossip has no such layer, so they are constants.
const DELEGATE: (u8, u8, u8) = (2, 5, 4);

impl<R: Runtime> Agent<R> {
    pub(super) fn members_of(&self, pool: PoolKind) -> Option<Vec<MemberShape>> {
        let members = match pool {
            PoolKind::Lan => self.lan().members(),
            PoolKind::Wan => self.wan()?.members(),
        };
        Some(members.iter().filter_map(shown).collect())
    }

    /// Begins a graceful leave, and returns once the pool knows. The agent stops later, so that the response still gets
    /// out.
    pub(super) async fn begin_leave(&self) {
        let agent = self.clone();
        // Not one of the agent's own tasks, because it aborts those.
        drop(R::spawn(async move {
            agent.shutdown(ShutdownMode::Leave).await
        }));
        self.left().await;
    }

    /// What the leader must do when `node` is pruned. Gossip cannot carry that, because it has no ACLs.
    pub(super) fn revocation_for_prune(&self, node: &str) -> Option<IdentityOperation> {
        let is_secure = self.config().identity.mode == IdentityMode::Secure
            || self.router().directory().is_secure();
        let node = NodeName::parse(node).ok().filter(|_| is_secure)?;

        let members = self.lan().members();
        let member = members.iter().find(|member| *member.name() == node);
        let is_server = member.map(|member| member.profile.is_server());

        match is_server {
            Some(false) => None,
            _ if self.router().format_in_force() >= FormatLevel::RENEWALS => {
                Some(IdentityOperation::PruneNode(node))
            }
            Some(true) => Some(IdentityOperation::RevokeNode { node, force: false }),
            None => None,
        }
    }

    pub(super) async fn declare_left(
        &self,
        node: &str,
        pool: PoolKind,
        trace: LeaveTrace,
    ) -> Result<(), String> {
        let prune = match trace {
            LeaveTrace::Kept => Prune::Keep,
            LeaveTrace::Pruned => Prune::Forget,
        };
        if pool == PoolKind::Wan
            && let Some(datacenter) = node.strip_prefix("*.")
        {
            let datacenter = Datacenter::parse(datacenter).map_err(|e| e.to_string())?;
            let left = self.force_leave_datacenter(&datacenter, prune).await;
            return left.map_err(|e| format!("agent: {e}"));
        }

        let name = NodeName::parse(node).map_err(|e| e.to_string())?;
        if pool == PoolKind::Wan {
            return self
                .force_leave_wan(&name, prune)
                .await
                .map_err(|e| format!("agent: {e}"));
        }
        let in_lan = self.lan().force_leave(&name, prune).await;
        // A server of this datacenter is in both pools, and a name missing from the LAN pool may be a WAN name.
        let long_name = NodeName::parse(&format!("{name}.{}", self.config().datacenter))
            .ok()
            .filter(|_| in_lan.is_ok());
        let done = self
            .force_leave_wan(&long_name.unwrap_or(name), prune)
            .await
            .or(in_lan);
        done.map_err(|e| format!("agent: {e}"))
    }
}

/// `None` for a member of which only the name is known.
pub(super) fn shown(member: &gossip::Member) -> Option<MemberShape> {
    let status = match member.status {
        gossip::MemberStatus::None => return None,
        gossip::MemberStatus::Alive => MemberStatusCode::Alive,
        gossip::MemberStatus::Leaving => MemberStatusCode::Leaving,
        gossip::MemberStatus::Left => MemberStatusCode::Left,
        gossip::MemberStatus::Failed => MemberStatusCode::Failed,
    };
    Some(MemberShape {
        name: member.name().to_string(),
        addr: member.addr().ip().to_string(),
        port: member.addr().port(),
        tags: member.tags().as_map().clone(),
        status,
        protocol_min: SERF_PROTOCOL.0,
        protocol_max: SERF_PROTOCOL.1,
        protocol_cur: SERF_PROTOCOL.2,
        delegate_min: DELEGATE.0,
        delegate_max: DELEGATE.1,
        delegate_cur: DELEGATE.2,
    })
}
