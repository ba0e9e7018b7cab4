//! The journal: a bounded record of what has happened to the cluster.
//!
//! Most entries follow from a command's effect, so they need no write of their own. Like the identity table it
//! describes the cluster and not its data: archives omit it, and a restore keeps it.

mod access;

pub use access::{AccessChange, AccessObject, JournalAuthor};

use super::{AppliedAt, Command, KvCommand, State};
use imbl::Vector;
use muster_model::{FormatLevel, Index, Key, NodeName, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Of a name or a prefix in an entry.
const MAX_TEXT_BYTES: usize = 256;

/// Something that has happened. New variants go at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JournalEvent {
    /// A server has become the leader.
    Elected {
        /// Its name.
        leader: NodeName,
        /// Its term.
        term: u64,
    },
    /// The leader has marked a node as failed.
    NodeFailed(NodeName),
    /// A failed node is alive again.
    NodeReturned(NodeName),
    /// A node with an agent was removed from the catalog.
    NodeRemoved(NodeName),
    /// An instance was removed from the catalog.
    InstanceRemoved {
        /// Its node.
        node: NodeName,
        /// Its service's name.
        service: Arc<str>,
        /// Its ID.
        id: Arc<str>,
        /// Why.
        cause: RemovalCause,
    },
    /// A recursive delete.
    KeysDeleted {
        /// The prefix that all of them had.
        prefix: Key,
        /// How many.
        count: u64,
    },
    /// A snapshot restore, or the switch of a migration, has replaced the state.
    Restored,
    /// A server has found or repaired damage.
    Incident {
        /// The server.
        node: NodeName,
        /// See [`muster_model::IncidentKind::code`].
        code: Arc<str>,
    },
    /// A server was added to the Raft configuration.
    ServerAdded(NodeName),
    /// A server was removed from the Raft configuration.
    ServerRemoved(NodeName),
    /// A session has ended while it held locks.
    LockLost {
        /// The first of its keys.
        key: Key,
        /// How many more it held.
        others: u64,
        /// The session's node.
        node: NodeName,
        /// Why the session has ended.
        cause: SessionEnd,
    },
    /// A change of who may do what.
    Access {
        /// What kind of thing has changed.
        object: AccessObject,
        /// Its name or ID, never a secret. Empty if there is only one.
        name: Arc<str>,
        /// How.
        change: AccessChange,
    },
}

impl JournalEvent {
    pub(super) fn needs(&self) -> FormatLevel {
        match self {
            JournalEvent::Access { .. } => FormatLevel::AUTHORED_JOURNAL,
            _ => FormatLevel::JOURNAL,
        }
    }
}

/// Why a session has ended. New variants go at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionEnd {
    /// A request has destroyed it.
    Destroyed,
    /// It was not renewed within its TTL.
    Expired,
    /// The check with this ID has become critical.
    CheckFailed(Arc<str>),
    /// The check with this ID was deregistered.
    CheckRemoved(Arc<str>),
    /// Its node was removed from the catalog.
    NodeRemoved,
    /// A migration could not keep it.
    Migration,
}

/// Why an instance was removed. New variants go at the end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemovalCause {
    /// Its agent has removed it, and is of a release that gives no reason.
    #[default]
    Agent,
    /// A request to its agent.
    Deregistered,
    /// A check was critical for longer than `deregister_critical_service_after`.
    Critical,
    /// Its container has stopped.
    Container,
    /// Anti-entropy: its agent has no such registration.
    Unregistered,
    /// It is critical, and its token may not say so.
    TokenDenied,
    /// A request to the catalog, or a transaction.
    Catalog,
    /// Its node was removed.
    Node,
}

/// An event with the command that caused or recorded it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    /// The index of the log entry that recorded it.
    pub index: Index,
    /// The time of that entry.
    pub at: Timestamp,
    /// What happened.
    pub event: JournalEvent,
    /// The section of level 5 has no place for it.
    #[serde(skip)]
    pub author: Option<JournalAuthor>,
}

/// Each class has a bound of its own, so that a deployment cannot push out an election.
#[derive(Debug, Clone, Copy)]
enum JournalClass {
    Servers,
    Nodes,
    Instances,
    Keys,
    Locks,
    Tokens,
    Access,
}

impl JournalClass {
    const ALL: [JournalClass; 7] = [
        JournalClass::Servers,
        JournalClass::Nodes,
        JournalClass::Instances,
        JournalClass::Keys,
        JournalClass::Locks,
        JournalClass::Tokens,
        JournalClass::Access,
    ];

    const fn max_entries(self) -> usize {
        match self {
            JournalClass::Servers | JournalClass::Keys => 256,
            JournalClass::Nodes
            | JournalClass::Locks
            | JournalClass::Tokens
            | JournalClass::Access => 1_024,
            JournalClass::Instances => 2_048,
        }
    }

    const fn of(event: &JournalEvent) -> JournalClass {
        match event {
            JournalEvent::Elected { .. }
            | JournalEvent::Restored
            | JournalEvent::Incident { .. }
            | JournalEvent::ServerAdded(_)
            | JournalEvent::ServerRemoved(_) => JournalClass::Servers,
            JournalEvent::NodeFailed(_)
            | JournalEvent::NodeReturned(_)
            | JournalEvent::NodeRemoved(_) => JournalClass::Nodes,
            JournalEvent::InstanceRemoved { .. } => JournalClass::Instances,
            JournalEvent::KeysDeleted { .. } => JournalClass::Keys,
            JournalEvent::LockLost { .. } => JournalClass::Locks,
            JournalEvent::Access {
                object: AccessObject::Token,
                ..
            } => JournalClass::Tokens,
            JournalEvent::Access { .. } => JournalClass::Access,
        }
    }
}

/// The entries by class, oldest first. Behind one pointer, because the state is cloned for every batch.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterJournal(Arc<[Vector<Arc<JournalEntry>>; JournalClass::ALL.len()]>);

impl ClusterJournal {
    /// All entries, class by class.
    pub fn entries(&self) -> impl Iterator<Item = &Arc<JournalEntry>> {
        self.0.iter().flatten()
    }

    /// The time before which entries may have been dropped to make room.
    pub fn complete_since(&self) -> Option<Timestamp> {
        let classes = JournalClass::ALL.into_iter().zip(self.0.iter());
        let full = classes.filter(|(class, entries)| entries.len() == class.max_entries());
        full.filter_map(|(_, entries)| Some(entries.front()?.at))
            .max()
    }

    pub(super) fn record(&mut self, at: AppliedAt, event: JournalEvent) {
        // Older servers keep no journal, and the state must be the same on all.
        if at.format >= event.needs() {
            self.push(Arc::new(JournalEntry {
                index: at.index,
                at: at.at,
                event,
                author: None,
            }));
        }
    }

    /// Names the author of what the command at `index` has recorded. The failures and removals that follow from a
    /// command have none.
    pub(super) fn attribute(&mut self, index: Index, author: &JournalAuthor) {
        use JournalClass::{Access, Keys, Servers, Tokens};

        for class in [Servers, Keys, Tokens, Access] {
            if self.0[class as usize]
                .back()
                .is_some_and(|it| it.index == index)
            {
                let entry = Arc::make_mut(&mut self.0)[class as usize].back_mut();
                Arc::make_mut(entry.expect("it was just read")).author = Some(author.clone());
            }
        }
    }

    pub(super) fn push(&mut self, entry: Arc<JournalEntry>) {
        let class = JournalClass::of(&entry.event);
        let entries = &mut Arc::make_mut(&mut self.0)[class as usize];

        if entries.len() == class.max_entries() {
            entries.pop_front();
        }
        entries.push_back(entry);
    }
}

/// The start of a user's text, which may be as long as a request.
pub(super) fn bounded_text(text: &str) -> Arc<str> {
    text[..text.floor_char_boundary(MAX_TEXT_BYTES)].into()
}

impl State {
    /// What has happened to the cluster.
    pub fn journal(&self) -> &ClusterJournal {
        &self.journal
    }

    /// Records that a session on `node` has ended while it held `keys`.
    pub(super) fn note_lost_locks(
        &mut self,
        at: AppliedAt,
        keys: &[Key],
        node: &NodeName,
        cause: &SessionEnd,
    ) {
        // A shortened key might be one that other tokens may read.
        let Some(key) = keys.iter().find(|key| key.len() <= MAX_TEXT_BYTES) else {
            return;
        };

        let event = JournalEvent::LockLost {
            key: key.clone(),
            others: keys.len() as u64 - 1,
            node: node.clone(),
            cause: cause.clone(),
        };
        self.journal.record(at, event);
    }

    /// Records the recursive deletes of `command`, before which there were `keys_before` keys.
    pub(super) fn note_deleted_keys(
        &mut self,
        at: AppliedAt,
        command: &Command,
        keys_before: usize,
    ) {
        let count = keys_before.saturating_sub(self.kv.len()) as u64;
        if count == 0 {
            return;
        }

        let prefixes = command.kv_writes().filter_map(|write| match write {
            KvCommand::DeleteTree { prefix } => Some(&prefix[..prefix.len().min(MAX_TEXT_BYTES)]),
            _ => None,
        });

        let common = prefixes.reduce(|one, other| {
            let length = one
                .iter()
                .zip(other)
                .take_while(|(one, other)| one == other)
                .count();
            &one[..length]
        });
        if let Some(prefix) = common.map(Key::new) {
            self.journal
                .record(at, JournalEvent::KeysDeleted { prefix, count });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::CheckSpec;
    use crate::nodes::NodeSpec;
    use crate::{CatalogCommand, Condition, NodeUpdate, Stamped};
    use muster_model::ServiceSpec;

    fn node() -> NodeName {
        NodeName::parse("n1").unwrap()
    }

    fn register(check: CheckSpec, service: &str) -> Command {
        Command::Catalog(CatalogCommand::Register {
            node: NodeSpec {
                id: None,
                name: node(),
                address: "192.0.2.1".to_owned(),
                tagged_addresses: Default::default(),
                meta: Default::default(),
                optional: Default::default(),
            },
            update: NodeUpdate::Apply,
            service: Some(ServiceSpec::new(service, service)),
            checks: vec![check],
        })
    }

    fn applied(level: FormatLevel, commands: impl IntoIterator<Item = Command>) -> State {
        let mut state = State::default();
        let commands = [Command::RaiseFormat(level)].into_iter().chain(commands);

        for (index, command) in (1..).zip(commands) {
            state.apply(
                index,
                &Stamped::new(Timestamp::from_unix_nanos(index), command),
            );
        }
        state
    }

    fn eventful() -> [Command; 8] {
        let put = Command::Kv(KvCommand::Put {
            key: "app/a".into(),
            value: "1".into(),
            flags: 0,
            condition: Condition::Always,
        });
        let delete = || {
            Command::Kv(KvCommand::DeleteTree {
                prefix: "app/".into(),
            })
        };

        [
            register(CheckSpec::serf_alive(), "web"),
            register(CheckSpec::serf_failed(), "db"),
            register(CheckSpec::serf_alive(), "db"),
            Command::Catalog(CatalogCommand::DeregisterService {
                node: node(),
                service: "web".to_owned(),
            }),
            Command::Catalog(CatalogCommand::DeregisterNode {
                node: node(),
                only_id: None,
            }),
            put,
            delete(),
            delete(),
        ]
    }

    #[test]
    fn effects_are_recorded_with_their_cause_and_survive_a_snapshot() {
        let state = applied(FormatLevel::JOURNAL, eventful());
        let removed = |name: &str, cause| JournalEvent::InstanceRemoved {
            node: node(),
            service: name.into(),
            id: name.into(),
            cause,
        };
        let deleted = JournalEvent::KeysDeleted {
            prefix: "app/".into(),
            count: 1,
        };

        assert_eq!(
            Vec::from_iter(
                state
                    .journal()
                    .entries()
                    .map(|it| (it.index, it.event.clone()))
            ),
            [
                (3, JournalEvent::NodeFailed(node())),
                (4, JournalEvent::NodeReturned(node())),
                (6, JournalEvent::NodeRemoved(node())),
                (5, removed("web", RemovalCause::Catalog)),
                (6, removed("db", RemovalCause::Node)),
                (8, deleted),
            ]
        );
        assert_eq!(
            State::decode(&state.encode()).unwrap().journal,
            state.journal
        );
    }

    #[test]
    fn a_cluster_with_older_servers_keeps_none() {
        let state = applied(FormatLevel::LAST_IMMEDIATE, eventful());
        assert_eq!(state.journal().entries().count(), 0);
    }

    #[test]
    fn a_flood_of_one_class_leaves_the_others() {
        let flood =
            (0..2_000).map(|_| Command::Journal(Box::new(JournalEvent::NodeFailed(node()))));
        let first = Command::Journal(Box::new(JournalEvent::Restored));
        let state = applied(FormatLevel::JOURNAL, [first].into_iter().chain(flood));

        let journal = state.journal();
        assert_eq!(journal.entries().count(), 1 + 1_024);
        assert_eq!(
            journal.entries().next().unwrap().event,
            JournalEvent::Restored
        );
        assert_eq!(
            journal.complete_since(),
            Some(Timestamp::from_unix_nanos(979))
        );
    }
}
