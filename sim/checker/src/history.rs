//! Client histories: invocations and their results.

use std::sync::Arc;

/// A position in the store's log: Consul's index, etcd's revision.
pub type Index = u64;

/// Time since the start of the run, in nanoseconds, by one clock for all clients.
pub type Nanos = u64;

/// The unit of a history's times.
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
    /// Linearizable, perhaps under the leader's lease.
    Default,
    /// Linearizable by a round trip to a quorum.
    Consistent,
    /// Served from any server's local state; not claimed to be linearizable.
    Stale,
}

/// The request of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Write a value.
    Put {
        /// Checking is fastest if each value is written once per history.
        value: Arc<str>,
    },
    /// Write a value if the key's `ModifyIndex` is `expect`; 0: if there is no such key.
    Cas {
        /// The value to write.
        value: Arc<str>,
        /// The expected `ModifyIndex`.
        expect: Index,
    },
    /// Read the key.
    Get {
        /// The consistency mode.
        mode: Mode,
    },
    /// Remove the key.
    Delete,
    /// Remove the key if its `ModifyIndex` is `expect`.
    DeleteCas {
        /// The expected `ModifyIndex`.
        expect: Index,
    },
    /// These clauses apply in order and atomically. Compare-and-set by value, locks and sessions are written as
    /// transactions, too. Its outcome is [`Outcome::Wrote`], even if it only reads.
    Transaction(Arc<[Clause]>),
}

/// One part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clause {
    /// The key; the session's ID for [`Verb::CreateSession`] and [`Verb::DestroySession`].
    pub key: Arc<str>,
    /// The operation on that key.
    pub verb: Verb,
}

/// The operation of a clause. A transaction is rolled back if a check, an acquire or a release in it fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verb {
    /// Writes a value. A lock on the key is kept.
    Put(Arc<str>),
    /// Adds to the end of the value. A key that does not exist is created.
    Append(Arc<str>),
    /// Removes the key, and with it its lock.
    Delete,
    /// Returned this entry; `None` if the key was absent.
    Read(Option<Found>),
    /// Returned this session as the key's holder; `None` if it was unlocked.
    ReadHolder(Option<Arc<str>>),
    /// The key has to have this value, or not to exist.
    CheckValue(Option<Arc<str>>),
    /// The key has to have this `ModifyIndex`; 0: not to exist.
    CheckIndex(Index),
    /// Locks the key for this session, which has to be alive. No other may hold the key.
    Acquire(Arc<str>),
    /// Unlocks the key, which this session has to hold.
    Release(Arc<str>),
    /// Creates the session.
    CreateSession(SessionRules),
    /// Destroys the session and releases its locks.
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
        !matches!(
            self,
            Verb::Read(_) | Verb::ReadHolder(_) | Verb::CheckValue(_) | Verb::CheckIndex(_)
        )
    }

    /// Whether it can fail the transaction.
    pub fn is_condition(&self) -> bool {
        matches!(
            self,
            Verb::CheckValue(_) | Verb::CheckIndex(_) | Verb::Acquire(_) | Verb::Release(_)
        )
    }
}

impl Action {
    /// A transaction whose clauses are all about one key.
    pub fn on_key(key: &Arc<str>, verbs: impl IntoIterator<Item = Verb>) -> Action {
        Action::Transaction(
            verbs
                .into_iter()
                .map(|verb| Clause {
                    key: key.clone(),
                    verb,
                })
                .collect(),
        )
    }

    /// The clauses of a transaction; empty for any other action.
    pub fn clauses(&self) -> &[Clause] {
        if let Action::Transaction(clauses) = self {
            clauses
        } else {
            &[]
        }
    }

    /// Whether it may change the state.
    pub fn writes(&self) -> bool {
        match self {
            Action::Put { .. } | Action::Cas { .. } | Action::Delete | Action::DeleteCas { .. } => {
                true
            }
            Action::Get { .. } => false,
            Action::Transaction(clauses) => clauses.iter().any(|clause| clause.verb.writes()),
        }
    }

    /// The value that a single-key write stores; `None` for any other action.
    pub fn value(&self) -> Option<&Arc<str>> {
        match self {
            Action::Put { value } | Action::Cas { value, .. } => Some(value),
            Action::Get { .. }
            | Action::Delete
            | Action::DeleteCas { .. }
            | Action::Transaction(_) => None,
        }
    }
}

/// An entry as a read returned it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The value that was read.
    pub value: Arc<str>,
    /// `ModifyIndex`; 0 if unknown.
    pub modify: Index,
    /// `CreateIndex`.
    pub create: Index,
}

/// Consul's response headers.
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
        /// When the response arrived.
        at: Nanos,
        /// Whether the response reports that the write took effect.
        took: bool,
    },
    /// A read was answered.
    Read {
        /// When the response arrived.
        at: Nanos,
        /// The entry, `None` if there was no such key.
        found: Option<Found>,
        /// The response's headers.
        headers: Headers,
    },
    /// It certainly had no effect and never will.
    Failed,
    /// It may have happened, may happen later, or never.
    Unknown,
}

/// One request of one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The client's number. A client has one request in flight at a time.
    pub client: u32,
    /// The agent that received the request.
    pub asked: Arc<str>,
    /// The key; the first one of a transaction.
    pub key: Arc<str>,
    /// The request.
    pub action: Action,
    /// When the request was sent.
    pub invoked: Nanos,
    /// The response, or the lack of one.
    pub outcome: Outcome,
}

impl Operation {
    /// When the response arrived; `None` if none did.
    pub fn returned(&self) -> Option<Nanos> {
        match self.outcome {
            Outcome::Wrote { at, .. } | Outcome::Read { at, .. } => Some(at),
            Outcome::Failed | Outcome::Unknown => None,
        }
    }

    pub(crate) fn returned_mut(&mut self) -> Option<&mut Nanos> {
        match &mut self.outcome {
            Outcome::Wrote { at, .. } | Outcome::Read { at, .. } => Some(at),
            Outcome::Failed | Outcome::Unknown => None,
        }
    }

    /// The keys and values that it writes if it succeeds.
    pub fn puts(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
        let clauses = self.action.clauses().iter();
        let put = clauses.filter_map(|clause| {
            if let Verb::Put(value) = &clause.verb {
                Some((&clause.key, value))
            } else {
                None
            }
        });
        self.action
            .value()
            .map(|value| (&self.key, value))
            .into_iter()
            .chain(put)
    }

    /// The keys that it appends to if it succeeds, each with the appended text.
    pub fn appends(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
        self.action.clauses().iter().filter_map(|it| {
            if let Verb::Append(suffix) = &it.verb {
                Some((&it.key, suffix))
            } else {
                None
            }
        })
    }

    /// Whether the response reported a failed condition, so that it had no effect.
    pub fn is_refused(&self) -> bool {
        matches!(self.outcome, Outcome::Wrote { took: false, .. })
    }

    /// Whether linearizability is claimed for it: everything but stale reads.
    pub fn is_linearizable(&self) -> bool {
        !matches!(self.action, Action::Get { mode: Mode::Stale })
    }
}

/// All client operations of one run, in no particular order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// One entry per client request.
    pub operations: Vec<Operation>,
}
