//! RPCs between datacenters.

use crate::wire::{AgentRequest, CallAccess};
use muster_acl::Resource;
use muster_api::acl::ReplicationShape;
use muster_api::event::GossipAnswers;
use muster_gossip::{QuestionSpec, UserEvent};
use muster_query::{Execution, InstanceList, ReadMode};
use muster_route::federation::KnownDatacenter;
use muster_state::acl::{AclChanges, ReplicationPosition};
use serde::{Deserialize, Serialize};

/// A request that concerns more than one datacenter.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum FederationRequest {
    /// The other datacenters, nearest first.
    Datacenters,
    /// Runs a prepared query's failover on a server of the query's own datacenter.
    FailOver {
        /// The query's name or ID.
        name: String,
        /// The parameters of this execution.
        execution: Execution,
        /// The consistency of its reads.
        mode: ReadMode,
    },
    /// A long poll for the ACL changes after this position.
    AclChanges(Option<ReplicationPosition>),
    /// This and the next two act on the receiving server's LAN pool.
    Fire(UserEvent),
    /// Sends a gossip query, and collects the answers.
    AskEverybody(QuestionSpec),
    /// The request and its report are encrypted with the WAN gossip key, because the RPC itself may be plaintext.
    Keyring {
        /// The encrypted request.
        sealed: Vec<u8>,
        /// How many members also relay each response.
        relays: u8,
    },
}

/// What a server returns to a request about other datacenters.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum FederationResponse {
    /// The other datacenters, nearest first.
    Datacenters(Vec<KnownDatacenter>),
    /// The result of a prepared query's failover.
    FailedOver(FailoverResult),
    /// The ACL changes after the requested position.
    AclChanges(AclChanges),
    /// The status of ACL replication.
    Replication(ReplicationShape),
    /// The user event was fired.
    Fired,
    /// The answers to a gossip query.
    Answers(GossipAnswers),
    /// The report of a keyring operation, encrypted with the WAN gossip key.
    Keyring(Vec<u8>),
}

impl From<FederationRequest> for AgentRequest {
    fn from(request: FederationRequest) -> AgentRequest {
        AgentRequest::Federation(request)
    }
}

impl FederationRequest {
    /// Who may send this request.
    pub fn access(&self) -> CallAccess<'_> {
        match self {
            FederationRequest::Datacenters => CallAccess::Open,
            FederationRequest::FailOver { .. }
            | FederationRequest::AclChanges(_)
            | FederationRequest::Keyring { .. } => CallAccess::ByContent,
            FederationRequest::Fire(UserEvent { name, .. })
            | FederationRequest::AskEverybody(QuestionSpec { name, .. }) => {
                CallAccess::Needs(Resource::Event.write(), name)
            }
        }
    }
}

/// The result of a prepared query's failover.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FailoverResult {
    /// The instances of the first datacenter that had any, which may be the query's own.
    pub instances: InstanceList,
    /// The last other datacenter that answered.
    pub datacenter: Option<String>,
    /// How many other datacenters were tried.
    pub asked: u32,
    /// How many of those did not answer.
    pub silent: u32,
}
