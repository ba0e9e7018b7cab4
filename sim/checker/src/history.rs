//! What clients did and what they were told.

use std::sync::Arc;

/// A position in the store's log: Consul's index, etcd's revision.
pub type Index = u64;

/// Time since the start of the run, in nanoseconds, by one clock for all clients.
pub type Nanos = u64;

/// What the times of a history count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Clock {
    /// Nanoseconds.
    #[default]
    Time,
    /// The lines of a file that has no times.
    Lines,
    /// The entries of a file that has no times, and several entries on a line.
    Entries,
}

/// How fresh a read had to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// Linearizable under the leader's lease.
    Default,
    /// Linearizable after a round to a quorum.
    Consistent,
    /// Whatever the asked server has; not part of any linearizability claim.
    Stale,
}

/// What a client asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Write a value.
    Put {
        /// The value; within one history each value is best written once.
        value: Arc<str>,
    },
    /// Write a value if the key's `ModifyIndex` is `expect`; 0: if there is no such key.
    Cas {
        /// The value.
        value: Arc<str>,
        /// The index asked for.
        expect: Index,
    },
    /// Read the key.
    Get {
        /// How current the answer had to be.
        mode: Mode,
    },
    /// Remove the key.
    Delete,
    /// Remove the key if its `ModifyIndex` is `expect`.
    DeleteCas {
        /// The index asked for.
        expect: Index,
    },
    /// These clauses take effect one after the other at one moment, or none does. Compare-and-set by value, locks and
    /// sessions are written as transactions, too. Its outcome is [`Outcome::Wrote`], even if it only reads.
    Transaction(Arc<[Clause]>),
}

/// One part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clause {
    /// The key; the session's ID for [`Verb::CreateSession`] and [`Verb::DestroySession`].
    pub key: Arc<str>,
    /// What is done with it.
    pub verb: Verb,
}

/// What a clause does. A transaction is refused if a check, an acquire or a release in it fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verb {
    /// Writes a value. Whoever holds the key keeps it.
    Put(Arc<str>),
    /// Removes the key, and with it its lock.
    Delete,
    /// Showed this entry, or that there is none.
    Read(Option<Found>),
    /// Showed that this session holds the key, or that none does.
    ReadHolder(Option<Arc<str>>),
    /// The key has to have this value, or not to exist.
    CheckValue(Option<Arc<str>>),
    /// The key has to have this `ModifyIndex`; 0: not to exist.
    CheckIndex(Index),
    /// Locks the key for this session, which has to be alive. No other may hold the key.
    Acquire(Arc<str>),
    /// Unlocks the key, which this session has to hold.
    Release(Arc<str>),
    /// The session begins.
    CreateSession(SessionRules),
    /// The session ends, and loses its locks.
    DestroySession,
}

/// How a session ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SessionRules {
    /// Whether it may end by itself, at any time: it has a TTL or health checks.
    pub expires: bool,
    /// Whether the keys that it holds are deleted when it ends.
    pub deletes: bool,
}

impl Verb {
    /// Whether it may change the state.
    pub fn writes(&self) -> bool {
        !matches!(self, Verb::Read(_) | Verb::ReadHolder(_) | Verb::CheckValue(_) | Verb::CheckIndex(_))
    }

    /// Whether it can be the reason for a refusal.
    pub fn is_condition(&self) -> bool {
        matches!(self, Verb::CheckValue(_) | Verb::CheckIndex(_) | Verb::Acquire(_) | Verb::Release(_))
    }
}

impl Action {
    /// A transaction whose clauses are all about one key.
    pub fn on_key(key: &Arc<str>, verbs: impl IntoIterator<Item = Verb>) -> Action {
        Action::Transaction(verbs.into_iter().map(|verb| Clause { key: key.clone(), verb }).collect())
    }

    /// Its clauses, if it is a transaction.
    pub fn clauses(&self) -> &[Clause] {
        if let Action::Transaction(clauses) = self { clauses } else { &[] }
    }

    /// Whether it may change the state.
    pub fn writes(&self) -> bool {
        match self {
            Action::Put { .. } | Action::Cas { .. } | Action::Delete | Action::DeleteCas { .. } => true,
            Action::Get { .. } => false,
            Action::Transaction(clauses) => clauses.iter().any(|clause| clause.verb.writes()),
        }
    }

    /// The value it writes, if it writes one and is no transaction.
    pub fn value(&self) -> Option<&Arc<str>> {
        match self {
            Action::Put { value } | Action::Cas { value, .. } => Some(value),
            Action::Get { .. } | Action::Delete | Action::DeleteCas { .. } | Action::Transaction(_) => None,
        }
    }
}

/// An entry as a read showed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The value.
    pub value: Arc<str>,
    /// `ModifyIndex`; 0 if it was not told.
    pub modify: Index,
    /// `CreateIndex`.
    pub create: Index,
}

/// What the answer's headers said.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Headers {
    /// `X-Consul-Index`; 0 if there was none.
    pub index: Index,
    /// `X-Consul-Lastcontact`, in milliseconds.
    pub last_contact_ms: Option<u64>,
    /// `X-Consul-Knownleader`.
    pub known_leader: Option<bool>,
}

/// How a request ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// A write was answered.
    Wrote {
        /// When the answer arrived.
        at: Nanos,
        /// Whether it says that the write took effect.
        took: bool,
    },
    /// A read was answered.
    Read {
        /// When the answer arrived.
        at: Nanos,
        /// The entry, `None` if there was no such key.
        found: Option<Found>,
        /// The answer's headers.
        headers: Headers,
    },
    /// It certainly did not happen and never will.
    Failed,
    /// It may have happened, may happen later, or never.
    Unknown,
}

/// One request of one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// Who asked. A client has one request under way at a time.
    pub client: u32,
    /// The agent that was asked.
    pub asked: Arc<str>,
    /// The key; the first one of a transaction.
    pub key: Arc<str>,
    /// The request.
    pub action: Action,
    /// When it was sent.
    pub invoked: Nanos,
    /// How it ended.
    pub outcome: Outcome,
}

impl Operation {
    /// When it was answered; `None` if it never was.
    pub fn returned(&self) -> Option<Nanos> {
        match self.outcome {
            Outcome::Wrote { at, .. } | Outcome::Read { at, .. } => Some(at),
            Outcome::Failed | Outcome::Unknown => None,
        }
    }

    /// The keys and values that it asks to write.
    pub fn puts(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
        let clauses = self.action.clauses().iter();
        let put = clauses.filter_map(|clause| if let Verb::Put(value) = &clause.verb { Some((&clause.key, value)) } else { None });
        self.action.value().map(|value| (&self.key, value)).into_iter().chain(put)
    }

    /// Whether it was answered that it had no effect, because a condition failed.
    pub fn is_refused(&self) -> bool {
        matches!(self.outcome, Outcome::Wrote { took: false, .. })
    }

    /// Whether linearizability is claimed for it: everything but stale reads.
    pub fn is_linearizable(&self) -> bool {
        !matches!(self.action, Action::Get { mode: Mode::Stale })
    }
}

/// Everything that clients did in one run, in no particular order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The operations.
    pub operations: Vec<Operation>,
}
