//! What a mutex and a semaphore have in common: a place that a session may hold.

use super::mutex::Mutex;
use super::semaphore::Semaphore;
use crate::cli::client::{QueryParams, decoded};
use crate::cli::http::{HttpAddress, HttpResponse};
use crate::cli::remote::{AgentTransport, RemoteAgent, RemoteError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use std::sync::OnceLock;
use std::time::Duration;

/// A key as the store has it.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct KeyRow {
    pub(super) key: String,
    pub(super) flags: u64,
    #[serde(default)]
    pub(super) session: Option<String>,
    pub(super) value: Option<String>,
    pub(super) modify_index: u64,
}

impl KeyRow {
    /// Its value.
    pub(super) fn bytes(&self) -> Result<Vec<u8>, RemoteError> {
        let decoded = STANDARD.decode(self.value.as_deref().unwrap_or(""));
        decoded.map_err(|e| RemoteError::Lasting(format!("the value of {} is not base64: {e}", self.key)))
    }
}

/// The keys of an answer; none if there is nothing there.
pub(super) fn rows(response: &HttpResponse) -> Result<Vec<KeyRow>, RemoteError> {
    if response.status == 404 { Ok(Vec::new()) } else { decoded(&response.body).map_err(RemoteError::Lasting) }
}

/// A linearizable read, kept open until what is read has changed since `index`.
pub(super) fn wait_query(index: Option<u64>, wait: Duration) -> QueryParams {
    let wait = index.map(|_| format!("{}ms", wait.as_millis()));
    QueryParams::default().with("consistent", "true").with_some("index", index).with_some("wait", wait)
}

/// Somebody else's key where ours would be.
pub(super) fn conflict(key: &str, what: &str) -> RemoteError {
    RemoteError::Lasting(format!("the key {key} exists and is not {what}: choose another prefix, or delete it if nobody uses it"))
}

/// A place that is ours.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HeldPlace {
    /// The key that our session holds.
    pub(super) key: String,
    /// The fencing token, where the agent gives one.
    pub(super) token: Option<String>,
}

/// What came of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AcquireResult {
    /// The place is ours.
    Ours(HeldPlace),
    /// Others have all there is; the index to wait past.
    Full(u64),
    /// Nobody has it and nobody may, yet: its last holder was lost, and the lock-delay runs.
    Delayed,
}

/// A look at a place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LockObservation {
    /// Whether it is ours.
    pub(super) ours: bool,
    /// Whose it is, where one alone can have it.
    pub(super) holder: Option<String>,
    /// The index to wait past.
    pub(super) index: u64,
}

/// A place to hold, as one session sees it.
pub(super) enum LockPlace<T = HttpAddress> {
    /// A lock with one holder.
    Mutex(Mutex<T>),
    /// A lock with several holders at once.
    Semaphore(Semaphore<T>),
}

impl<T: AgentTransport> LockPlace<T> {
    /// The place below `prefix` for `limit` holders.
    pub(super) fn new(agent: RemoteAgent<T>, prefix: &str, limit: u64, value: &str, session: &str) -> Self {
        let (prefix, value, session) = (prefix.to_owned(), value.to_owned(), session.to_owned());
        match limit {
            1 => LockPlace::Mutex(Mutex { agent, key: format!("{prefix}/.lock"), value, session }),
            limit => LockPlace::Semaphore(Semaphore { agent, prefix, limit, value, session, contender: OnceLock::new() }),
        }
    }

    /// Tries to take it, see [`Mutex::attempt`] and [`Semaphore::attempt`].
    pub(super) async fn attempt(&self, index: Option<u64>, wait: Duration) -> Result<AcquireResult, RemoteError> {
        match self {
            LockPlace::Mutex(mutex) => mutex.attempt(index, wait).await,
            LockPlace::Semaphore(semaphore) => semaphore.attempt(index, wait).await,
        }
    }

    /// Looks whose it is.
    pub(super) async fn look(&self, index: Option<u64>, wait: Duration) -> Result<LockObservation, RemoteError> {
        match self {
            LockPlace::Mutex(mutex) => mutex.look(index, wait).await,
            LockPlace::Semaphore(semaphore) => semaphore.look(index, wait).await,
        }
    }

    /// Gives it back, if it is ours.
    pub(super) async fn release(&self) -> Result<(), RemoteError> {
        match self {
            LockPlace::Mutex(mutex) => mutex.release().await,
            LockPlace::Semaphore(semaphore) => semaphore.release().await,
        }
    }
}
