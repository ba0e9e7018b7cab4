//! The RPCs from agents to servers, apart from Raft's: one enum of requests, one of responses.

mod access;
mod answer;
pub(crate) mod enrollment;
mod federation;
mod read_index;

pub(crate) use access::CallAccess;
pub(crate) use answer::ArchiveOffer;
pub use answer::{CacheStatus, PoolKind, QueryAnswer, QueryBackend, RequestError};
pub use federation::FailoverResult;
pub(crate) use federation::{FederationRequest, FederationResponse};
pub(crate) use read_index::{AclEnforcement, ReadIndexRequest};

use crate::acl::Denial;
use crate::api::identity::{IdentityOperation, IdentityOutcome};
use crate::api::migration::{MigrationOperation, MigrationStatus};
use crate::api::operator::{AutopilotState, PeerSelector, RaftConfiguration, ServersHealth};
use crate::api::read::{ReadMode, ReadOptions};
use crate::config::MAX_VALUE_BYTES;
use crate::logic::expiry::RenewalResult;
use crate::logic::query::{Answer, Query, SharedRows};
use crate::logic::subscriptions::{self, SubscriptionReply, SubscriptionRequest};
use crate::model::codec::{self, CodecError};
use crate::model::{FormatLevel, Index, NodeId, Requester, octets};
use crate::raft::{LeaderHint, Server};
use crate::rpc::{FRAME_BYTES, Method};
use crate::state::coordinates::Located;
use crate::state::timers::Timer;
use crate::state::{Command, Reply};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The method of [`AgentRequest`]s without a token.
pub(crate) const AGENT: Method = Method(100);
/// The method of requests that start with their [`Requester`].
pub(crate) const AGENT_WITH_TOKEN: Method = Method(101);
/// The method of requests with a token and a target datacenter.
pub(crate) const AGENT_FOR_DATACENTER: Method = Method(102);
/// Asks a server which of its peers exceeds the supported round trip. The reply is text, empty if none does.
pub(crate) const DISTANT_SERVER: Method = Method(103);
/// Asks a server about itself, for `/v1/explain/`. Request and reply are JSON.
pub(crate) const SERVER_VITALS: Method = Method(110);

/// The newest request version. [`AgentRequest::needs`] gives the version that each request is encoded in.
const REQUEST_VERSION: u8 = FormatLevel::NEWEST.version();
/// The response version. It need not rise: only a new kind of request can have a new kind of response.
const VERSION: u8 = 1;

/// The space that a frame reserves for a request's fields besides its large one.
const OTHER_FIELDS: usize = 64 << 10;

const _: () = assert!(
    MAX_VALUE_BYTES as usize + OTHER_FIELDS < FRAME_BYTES,
    "a write with the longest value reaches the leader"
);
const _: () = assert!(
    subscriptions::REQUEST_BYTES + OTHER_FIELDS < FRAME_BYTES,
    "an agent can name its views and what it holds of them"
);

/// Who forwarded a request, which limits further forwarding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Relay {
    /// A client agent. Any server accepts it, and forwards it to the leader if needed.
    Client,
    /// A server that believes this one is the leader. It is served here or refused.
    Server,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum AgentRequest {
    Read {
        query: Query,
        options: ReadOptions,
        relay: Relay,
    },
    Write {
        command: Command,
        relay: Relay,
    },
    Operate {
        operation: Operation,
        relay: Relay,
    },
    /// Restarts a TTL on the leader.
    Renew {
        timer: Timer,
        relay: Relay,
    },
    /// The Raft configuration and the leader, as the receiving server knows them.
    Peers,
    /// A client agent's long poll for updates of its views.
    Subscribe(SubscriptionRequest),
    /// Changes the views while the poll is waiting.
    ChangeSubscription(SubscriptionRequest),
    /// The sender, the first of `servers` by ID, proposes to bootstrap the cluster with exactly these.
    Claim {
        by: NodeId,
        servers: Vec<NodeId>,
    },
    /// Whether the receiver, the first of `servers` by ID, still proposes this set or may have bootstrapped with it.
    ClaimStands {
        servers: Vec<NodeId>,
    },
    /// The WAN coordinates of all servers.
    WanCoordinates,
    /// Writes a snapshot archive for a client agent to fetch.
    SaveSnapshot {
        mode: ReadMode,
    },
    /// The bytes of an archive from `offset`.
    SnapshotPart {
        id: u64,
        offset: u64,
    },
    /// Like [`AgentRequest::Read`], but a large list may come as [`AgentResponse::Offered`].
    ReadOrOffer {
        query: Query,
        options: ReadOptions,
        relay: Relay,
    },
    /// The rows of the offer with this ID.
    OfferedRows(u128),
    Federation(FederationRequest),
    ReadIndex(ReadIndexRequest),
}

impl AgentRequest {
    /// The format level that the receiver must support. A request is not sent until every server reads its level.
    pub(crate) fn needs(&self) -> FormatLevel {
        match self {
            AgentRequest::Write { command, .. } => command.needs(),
            AgentRequest::Read { query, .. } => query.needs(),
            AgentRequest::ReadOrOffer { query, .. } => {
                query.needs().max(FormatLevel::SHARED_ANSWERS)
            }
            AgentRequest::Operate {
                operation: Operation::Identity(_) | Operation::Migration(_),
                ..
            } => FormatLevel::IDENTITY,
            AgentRequest::ReadIndex(_) => FormatLevel::FOLLOWER_READS,
            AgentRequest::OfferedRows(_) => FormatLevel::SHARED_ANSWERS,
            AgentRequest::Federation(_)
            | AgentRequest::Operate {
                operation: Operation::Replication,
                ..
            } => FormatLevel::FEDERATION,
            AgentRequest::Subscribe(ask) | AgentRequest::ChangeSubscription(ask) => ask
                .changes
                .add
                .iter()
                .map(|wanted| wanted.query.needs())
                .max()
                .unwrap_or(FormatLevel::FIRST),
            AgentRequest::Operate {
                operation:
                    Operation::RemoveServer(_)
                    | Operation::TransferLeader(_)
                    | Operation::Health
                    | Operation::State
                    | Operation::Configuration
                    | Operation::Locate(_),
                ..
            }
            | AgentRequest::Renew { .. }
            | AgentRequest::Peers
            | AgentRequest::Claim { .. }
            | AgentRequest::ClaimStands { .. }
            | AgentRequest::WanCoordinates
            | AgentRequest::SaveSnapshot { .. }
            | AgentRequest::SnapshotPart { .. } => FormatLevel::FIRST,
        }
    }
}

/// A request that only the leader can execute.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// Removes a server from the Raft configuration, for a leave or an operator.
    RemoveServer(PeerSelector),
    /// Transfers leadership to the server with this ID, or to the most up-to-date one.
    TransferLeader(Option<String>),
    /// Autopilot's health report.
    Health,
    /// Autopilot's detailed state.
    State,
    /// The Raft configuration, with each server's progress.
    Configuration,
    /// Queues a coordinate update.
    Locate(Located),
    /// The status of ACL replication.
    Replication,
    /// Manages the built-in CA.
    Identity(IdentityOperation),
    /// Manages a live migration from Consul.
    Migration(MigrationOperation),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum AgentResponse {
    Answered(Answered),
    Written {
        index: Index,
        reply: Reply,
    },
    Operated,
    Renewed(RenewalResult),
    Health(ServersHealth),
    State(AutopilotState),
    Configuration(RaftConfiguration),
    Peers(RaftPeers),
    Claimed(bool),
    Subscription(SubscriptionReply),
    Refused(Refusal),
    WanCoordinates(Vec<(String, Located)>),
    Snapshot(ArchiveOffer),
    SnapshotPart(#[serde(with = "octets")] Bytes),
    /// An answer from which ACLs removed rows.
    Filtered(Answered),
    /// An answer whose rows are fetched separately.
    Offered(RowsOffer),
    /// Made by [`encode_rows`].
    OfferedRows(#[serde(with = "octets")] Bytes),
    Federation(FederationResponse),
    Identity(IdentityOutcome),
    Migration(Box<MigrationStatus>),
    /// A log position, which a restore does not shift.
    ReadIndex(Index),
}

impl AgentResponse {
    pub(crate) fn into_answered(self) -> Result<Answered, Refusal> {
        match self {
            AgentResponse::Answered(answered) => Ok(answered),
            AgentResponse::Filtered(answered) => Ok(Answered {
                answer: Answer {
                    filtered: true,
                    ..answered.answer
                },
                ..answered
            }),
            other => Err(other.unexpected()),
        }
    }

    /// The error for a response of the wrong kind. That is the peer's bug, so it must not panic this agent.
    pub(crate) fn unexpected(&self) -> Refusal {
        tracing::error!(response = ?self, "unexpected response type from a server");
        Refusal::Unknown("rpc error making call: response of another kind".to_owned())
    }
}

pub(crate) fn encode_for_datacenter(
    datacenter: &str,
    requester: &Requester,
    request: &AgentRequest,
) -> Bytes {
    codec::encode(
        request.needs().max(FormatLevel::FEDERATION).version(),
        &(datacenter, requester, request),
    )
    .into()
}

pub(crate) fn decode_for_datacenter(
    body: &[u8],
) -> Result<(String, Requester, AgentRequest), CodecError> {
    codec::decode("request for a datacenter", REQUEST_VERSION, body)
}

/// An answer without its rows. Answers with the same rows have the same ID.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RowsOffer {
    pub number: u128,
    pub rows: u64,
    pub filtered: bool,
    pub answered: Answered,
}

impl From<Answered> for AgentResponse {
    fn from(answered: Answered) -> AgentResponse {
        if answered.answer.filtered {
            AgentResponse::Filtered(answered)
        } else {
            AgentResponse::Answered(answered)
        }
    }
}

pub(crate) fn encode_rows(rows: &SharedRows) -> Bytes {
    codec::encode(VERSION, rows).into()
}

pub(crate) fn decode_rows(body: &[u8]) -> Result<SharedRows, CodecError> {
    codec::decode("offered rows", VERSION, body)
}

/// An answer, with the staleness of the server that gave it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Answered {
    /// The rows and their index.
    pub answer: Answer,
    /// Whether the server knows a leader.
    pub known_leader: bool,
    /// The time since the server's last leader contact; zero on the leader.
    pub last_contact: Duration,
    /// The effective consistency mode. A stale read that would have been too old goes to the leader.
    pub mode: ReadMode,
}

/// The Raft configuration, as one server knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftPeers {
    pub leader: Option<LeaderHint>,
    pub voters: Vec<(NodeId, Server)>,
    pub non_voters: Vec<(NodeId, Server)>,
    /// The index of the configuration's log entry.
    pub index: Index,
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// The server is not the leader. The request had no effect.
    #[error("No cluster leader")]
    NotLeader(Option<LeaderHint>),
    /// No leader with a quorum was found in time. The request had no effect.
    #[error("No cluster leader")]
    NoLeader,
    /// This agent knows no live server.
    #[error("No known Consul servers")]
    NoServers,
    /// This agent has no route to the datacenter.
    #[error("No path to datacenter")]
    NoPath,
    /// A limit was reached. The request had no effect.
    #[error("{0}")]
    Full(String),
    /// The request may or may not have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// The request was rejected, and a retry would be too.
    #[error("{0}")]
    Refused(String),
}

/// Stands between a server's address and its datacenter in the error of an RPC across the WAN.
pub(crate) const OF_DATACENTER: &str = " of datacenter ";

impl Refusal {
    /// Whether a server forwarded the request to another datacenter, and got no response.
    pub(crate) fn is_lost_abroad(&self) -> bool {
        matches!(self, Refusal::Unknown(text) if text.contains(OF_DATACENTER))
    }

    /// Whether the request's token is unknown or lacks a permission.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Refusal::Refused(text) if Denial::is_text_of(text))
    }
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Refusal {
        Refusal::Refused(denial.to_string())
    }
}

pub(crate) fn encode_with_token(requester: &Requester, request: &AgentRequest) -> Bytes {
    codec::encode(
        request.needs().max(FormatLevel::ACL).version(),
        &(requester, request),
    )
    .into()
}

pub(crate) fn decode_with_token(body: &[u8]) -> Result<(Requester, AgentRequest), CodecError> {
    codec::decode("request with a token", REQUEST_VERSION, body)
}

pub(crate) fn encode_request(request: &AgentRequest) -> Bytes {
    codec::encode(request.needs().version(), request).into()
}

pub(crate) fn encode_response(response: &AgentResponse) -> Bytes {
    codec::encode(VERSION, response).into()
}

pub(crate) fn decode_request(body: &[u8]) -> Result<AgentRequest, CodecError> {
    codec::decode("agent request", REQUEST_VERSION, body)
}

pub(crate) fn decode_response(body: &[u8]) -> Result<AgentResponse, CodecError> {
    codec::decode("agent response", VERSION, body)
}

#[cfg(test)]
mod tests {
    use super::{
        AgentRequest, AgentResponse, Answered, Operation, REQUEST_VERSION, RaftPeers, Refusal,
        Relay, VERSION, decode_request, decode_response, encode_request, encode_response,
    };
    use crate::api::operator::PeerSelector;
    use crate::api::read::{ReadMode, ReadOptions};
    use crate::logic::expiry::RenewalResult;
    use crate::logic::query::{Answer, Query, RowFilter};
    use crate::logic::subscriptions::{
        HistoryMatch, SubscriptionChanges, SubscriptionReply, SubscriptionRequest, UpdateBatch,
        ViewState, ViewUpdate, WantedView,
    };
    use crate::model::SessionId;
    use crate::model::codec::CodecError;
    use crate::model::{Key, NodeId, NodeName};
    use crate::raft::{LeaderHint, Server};
    use crate::state::timers::Timer;
    use crate::state::{Command, Reply, State};
    use std::time::Duration;

    fn query() -> Query {
        Query::KvGet {
            key: Key::new(b"a/b"),
        }
    }

    fn wanted() -> SubscriptionChanges {
        let query = Query::HealthService {
            service: "web".to_owned(),
            choice: RowFilter::default(),
        };
        SubscriptionChanges {
            add: vec![WantedView {
                number: 1,
                query,
                holding: None,
            }],
            remove: vec![2],
        }
    }

    fn batch() -> UpdateBatch {
        let news = vec![
            ViewUpdate {
                number: 1,
                verdict: ViewState::Changed(vec![1, 2].into()),
            },
            ViewUpdate {
                number: 2,
                verdict: ViewState::Refused,
            },
        ];
        UpdateBatch {
            subscription: 7,
            index: 9,
            history: HistoryMatch::Same,
            known_leader: true,
            last_contact: Duration::from_millis(3),
            news,
        }
    }

    fn requests() -> Vec<AgentRequest> {
        let options = ReadOptions {
            mode: ReadMode::Stale {
                max_age: Some(Duration::from_secs(3)),
            },
            min_index: 7,
            ..ReadOptions::default()
        };
        vec![
            AgentRequest::Read {
                query: query(),
                options,
                relay: Relay::Client,
            },
            AgentRequest::Write {
                command: Command::Nothing,
                relay: Relay::Server,
            },
            AgentRequest::Operate {
                operation: Operation::RemoveServer(PeerSelector::Address(
                    "10.0.0.1:8300".to_owned(),
                )),
                relay: Relay::Client,
            },
            AgentRequest::Operate {
                operation: Operation::TransferLeader(None),
                relay: Relay::Server,
            },
            AgentRequest::Renew {
                timer: Timer::Session(SessionId::from_u128(7)),
                relay: Relay::Client,
            },
            AgentRequest::SaveSnapshot {
                mode: ReadMode::Default,
            },
            AgentRequest::SnapshotPart {
                id: 7,
                offset: 1 << 40,
            },
            AgentRequest::Peers,
            AgentRequest::Claim {
                by: NodeId::from(1),
                servers: vec![NodeId::from(1), NodeId::from(2)],
            },
            AgentRequest::ClaimStands {
                servers: vec![NodeId::from(1)],
            },
            AgentRequest::Subscribe(SubscriptionRequest {
                subscription: Some(7),
                seen: 9,
                changes: wanted(),
            }),
            AgentRequest::ChangeSubscription(SubscriptionRequest {
                subscription: None,
                seen: 0,
                changes: SubscriptionChanges::default(),
            }),
        ]
    }

    fn responses() -> Vec<AgentResponse> {
        let answer: Answer = query().answer(&State::default());
        let hint = LeaderHint {
            id: NodeId::from(1),
            addr: "10.0.0.1:8300".parse().unwrap(),
        };
        let server = Server {
            name: NodeName::parse("n1").unwrap(),
            addr: hint.addr,
        };
        vec![
            AgentResponse::Answered(Answered {
                answer,
                known_leader: true,
                last_contact: Duration::from_millis(12),
                mode: ReadMode::Consistent,
            }),
            AgentResponse::Written {
                index: 9,
                reply: Reply::Took(true),
            },
            AgentResponse::Operated,
            AgentResponse::Renewed(RenewalResult::Gone),
            AgentResponse::Peers(RaftPeers {
                leader: Some(hint),
                voters: vec![(hint.id, server)],
                non_voters: Vec::new(),
                index: 4,
            }),
            AgentResponse::Claimed(true),
            AgentResponse::Snapshot(super::ArchiveOffer {
                id: 7,
                bytes: 9,
                index: 3,
                known_leader: true,
                last_contact: Duration::ZERO,
            }),
            AgentResponse::SnapshotPart(vec![1, 2, 3].into()),
            AgentResponse::Subscription(SubscriptionReply::Batch(batch())),
            AgentResponse::Subscription(SubscriptionReply::Behind),
            AgentResponse::Refused(Refusal::NotLeader(Some(hint))),
            AgentResponse::Refused(Refusal::Unknown("why".to_owned())),
        ]
    }

    #[test]
    fn requests_and_responses_arrive_as_they_were_sent() {
        for request in requests() {
            assert_eq!(
                format!("{:?}", decode_request(&encode_request(&request)).unwrap()),
                format!("{request:?}")
            );
        }
        for response in responses() {
            assert_eq!(
                format!(
                    "{:?}",
                    decode_response(&encode_response(&response)).unwrap()
                ),
                format!("{response:?}")
            );
        }
    }

    #[test]
    fn what_a_newer_release_sends_is_refused_by_version() {
        let newer = |version: u8, bytes: &[u8]| [&[version], &bytes[1..]].concat();
        let found = REQUEST_VERSION + 1;
        let request = decode_request(&newer(found, &encode_request(&requests()[0]))).unwrap_err();
        assert_eq!(
            request,
            CodecError::NewerVersion {
                what: "agent request",
                found,
                known: REQUEST_VERSION
            }
        );
        let response =
            decode_response(&newer(VERSION + 1, &encode_response(&responses()[0]))).unwrap_err();
        assert!(
            matches!(response, CodecError::NewerVersion { .. }),
            "{response}"
        );
    }

    #[test]
    fn what_is_cut_short_or_has_something_behind_it_is_refused() {
        for request in requests() {
            let bytes = encode_request(&request);
            for length in 0..bytes.len() {
                assert!(
                    decode_request(&bytes[..length]).is_err(),
                    "{length} bytes of {request:?}"
                );
            }
            assert!(
                decode_request(&[&bytes[..], &[0]].concat()).is_err(),
                "{request:?}"
            );
        }
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        crate::model::codec::samples::every_value_comes_back::<AgentRequest>("agent request");
        crate::model::codec::samples::every_value_comes_back::<(
            crate::model::Requester,
            AgentRequest,
        )>("request with a token");
        crate::model::codec::samples::every_value_comes_back::<AgentResponse>("agent response");
        crate::model::codec::samples::every_value_comes_back::<super::SharedRows>("offered rows");
        crate::model::codec::samples::every_value_comes_back::<(
            String,
            crate::model::Requester,
            AgentRequest,
        )>("request for a datacenter");
    }
}
