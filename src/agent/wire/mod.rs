//! The RPCs from agents to servers, apart from Raft's: one enum of requests, one of responses.

mod access;
mod answer;
pub mod enrollment;
mod federation;
pub mod liveness;
pub(crate) mod policy;
mod read_index;
mod refusal;
mod response_type;

pub use access::CallAccess;
pub(crate) use answer::ArchiveOffer;
pub use answer::{CacheStatus, PoolKind, QueryAnswer, QueryBackend, RequestError};
pub use federation::FailoverResult;
pub use federation::FederationRequest;
pub use federation::FederationResponse;
pub(crate) use read_index::{AclEnforcement, ReadIndexRequest};

pub use muster_route::Relay;
pub use refusal::Refusal;
pub(crate) use refusal::names_no_leader;
pub use response_type::FromResponse;

use bytes::Bytes;
use muster_api::identity::{IdentityOperation, IdentityOutcome};
use muster_api::migration::{MigrationOperation, MigrationStatus, status_layout};
use muster_api::operator::{AutopilotState, PeerSelector, RaftConfiguration, ServersHealth};
use muster_api::read::{ReadMode, ReadOptions};
use muster_api::upgrade::{UpgradeOperation, UpgradeStatus};
use muster_config::MAX_VALUE_BYTES;
use muster_leader::expiry::RenewalResult;
use muster_model::codec::optional_fields;
use muster_model::codec::{self, CodecError};
use muster_model::simulation::visited;
use muster_model::{FormatLevel, Index, NodeId, Requester, Verification, octets};
use muster_query::subscriptions::{
    self, ConfirmationRequest, SubscriptionReply, SubscriptionRequest,
};
use muster_query::{Answer, ListCursor, Query, Rows, SharedRows};
use muster_raft::{LeaderHint, Server};
use muster_route::budget::StateUsage;
use muster_rpc::{FRAME_BYTES, Method};
use muster_state::coordinates::Located;
use muster_state::timers::Timer;
use muster_state::{Command, Reply};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The method of [`AgentRequest`]s without a token.
pub const AGENT: Method = Method(100);
/// The method of requests that start with their [`Requester`].
pub const AGENT_WITH_TOKEN: Method = Method(101);
/// The method of requests with a token and a target datacenter.
pub const AGENT_FOR_DATACENTER: Method = Method(102);
/// Asks a server which of its peers exceeds the supported round trip. The reply is text, empty if none does.
pub const DISTANT_SERVER: Method = Method(103);
/// Asks a server for its memory limit. The reply is eight bytes, little-endian, or empty if it has none.
pub const MEMORY_LIMIT: Method = Method(106);
/// Like [`AGENT_WITH_TOKEN`], for a read whose caller takes a large list in pages.
pub const AGENT_IN_PAGES: Method = Method(107);
/// Asks the leader for its wall clock. The reply is eight bytes of Unix nanoseconds, little-endian, or empty if the
/// server does not lead.
pub const LEADER_CLOCK: Method = Method(108);
/// Asks a server about itself, for `/v1/explain/`. Request and reply are JSON.
pub const SERVER_VITALS: Method = Method(110);

/// The newest version of requests and responses.
///
/// A request is encoded in the level that it [needs](AgentRequest::needs). A response needs none,
/// because only a new kind of request can have a new kind of response.
const VERSION: u8 = FormatLevel::NEWEST.version();

/// The lowest level in which they are encoded, so that they have their optional fields.
const LAYOUT: FormatLevel = FormatLevel::OPTIONAL_FIELDS;

/// A larger response is sent in pages if its caller takes them. Otherwise it needs room in the budget, and is encoded
/// and decoded on a side thread. Up to this size a read can move to another server without its client noticing.
pub const LARGE_RESPONSE_BYTES: usize = 2 << 20;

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

/// What an agent asks of a server.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "boxing a command would cost every write an allocation"
)]
pub enum AgentRequest {
    /// Runs a query, which may block.
    Read {
        /// What to read.
        query: Query,
        /// How to read it.
        options: ReadOptions,
        /// Who forwarded the request, which limits further forwarding.
        relay: Relay,
    },
    /// Commits and applies a command.
    Write {
        /// The change to make.
        command: Command,
        /// Who forwarded the request, which limits further forwarding.
        relay: Relay,
    },
    /// Runs an operation on the leader.
    Operate {
        /// What the leader is to do.
        operation: Operation,
        /// Who forwarded the request, which limits further forwarding.
        relay: Relay,
    },
    /// Restarts a TTL on the leader.
    Renew {
        /// The timer to restart.
        timer: Timer,
        /// Who forwarded the request, which limits further forwarding.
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
        /// The sender's ID.
        by: NodeId,
        /// The proposed servers.
        servers: Vec<NodeId>,
    },
    /// Whether the receiver, the first of `servers` by ID, still proposes this set or may have bootstrapped with it.
    ClaimStands {
        /// The servers that were proposed.
        servers: Vec<NodeId>,
    },
    /// The WAN coordinates of all servers.
    WanCoordinates,
    /// Writes a snapshot archive for a client agent to fetch.
    SaveSnapshot {
        /// How current the archived state must be.
        mode: ReadMode,
    },
    /// The bytes of an archive from `offset`.
    SnapshotPart {
        /// The archive's ID, from its offer.
        id: u64,
        /// In bytes from the archive's start.
        offset: u64,
    },
    /// Like [`AgentRequest::Read`], but a large list may come as [`AgentResponse::Offered`].
    ReadOrOffer {
        /// What to read.
        query: Query,
        /// How to read it.
        options: ReadOptions,
        /// Who forwarded the request, which limits further forwarding.
        relay: Relay,
    },
    /// The rows of the offer with this ID.
    OfferedRows(u128),
    /// A request that concerns more than one datacenter.
    Federation(FederationRequest),
    /// Asks the leader for the log position that a follower must apply before it answers a read.
    ReadIndex(ReadIndexRequest),
    /// The next page of a list. It goes only to the server that has sent the cursor.
    ListPage(ListCursor),
    /// Like [`AgentRequest::Subscribe`], for the first poll of a subscription whose views may share their rows.
    SubscribeSharing(SubscriptionRequest),
    /// A client agent's [`AgentRequest::Read`] that does not block. The server that has the subscription may answer
    /// with [`AgentResponse::Confirmed`] instead of the rows.
    ReadOrConfirm {
        /// What to read.
        query: Query,
        /// How to read it.
        options: ReadOptions,
        /// The view that the server may confirm.
        request: ConfirmationRequest,
    },
}

impl AgentRequest {
    pub(crate) fn takes_pages(&self) -> bool {
        match self {
            AgentRequest::Read { options, .. }
            | AgentRequest::ReadOrOffer { options, .. }
            | AgentRequest::ReadOrConfirm { options, .. } => options.takes_pages,
            _ => false,
        }
    }

    /// The format level that the receiver must support. A request is not sent until every server reads its level.
    pub(crate) fn needs(&self) -> FormatLevel {
        match self {
            AgentRequest::Write { command, .. } => command.needs(),
            AgentRequest::Read { query, .. } => query.needs(),
            AgentRequest::ReadOrOffer { query, .. } => {
                query.needs().max(FormatLevel::SHARED_ANSWERS)
            }
            AgentRequest::Operate {
                operation: Operation::Identity(operation),
                ..
            } => operation.needs(),
            AgentRequest::Operate {
                operation: Operation::Migration(operation),
                ..
            } => operation.needs(),
            AgentRequest::Operate {
                operation:
                    Operation::Upgrade(_)
                    | Operation::Verify
                    | Operation::StateUsage
                    | Operation::BudgetSource,
                ..
            } => FormatLevel::UPGRADES,
            AgentRequest::ReadIndex(request) => request.needs(),
            AgentRequest::SubscribeSharing(_) | AgentRequest::ReadOrConfirm { .. } => {
                FormatLevel::SHARED_VIEWS
            }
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
            | AgentRequest::ListPage(_)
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
pub enum Operation {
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
    /// Shows or finalizes an upgrade.
    Upgrade(UpgradeOperation),
    /// Has every server check its files, and compares their states.
    Verify,
    /// Lists what takes up the state.
    StateUsage,
    /// Says where the state's budget comes from.
    BudgetSource,
}

/// What a server returns to an [`AgentRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum AgentResponse {
    /// The answer to a read.
    Answered(Answered),
    /// A command was committed and applied.
    Written {
        /// The index of the write.
        index: Index,
        /// What applying the command returned.
        reply: Reply,
    },
    /// The request succeeded, and has no result.
    Operated,
    /// The result of a renewal.
    Renewed(RenewalResult),
    /// The servers' health, according to autopilot.
    Health(ServersHealth),
    /// Autopilot's state.
    State(AutopilotState),
    /// The Raft configuration, from the leader.
    Configuration(RaftConfiguration),
    /// The Raft configuration and the leader, as the responding server knows them.
    Peers(RaftPeers),
    /// Whether a bootstrap claim was granted, or still stands.
    Claimed(bool),
    /// The response to a subscription's poll or change.
    Subscription(SubscriptionReply),
    /// The request failed.
    Refused(Refusal),
    /// Each server's datacenter and WAN coordinate.
    WanCoordinates(Vec<(String, Located)>),
    /// An archive that is ready to be fetched.
    Snapshot(ArchiveOffer),
    /// The requested bytes of an archive.
    SnapshotPart(#[serde(with = "octets")] Bytes),
    /// An answer from which ACLs removed rows.
    Filtered(Answered),
    /// An answer whose rows are fetched separately.
    Offered(RowsOffer),
    /// Made by `encode_rows`.
    OfferedRows(#[serde(with = "octets")] Bytes),
    /// A response that concerns more than one datacenter.
    Federation(FederationResponse),
    /// The result of an operation on the built-in CA.
    Identity(IdentityOutcome),
    /// The status of the migration from Consul.
    Migration(#[serde(with = "status_layout")] Box<MigrationStatus>),
    /// A log position, which a restore does not shift.
    ReadIndex(Index),
    /// The status of the upgrade.
    Upgrade(UpgradeStatus),
    /// What each server found when it verified its state.
    Verified(Verification),
    /// What takes up the state.
    StateUsage(StateUsage),
    /// The next page of a list.
    ListPage(Rows),
    /// Where the state's budget comes from, if it has one.
    BudgetSource(Option<String>),
    /// An answer without rows, and its [`Answered::confirmed_updates`].
    Confirmed(Answered, u64),
}

impl AgentResponse {
    pub(crate) fn into_answered(self) -> Result<Answered, Refusal> {
        let mut answered = match self {
            AgentResponse::Answered(answered) => answered,
            AgentResponse::Filtered(answered) => Answered {
                answer: Answer {
                    filtered: true,
                    ..answered.answer
                },
                ..answered
            },
            AgentResponse::Confirmed(answered, updates) => Answered {
                confirmed_updates: Some(updates),
                ..answered
            },
            other => return Err(other.unexpected()),
        };

        if let Some(lock) = answered.optional.lock.take()
            && let muster_query::Rows::Executed(Ok(result)) = &mut *answered.answer.rows
        {
            result.lock = Some(*lock);
        }
        Ok(answered)
    }

    /// Its rows, if it is an answer.
    pub fn rows(&self) -> Option<&SharedRows> {
        match self {
            AgentResponse::Answered(answered) | AgentResponse::Filtered(answered) => {
                Some(&answered.answer.rows)
            }
            _ => None,
        }
    }

    /// The length of its encoding, unless that exceeds `max`.
    pub fn length_up_to(&self, max: usize) -> Option<usize> {
        codec::encoded_length_up_to(LAYOUT.version(), self, max)
    }

    /// The error for a response of the wrong kind. That is the peer's bug, so it must not panic this agent.
    pub fn unexpected(&self) -> Refusal {
        tracing::error!(response = ?self, "unexpected response type from a server");
        Refusal::Unknown("rpc error making call: response of another kind".to_owned())
    }
}

pub(crate) fn encode_for_datacenter(
    datacenter: &str,
    requester: &Requester,
    request: &AgentRequest,
) -> Bytes {
    let level = request.needs().max(LAYOUT);
    codec::encode(level.version(), &(datacenter, requester, request)).into()
}

/// Decodes a request for a named datacenter, with that name and the requester.
pub fn decode_for_datacenter(body: &[u8]) -> Result<(String, Requester, AgentRequest), CodecError> {
    codec::decode("request for a datacenter", VERSION, body)
}

/// An answer without its rows. Answers with the same rows have the same ID.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RowsOffer {
    /// The offer's ID, for [`AgentRequest::OfferedRows`].
    pub number: u128,
    /// The number of rows.
    pub rows: u64,
    /// Whether ACLs removed rows.
    pub filtered: bool,
    /// The rest of the answer.
    pub answered: Answered,
}

impl From<Answered> for AgentResponse {
    fn from(mut answered: Answered) -> AgentResponse {
        answered.optional.lock = answered.answer.rows.followed_lock().cloned().map(Box::new);

        if let Some(updates) = answered.confirmed_updates {
            AgentResponse::Confirmed(answered, updates)
        } else if answered.answer.filtered {
            AgentResponse::Filtered(answered)
        } else {
            AgentResponse::Answered(answered)
        }
    }
}

/// Encodes rows once for all callers.
pub(crate) fn encode_rows(rows: &SharedRows) -> Bytes {
    visited(rows.count());
    codec::encode(LAYOUT.version(), rows).into()
}

pub(crate) fn decode_rows(body: &[u8]) -> Result<SharedRows, CodecError> {
    let rows: SharedRows = codec::decode("offered rows", VERSION, body)?;
    visited(rows.count());
    Ok(rows)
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
    /// The newer fields.
    pub optional: AnsweredFields,
    /// If it is set, the answer has no rows: they are those of the caller's view after this many updates. In RPCs the
    /// kind of response carries this.
    #[serde(skip)]
    pub confirmed_updates: Option<u64>,
}

optional_fields! {
    /// The optional fields of [`Answered`].
    pub struct AnsweredFields {
        /// Whether a migration got the answer from Consul, so that its index is Consul's.
        1 => pub is_of_consul: bool,
        /// In RPCs only: [`PreparedResult::lock`](muster_query::PreparedResult::lock).
        2 => pub lock: Option<Box<muster_query::FollowedLock>>,
        /// For a linearizable read of one key: the least `CreateIndex` of a valid fencing token.
        3 => pub min_token_index: Index,
    }
}

impl Answered {
    /// The answer's index, if it is a position in this cluster's log.
    pub(crate) fn raft_index(&self) -> Option<Index> {
        (!self.optional.is_of_consul).then_some(self.answer.marks.index)
    }
}

/// The Raft configuration, as one server knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftPeers {
    /// `None` if the server knows no leader.
    pub leader: Option<LeaderHint>,
    /// The servers that vote.
    pub voters: Vec<(NodeId, Server)>,
    /// The servers that only replicate the log.
    pub non_voters: Vec<(NodeId, Server)>,
    /// The index of the configuration's log entry.
    pub index: Index,
}

pub(crate) fn encode_with_token(requester: &Requester, request: &AgentRequest) -> Bytes {
    let level = request.needs().max(LAYOUT);
    codec::encode(level.version(), &(requester, request)).into()
}

/// Decodes a request that comes with its requester.
pub fn decode_with_token(body: &[u8]) -> Result<(Requester, AgentRequest), CodecError> {
    codec::decode("request with a token", VERSION, body)
}

/// Encodes a request without a token, in the level that it needs.
pub fn encode_request(request: &AgentRequest) -> Bytes {
    codec::encode(request.needs().max(LAYOUT).version(), request).into()
}

/// Encodes a response.
pub fn encode_response(response: &AgentResponse) -> Bytes {
    codec::encode(LAYOUT.version(), response).into()
}

/// The same for a response whose `length` is known, so that its buffer never grows.
pub fn encode_measured_response(response: &AgentResponse, length: usize) -> Bytes {
    let mut out = Vec::with_capacity(length);
    codec::encode_into(&mut out, LAYOUT.version(), response);
    out.into()
}

/// Decodes a body made by [`encode_request`].
pub fn decode_request(body: &[u8]) -> Result<AgentRequest, CodecError> {
    codec::decode("agent request", VERSION, body)
}

/// Decodes a response.
pub fn decode_response(body: &[u8]) -> Result<AgentResponse, CodecError> {
    codec::decode("agent response", VERSION, body)
}

#[cfg(test)]
mod tests {
    use super::{
        AgentRequest, AgentResponse, Answered, Operation, RaftPeers, Refusal, Relay, VERSION,
        decode_request, decode_response, encode_request, encode_response,
    };
    use muster_api::operator::PeerSelector;
    use muster_api::read::{ReadMode, ReadOptions};
    use muster_leader::expiry::RenewalResult;
    use muster_model::SessionId;
    use muster_model::codec::CodecError;
    use muster_model::{Key, NodeId, NodeName};
    use muster_query::subscriptions::{
        HistoryMatch, SubscriptionChanges, SubscriptionReply, SubscriptionRequest, UpdateBatch,
        ViewState, ViewUpdate, WantedView,
    };
    use muster_query::{Answer, Query, RowFilter};
    use muster_raft::{LeaderHint, Server};
    use muster_state::timers::Timer;
    use muster_state::{Command, Reply, State};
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
                confirmed_updates: None,
                optional: Default::default(),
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
        let found = VERSION + 1;
        let request = decode_request(&newer(found, &encode_request(&requests()[0]))).unwrap_err();
        assert_eq!(
            request,
            CodecError::NewerVersion {
                what: "agent request",
                found,
                known: VERSION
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
        muster_model::codec::samples::every_value_comes_back::<AgentRequest>("agent request");
        muster_model::codec::samples::every_value_comes_back::<(
            muster_model::Requester,
            AgentRequest,
        )>("request with a token");
        muster_model::codec::samples::every_value_comes_back::<AgentResponse>("agent response");
        muster_model::codec::samples::every_value_comes_back::<super::SharedRows>("offered rows");
        muster_model::codec::samples::every_value_comes_back::<(
            String,
            muster_model::Requester,
            AgentRequest,
        )>("request for a datacenter");
    }
}
