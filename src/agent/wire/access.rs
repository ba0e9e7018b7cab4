//! Who may make which call between agents. The matches name every call, so a new one must be entered here.

use crate::acl::{Permission, Resource};
use crate::agent::wire::{AgentRequest, Operation};

/// Who may make a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallAccess<'a> {
    /// Everybody: HTTP tells the same without a token.
    Open,
    /// Servers.
    Servers,
    /// Tokens with this permission on this name.
    Needs(Permission, &'a str),
    /// It depends on the query, command or view, and is decided where that is carried out.
    ByContent,
}

impl AgentRequest {
    pub(crate) fn access(&self) -> CallAccess<'_> {
        match self {
            AgentRequest::Peers | AgentRequest::WanCoordinates => CallAccess::Open,
            AgentRequest::Claim { .. } | AgentRequest::ClaimStands { .. } => CallAccess::Servers,
            AgentRequest::SaveSnapshot { .. } | AgentRequest::SnapshotPart { .. } => CallAccess::Needs(Resource::Acl.write(), ""),
            AgentRequest::Federation(request) => request.access(),
            AgentRequest::Operate { operation, .. } => match operation {
                Operation::Replication => CallAccess::Open,
                Operation::Health | Operation::State | Operation::Configuration => CallAccess::Needs(Resource::Operator.read(), ""),
                Operation::RemoveServer(_) | Operation::TransferLeader(_) => CallAccess::Needs(Resource::Operator.write(), ""),
                Operation::Locate(located) => CallAccess::Needs(Resource::Node.write(), located.node.as_str()),
            },
            // Its number was told only to those who may see the rows.
            AgentRequest::OfferedRows(_) => CallAccess::Open,
            AgentRequest::Read { .. }
            | AgentRequest::ReadOrOffer { .. }
            | AgentRequest::Write { .. }
            | AgentRequest::Renew { .. }
            | AgentRequest::Subscribe(_)
            | AgentRequest::ChangeSubscription(_) => CallAccess::ByContent,
        }
    }
}
