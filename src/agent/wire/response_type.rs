//! The value in each kind of response, so that a caller names the type that it expects.

use super::{AgentResponse, ArchiveOffer, FailoverResult, FederationResponse, RaftPeers, Refusal};
use bytes::Bytes;
use muster_api::acl::ReplicationShape;
use muster_api::event::GossipAnswers;
use muster_api::identity::IdentityOutcome;
use muster_api::migration::MigrationStatus;
use muster_api::operator::{AutopilotState, RaftConfiguration, ServersHealth};
use muster_api::upgrade::UpgradeStatus;
use muster_leader::expiry::RenewalResult;
use muster_model::{Index, Verification};
use muster_query::Rows;
use muster_route::budget::StateUsage;
use muster_route::federation::KnownDatacenter;
use muster_state::Reply;
use muster_state::coordinates::Located;

/// The value of one kind of [`AgentResponse`].
pub trait FromResponse: Sized {
    /// Fails for a response of another kind.
    fn from_response(response: AgentResponse) -> Result<Self, Refusal>;
}

macro_rules! values {
    ($($value_type:ty: $response:pat => $value:expr,)*) => {$(
        impl FromResponse for $value_type {
            fn from_response(response: AgentResponse) -> Result<Self, Refusal> {
                match response {
                    $response => Ok($value),
                    other => Err(other.unexpected()),
                }
            }
        }
    )*};
}

values! {
    (): AgentResponse::Operated | AgentResponse::Federation(FederationResponse::Fired) => (),
    (Index, Reply): AgentResponse::Written { index, reply } => (index, reply),
    RenewalResult: AgentResponse::Renewed(renewed) => renewed,
    Rows: AgentResponse::ListPage(rows) => rows,
    ServersHealth: AgentResponse::Health(health) => health,
    AutopilotState: AgentResponse::State(state) => state,
    RaftConfiguration: AgentResponse::Configuration(configuration) => configuration,
    RaftPeers: AgentResponse::Peers(peers) => peers,
    Vec<(String, Located)>: AgentResponse::WanCoordinates(servers) => servers,
    ArchiveOffer: AgentResponse::Snapshot(offer) => offer,
    Bytes: AgentResponse::SnapshotPart(part) => part,
    IdentityOutcome: AgentResponse::Identity(outcome) => outcome,
    MigrationStatus: AgentResponse::Migration(status) => *status,
    UpgradeStatus: AgentResponse::Upgrade(status) => status,
    Verification: AgentResponse::Verified(verification) => verification,
    StateUsage: AgentResponse::StateUsage(usage) => usage,
    Option<String>: AgentResponse::BudgetSource(source) => source,
    Vec<KnownDatacenter>: AgentResponse::Federation(FederationResponse::Datacenters(known)) => known,
    FailoverResult: AgentResponse::Federation(FederationResponse::FailedOver(found)) => found,
    GossipAnswers: AgentResponse::Federation(FederationResponse::Answers(answers)) => answers,
    ReplicationShape: AgentResponse::Federation(FederationResponse::Replication(status)) => status,
}

impl FromResponse for AgentResponse {
    fn from_response(response: AgentResponse) -> Result<Self, Refusal> {
        Ok(response)
    }
}
