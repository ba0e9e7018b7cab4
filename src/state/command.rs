//! Commands of the replicated state machine. These types are stored in the Raft log and sent between agents.

use super::acl::{AclCommand, AclRow, AuthRow};
use super::autopilot::AutopilotSettings;
use super::checks::CheckSpec;
use super::coordinates::Located;
use super::identity::IdentityCommand;
use super::journal::{JournalEvent, RemovalCause};
use super::migration::MigrationCommand;
use super::nodes::NodeSpec;
use super::queries::QueryCommand;
use super::restore::RestoreCommand;
use super::sessions::SessionCommand;
use super::timers::Expiry;
use super::txn::{TxnOp, TxnReply};
use super::web_logins::WebLoginCommand;
use bytes::Bytes;
use muster_model::codec::optional_fields;
use muster_model::{
    AclId, FormatLevel, Index, Key, LockToken, NodeId, NodeName, ServiceSpec, SessionId, Timestamp,
    octets,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A command with the leader's wall-clock time, which is the state machine's only source of time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Stamped {
    /// When the leader proposed it.
    pub at: Timestamp,
    /// The change to apply.
    pub command: Command,
    /// The proposer's checksum of the other fields. The log entry carries it beside them.
    #[serde(skip)]
    pub checksum: Option<u32>,
    /// What format level 5 has added.
    pub optional: StampedFields,
}

optional_fields! {
    /// The optional fields of a stamped command.
    pub struct StampedFields {
        /// The accessor of the token that has asked for a change of keys.
        1 => pub author: Option<AclId>,
    }
}

impl Stamped {
    /// A command without a checksum or an author.
    pub fn new(at: Timestamp, command: Command) -> Stamped {
        Stamped {
            at,
            command,
            checksum: None,
            optional: StampedFields::default(),
        }
    }
}

/// One change to the replicated state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// A no-op.
    Nothing,
    /// Changes the KV store.
    Kv(KvCommand),
    /// Changes nodes and checks.
    Catalog(CatalogCommand),
    /// Changes autopilot's settings. Returns [`Reply::Took`].
    Autopilot {
        /// The complete new settings.
        settings: AutopilotSettings,
        /// Precondition for the write.
        condition: Condition,
    },
    /// Creates or ends a session.
    Session(SessionCommand),
    /// Leader-internal: applies a batch of timer expirations. Returns [`Reply::Done`].
    Expire(Vec<Expiry>),
    /// A KV write fenced by a lock on any key. Returns the write's reply, or [`Reply::LockLost`].
    Fenced {
        /// The lock's fencing token.
        token: LockToken,
        /// The write.
        then: KvCommand,
    },
    /// Applies the operations in order, atomically. Returns [`Reply::Txn`].
    Txn(Vec<TxnOp>),
    /// Updates network coordinates. Nodes that are not in the catalog are ignored.
    Locate(Vec<Located>),
    /// A step of a snapshot restore.
    Restore(RestoreCommand),
    /// Changes prepared queries.
    Query(QueryCommand),
    /// An agent's catalog write for its own node. Returns [`Reply::Superseded`] if it is outdated.
    Ordered {
        /// Position among the agent's writes.
        order: WriteOrder,
        /// The change.
        command: CatalogCommand,
    },
    /// Leader-internal: raises the format level once every server supports it. Returns [`Reply::Done`].
    RaiseFormat(FormatLevel),
    /// Changes tokens, policies or roles.
    Acl(AclCommand),
    /// Creates a sequential key. Returns [`Reply::Created`], or [`Reply::Locked`] for a lock.
    Sequence {
        /// If set, the write requires this lock to be held.
        fence: Option<LockToken>,
        /// The write, whose key is the prefix of the new one.
        write: KvCommand,
    },
    /// Leader-internal: sets the cluster ID unless there is one. Returns [`Reply::Done`].
    NameCluster(u64),
    /// Server-internal: changes the built-in CA, join tokens or enrolled nodes. Returns [`Reply::Done`].
    Identity(Box<IdentityCommand>),
    /// Leader-internal: a step of a live migration from Consul.
    Migration(Box<MigrationCommand>),
    /// Begins, renews or ends a login of the web UI.
    WebLogin(Box<WebLoginCommand>),
    /// Server-internal: adds an entry to the journal. Returns [`Reply::Done`].
    Journal(Box<JournalEvent>),
}

/// The position of a write among all writes of one agent.
///
/// An agent abandons a write whose outcome it does not learn, but a partitioned server may still deliver that write at
/// any time. So each write lists the older ones that are still awaited. Once it is applied, all other older writes are
/// rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteOrder {
    /// The agent's node.
    pub node: NodeId,
    /// Restart counter of the agent; below [`u64::MAX`].
    pub life: u64,
    /// Sequence number within one `life`.
    pub number: u64,
    /// Older writes of the same `life` that were still awaited when this one was sent. None touches the same rows as
    /// this one. At most [`super::MAX_OPEN_WRITES`].
    pub open: Vec<u64>,
    /// What format level 5 has added.
    pub optional: WriteOrderFields,
}

optional_fields! {
    /// The optional fields of an agent's write.
    pub struct WriteOrderFields {
        /// Why it removes an instance, if it does.
        1 => pub cause: RemovalCause,
    }
}

/// Precondition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Unconditional.
    Always,
    /// The row must not exist.
    Absent,
    /// The row's modify index must equal this (`cas=`). No row has index 0.
    At(Index),
}

impl Condition {
    /// The condition for a write with `cas=index`. Index 0 requires that the row not exist.
    pub const fn of_write(cas: Index) -> Condition {
        match cas {
            0 => Condition::Absent,
            index => Condition::At(index),
        }
    }

    /// Whether the condition holds for a row with modify index `existing`.
    pub fn holds(self, existing: Option<Index>) -> bool {
        match self {
            Condition::Always => true,
            Condition::Absent => existing.is_none(),
            Condition::At(index) => existing == Some(index),
        }
    }
}

/// A change to the KV store. All except reaping and locking return [`Reply::Took`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum KvCommand {
    /// Writes a key. Writing the same value and flags is a no-op and changes no index.
    Put {
        /// The key to write.
        key: Key,
        /// The new value.
        #[serde(with = "octets")]
        value: Bytes,
        /// Opaque client flags.
        flags: u64,
        /// If it does not hold, the reply is `Took(false)`.
        condition: Condition,
    },
    /// Deletes a key. Deleting a missing key succeeds, whatever the condition.
    Delete {
        /// The key to delete.
        key: Key,
        /// If it does not hold, the reply is `Took(false)`.
        condition: Condition,
    },
    /// Deletes every key with this prefix.
    DeleteTree {
        /// An empty prefix matches all keys.
        prefix: Key,
    },
    /// Writes a key that is deleted after `ttl` unless it is rewritten or refreshed. An identical write restarts the
    /// TTL; a write of another kind removes it.
    PutFor {
        /// The key to write.
        key: Key,
        /// The new value.
        #[serde(with = "octets")]
        value: Bytes,
        /// Opaque client flags.
        flags: u64,
        /// If it does not hold, the reply is `Took(false)`.
        condition: Condition,
        /// Time to live.
        ttl: Duration,
    },
    /// Acquires a key's lock for a session and writes the key. Returns [`Reply::Locked`], or `Took(false)` if another
    /// session holds it or a lock-delay is running. Reacquiring does not raise the lock index. Rejected if the session
    /// does not exist.
    Lock {
        /// The key to lock.
        key: Key,
        /// The new value.
        #[serde(with = "octets")]
        value: Bytes,
        /// Opaque client flags.
        flags: u64,
        /// The session that will hold the lock.
        session: SessionId,
    },
    /// Releases the lock, without lock-delay, and writes the key. `Took(false)` if the session does not hold it.
    Unlock {
        /// The key to unlock.
        key: Key,
        /// The new value.
        #[serde(with = "octets")]
        value: Bytes,
        /// Opaque client flags.
        flags: u64,
        /// The session that holds the lock.
        session: SessionId,
    },
    /// Reaps a batch of tombstones that are too old ([`super::kv::TOMBSTONE_LIFE`]) or too many, and frees a batch of
    /// rows from prefix deletions.
    ReapTombstones,
}

/// A change to the catalog.
#[expect(
    clippy::large_enum_variant,
    reason = "registrations are nearly all there is of these"
)]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CatalogCommand {
    /// Atomically creates or updates a node, an instance and checks. Unchanged rows keep their indexes.
    Register {
        /// The node.
        node: NodeSpec,
        /// Whether an existing node is updated.
        update: NodeUpdate,
        /// An instance on it.
        service: Option<ServiceSpec>,
        /// Checks to create or update. Those not named stay.
        checks: Vec<CheckSpec>,
    },
    /// Removes a node with all that belongs to it.
    DeregisterNode {
        /// Node name, case-insensitive.
        node: NodeName,
        /// Only if the node has this ID: a new node may have taken the name in the meantime.
        only_id: Option<NodeId>,
    },
    /// Removes one instance with its checks.
    DeregisterService {
        /// Node name, case-insensitive.
        node: NodeName,
        /// The id of the instance to remove.
        service: String,
    },
    /// Removes one check.
    DeregisterCheck {
        /// Node name, case-insensitive.
        node: NodeName,
        /// The id of the check to remove.
        check: String,
    },
}

/// Whether a registration updates an existing node (`SkipNodeUpdate`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeUpdate {
    /// Overwrite the node's row.
    Apply,
    /// Leave an existing node unchanged; create a missing one.
    Skip,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Applied, with no further result.
    Done,
    /// Whether a conditional change took effect.
    Took(bool),
    /// Rejected by the state machine, with the error message for the client.
    Refused(String),
    /// The lock was acquired, with this fencing token.
    Locked(LockToken),
    /// The fencing lock is no longer held, so nothing was changed. The text gives the reason.
    LockLost(String),
    /// The result of a transaction.
    Txn(TxnReply),
    /// Not applied: the agent had abandoned the write, or its node has since been removed.
    Superseded {
        /// Writes from this `life` or an earlier one may be rejected.
        life: u64,
    },
    /// The token, policy or role as it was written.
    Acl(AclRow),
    /// The new key of a sequence. During a migration also the ID that Consul chose for a session or prepared query.
    Created(Key),
    /// The auth method or binding rule as it was written, or the token of a login.
    Auth(AuthRow),
    /// A restore is complete, and has changed the cluster's own ACLs.
    Restored(Box<crate::acl::AclRestoreReport>),
    /// Rejected because of a token. The leader turns it into the request's error, so it is never sent.
    #[serde(skip)]
    Denied(muster_acl::Denial),
    /// The result of a transaction that reads trees, from [`State::apply_unlisted`](crate::State::apply_unlisted). The
    /// leader lists them, so it is never sent.
    #[serde(skip)]
    UnlistedTxn(crate::txn::TxnResult),
}

impl Reply {
    /// This reply with all rows of a transaction's trees.
    pub fn listed(self) -> Reply {
        match self {
            Reply::UnlistedTxn(result) => Reply::Txn(TxnReply::Done(result.into_rows())),
            other => other,
        }
    }

    /// Converts [`Reply::Done`] or [`Reply::Took`] to whether the command took effect.
    ///
    /// # Errors
    /// The error message, if the command was rejected.
    pub fn settled(self) -> Result<bool, String> {
        match self {
            Reply::Done
            | Reply::Locked(_)
            | Reply::Acl(_)
            | Reply::Auth(_)
            | Reply::Created(_)
            | Reply::Restored(_) => Ok(true),
            Reply::Took(took) => Ok(took),
            Reply::Refused(text) | Reply::LockLost(text) => Err(text),
            Reply::Denied(denial) => Err(denial.to_string()),
            Reply::Superseded { life } => Err(format!(
                "the write was superseded: life {life} of its agent is over"
            )),
            Reply::Txn(_) | Reply::UnlistedTxn(_) => Err("answer of another kind".to_owned()),
        }
    }
}

impl std::fmt::Display for Stamped {
    /// Omits the values, which may be secret or large.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "command stamped {}", self.at.as_unix_nanos())
    }
}
