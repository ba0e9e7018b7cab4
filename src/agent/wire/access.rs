//! The authorization of RPCs between agents. The matches are exhaustive, so a new RPC must be listed here.

use crate::wire::{AgentRequest, Operation};
use muster_acl::{Permission, Resource};
use muster_api::identity::IdentityOperation;
use muster_api::migration::MigrationOperation;
use muster_api::upgrade::UpgradeOperation;
use muster_state::Command;

/// Who may send an RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallAccess<'a> {
    /// Anyone: HTTP serves the same without a token.
    Open,
    /// Only servers.
    Servers,
    /// Tokens with this permission on this name.
    Needs(Permission, &'a str),
    /// It depends on the query, command or view, and is checked where that is executed.
    ByContent,
}

impl AgentRequest {
    /// Who may send this request.
    pub fn access(&self) -> CallAccess<'_> {
        match self {
            AgentRequest::Peers | AgentRequest::WanCoordinates => CallAccess::Open,
            AgentRequest::Claim { .. }
            | AgentRequest::ClaimStands { .. }
            | AgentRequest::ReadIndex(_) => CallAccess::Servers,
            // Also without ACLs.
            AgentRequest::Write {
                command: Command::Identity(_) | Command::Migration(_),
                ..
            } => CallAccess::Servers,
            AgentRequest::SaveSnapshot { .. } | AgentRequest::SnapshotPart { .. } => {
                CallAccess::Needs(Resource::Acl.write(), "")
            }
            AgentRequest::Federation(request) => request.access(),
            AgentRequest::Operate { operation, .. } => match operation {
                Operation::Migration(MigrationOperation::Status) => {
                    CallAccess::Needs(Resource::Operator.read(), "")
                }
                Operation::Migration(_) => CallAccess::Needs(Resource::Acl.write(), ""),
                Operation::Upgrade(UpgradeOperation::Status) => {
                    CallAccess::Needs(Resource::Operator.read(), "")
                }
                Operation::Upgrade(UpgradeOperation::Finalize) => {
                    CallAccess::Needs(Resource::Operator.write(), "")
                }
                Operation::Upgrade(UpgradeOperation::Require(_)) => {
                    CallAccess::Needs(Resource::Acl.write(), "")
                }
                Operation::Replication => CallAccess::Open,
                Operation::Health
                | Operation::State
                | Operation::Configuration
                | Operation::StateUsage
                | Operation::BudgetSource => CallAccess::Needs(Resource::Operator.read(), ""),
                Operation::RemoveServer(_) | Operation::TransferLeader(_) | Operation::Verify => {
                    CallAccess::Needs(Resource::Operator.write(), "")
                }
                Operation::Identity(
                    IdentityOperation::ListJoinTokens | IdentityOperation::ListNodes,
                ) => CallAccess::Needs(Resource::Acl.read(), ""),
                Operation::Identity(
                    IdentityOperation::StartRotation
                    | IdentityOperation::FinishRotation
                    | IdentityOperation::PruneNode(_),
                ) => CallAccess::Needs(Resource::Operator.write(), ""),
                Operation::Identity(
                    IdentityOperation::CreateJoinToken(..)
                    | IdentityOperation::RevokeJoinToken(_)
                    | IdentityOperation::CreateClientToken { .. }
                    | IdentityOperation::RevokeNode { .. }
                    | IdentityOperation::RevokeCompromised { .. },
                ) => CallAccess::Needs(Resource::Acl.write(), ""),
                Operation::Locate(located) => {
                    CallAccess::Needs(Resource::Node.write(), located.node.as_str())
                }
            },
            // Only callers that may read the rows were given the ID.
            AgentRequest::OfferedRows(_) | AgentRequest::ListPage(_) => CallAccess::Open,
            AgentRequest::Read { .. }
            | AgentRequest::ReadOrOffer { .. }
            | AgentRequest::Write { .. }
            | AgentRequest::Renew { .. }
            | AgentRequest::ReadOrConfirm { .. }
            | AgentRequest::Subscribe(_)
            | AgentRequest::SubscribeSharing(_)
            | AgentRequest::ChangeSubscription(_) => CallAccess::ByContent,
        }
    }
}
