//! A KV entry, with its optional lock and TTL.

use muster_model::heap_size::HeapSize;
use muster_model::heap_size_by_fields;
use muster_model::{Index, Key, LockToken, SessionId};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// One key with its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The key.
    pub key: Key,
    /// The value, without spare capacity.
    #[serde(with = "serde_bytes")]
    pub value: Box<[u8]>,
    /// Opaque client flags.
    pub flags: u64,
    /// Lock and TTL; `None` if the key never had either.
    pub hold: Option<Box<LockAndTtl>>,
    /// Index at which the key was created.
    pub create_index: Index,
    /// Index of the last modification.
    pub modify_index: Index,
}

/// A key's lock and TTL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockAndTtl {
    /// Number of lock acquisitions since the key was created.
    pub lock_index: u64,
    /// The session that holds the lock.
    pub session: Option<SessionId>,
    /// Time to live after the last write or refresh.
    pub ttl: Option<Duration>,
}

impl LockAndTtl {
    /// The stored form: `None` if all fields are unset.
    pub(super) fn kept(self) -> Option<Box<LockAndTtl>> {
        (self != LockAndTtl::default()).then(|| Box::new(self))
    }
}

impl Entry {
    /// Number of lock acquisitions since the key was created.
    pub fn lock_index(&self) -> u64 {
        self.hold.as_ref().map_or(0, |hold| hold.lock_index)
    }

    /// The session that holds the lock.
    pub fn session(&self) -> Option<SessionId> {
        self.hold.as_ref().and_then(|hold| hold.session)
    }

    /// Time to live after the last write or refresh; `None` if the key does not expire.
    pub fn ttl(&self) -> Option<Duration> {
        self.hold.as_ref().and_then(|hold| hold.ttl)
    }

    /// The fencing token of the current lock holder.
    pub fn token(&self) -> Option<LockToken> {
        let session = self.session()?;
        Some(LockToken {
            session,
            key: self.key.clone(),
            create_index: self.create_index,
            lock_index: self.lock_index(),
        })
    }
}

heap_size_by_fields!(Entry { key, value, hold; flags, create_index, modify_index });

impl HeapSize for LockAndTtl {
    fn heap_size(&self) -> usize {
        0
    }
}
