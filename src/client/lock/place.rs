//! The common interface of a mutex and a semaphore: a slot that a session can hold.

use super::mutex::Mutex;
use super::semaphore::Semaphore;
use crate::HttpResponse;
use crate::message::decoded;
use crate::remote::{AgentTransport, RemoteAgent, RemoteError};
use crate::target::QueryParams;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use std::sync::OnceLock;
use std::time::Duration;

/// A KV entry from the HTTP API.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyRow {
    /// The full key.
    pub key: String,
    /// The number that the writer has stored with the value.
    pub flags: u64,
    /// The ID of the session that holds the key, if any.
    #[serde(default)]
    pub session: Option<String>,
    /// In Base64; `None` if the value is empty.
    pub value: Option<String>,
    /// The index of the last change.
    pub modify_index: u64,
}

impl KeyRow {
    /// The decoded value.
    pub fn bytes(&self) -> Result<Vec<u8>, RemoteError> {
        let decoded = STANDARD.decode(self.value.as_deref().unwrap_or(""));
        decoded.map_err(|e| {
            RemoteError::Lasting(format!("the value of {} is not base64: {e}", self.key))
        })
    }
}

/// The entries of a response; empty for a 404.
pub fn rows(response: &HttpResponse) -> Result<Vec<KeyRow>, RemoteError> {
    if response.status == 404 {
        Ok(Vec::new())
    } else {
        decoded(&response.body).map_err(RemoteError::Lasting)
    }
}

/// A linearizable blocking query that returns after a change past `index`.
pub fn wait_query(index: Option<u64>, wait: Duration) -> QueryParams {
    let wait = index.map(|_| format!("{}ms", wait.as_millis()));
    QueryParams::default()
        .with("consistent", "true")
        .with_some("index", index)
        .with_some("wait", wait)
}

/// The error for an unrelated key at the lock's path.
pub fn conflict(key: &str, what: &str) -> RemoteError {
    RemoteError::Lasting(format!(
        "the key {key} exists and is not {what}: choose another prefix, or delete it if nobody uses it"
    ))
}

/// A slot that we hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldPlace {
    /// The key that our session holds.
    pub key: String,
    /// The fencing token, if the agent issues them.
    pub token: Option<String>,
}

/// The outcome of an attempt to acquire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcquireResult {
    /// Acquired.
    Ours(HeldPlace),
    /// All slots are taken. Holds the index to block on.
    Full(u64),
    /// In the lock-delay of a holder that was lost.
    Delayed,
}

/// The result of reading a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockObservation {
    /// Whether we hold it.
    pub ours: bool,
    /// The holder of a mutex.
    pub holder: Option<String>,
    /// The index to block on.
    pub index: u64,
}

/// A mutex or semaphore, as one session sees it.
pub enum LockPlace<T> {
    /// A lock with one holder at a time.
    Mutex(Mutex<T>),
    /// A lock with several holders at once.
    Semaphore(Semaphore<T>),
}

impl<T: AgentTransport> LockPlace<T> {
    /// The lock below `prefix` for `limit` holders.
    pub fn new(
        agent: RemoteAgent<T>,
        prefix: &str,
        limit: u64,
        value: &str,
        session: &str,
    ) -> Self {
        let (prefix, value, session) = (prefix.to_owned(), value.to_owned(), session.to_owned());
        match limit {
            1 => LockPlace::Mutex(Mutex {
                agent,
                key: format!("{prefix}/.lock"),
                value,
                session,
            }),
            limit => LockPlace::Semaphore(Semaphore {
                agent,
                prefix,
                limit,
                value,
                session,
                contender: OnceLock::new(),
            }),
        }
    }

    /// Tries to acquire it; see `Mutex::attempt` and `Semaphore::attempt`.
    pub async fn attempt(
        &self,
        index: Option<u64>,
        wait: Duration,
    ) -> Result<AcquireResult, RemoteError> {
        match self {
            LockPlace::Mutex(mutex) => mutex.attempt(index, wait).await,
            LockPlace::Semaphore(semaphore) => semaphore.attempt(index, wait).await,
        }
    }

    /// Reads whether we hold it.
    pub async fn observe(
        &self,
        index: Option<u64>,
        wait: Duration,
    ) -> Result<LockObservation, RemoteError> {
        match self {
            LockPlace::Mutex(mutex) => mutex.observe(index, wait).await,
            LockPlace::Semaphore(semaphore) => semaphore.observe(index, wait).await,
        }
    }

    /// Fails with [`RemoteError::Lasting`] if the servers refuse the fencing `token`.
    pub async fn verify(&self, token: &str) -> Result<(), RemoteError> {
        let agent = match self {
            LockPlace::Mutex(mutex) => &mutex.agent,
            LockPlace::Semaphore(semaphore) => &semaphore.agent,
        };
        let query = QueryParams::default().with("token", token);
        let verified = agent.ask("GET", "/v1/lock/verify", query, Vec::new());
        verified.await.map(drop)
    }

    /// Releases it if we hold it.
    pub async fn release(&self) -> Result<(), RemoteError> {
        match self {
            LockPlace::Mutex(mutex) => mutex.release().await,
            LockPlace::Semaphore(semaphore) => semaphore.release().await,
        }
    }
}
