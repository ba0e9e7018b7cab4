//! Who holds a lock or waits for it, and since when: a key for each session below `PREFIX/.contenders/`.
//!
//! Consul's layout has neither times nor the waiters of a mutex. These keys are for `-who` alone and never decide who
//! gets the lock, so clients that do not know them compete as before.

use super::place::rows;
use crate::remote::{AgentTransport, RemoteAgent, RemoteError};
use crate::target::{QueryParams, path};
use muster_model::Timestamp;
use serde::{Deserialize, Serialize};

/// The KV flags that mark a key as a roster entry.
pub const FLAGS: u64 = 0x6d75_7374_6572;

/// Maximum number of stale entries that one contender removes.
const SWEPT: usize = 16;

/// Whether a contender holds the lock or waits for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContenderRole {
    /// It holds the lock.
    Holder,
    /// It waits for the lock.
    Waiter,
}

/// A contender's entry.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RosterEntry {
    /// Whether it holds the lock or waits.
    pub role: ContenderRole,
    /// RFC 3339, by the contender's clock.
    pub since: String,
    /// The text by which the contender describes itself.
    pub value: String,
}

/// The key of a session's entry.
pub fn key(prefix: &str, session: &str) -> String {
    format!("{prefix}/.contenders/{session}")
}

/// The roster as one session writes it.
pub struct LockRoster<T> {
    /// The agent that takes the writes.
    pub agent: RemoteAgent<T>,
    /// The lock's key prefix.
    pub prefix: String,
    /// The `value` of this session's entry.
    pub value: String,
    /// The session's ID.
    pub session: String,
}

impl<T: AgentTransport> LockRoster<T> {
    /// Writes our entry. The session holds its key, so that it counts only while the session lives.
    pub async fn enter(&self, role: ContenderRole, since: Timestamp) -> Result<(), RemoteError> {
        let since = muster_api::date::rfc3339(since.as_unix_nanos() / 1_000_000_000);
        let body = serde_json::to_vec(&RosterEntry {
            role,
            since,
            value: self.value.clone(),
        })
        .expect("it is only text");
        let query = QueryParams::default()
            .with("acquire", &self.session)
            .with("flags", FLAGS);
        self.agent
            .ask(
                "PUT",
                &target(&key(&self.prefix, &self.session)),
                query,
                body,
            )
            .await
            .map(drop)
    }

    /// Removes our entry, and stale ones left by contenders that died.
    pub async fn leave(&self) -> Result<(), RemoteError> {
        let all = QueryParams::default().with("recurse", "true");
        let mut entries = rows(
            &self
                .agent
                .ask("GET", &target(&key(&self.prefix, "")), all, Vec::new())
                .await?,
        )?;
        entries.retain(|row| {
            row.flags == FLAGS
                && row
                    .session
                    .as_ref()
                    .is_none_or(|session| *session == self.session)
        });
        entries.sort_by_key(|row| row.session.is_none());
        entries.truncate(1 + SWEPT);
        for row in entries {
            self.agent
                .ask(
                    "DELETE",
                    &target(&row.key),
                    QueryParams::default().with("cas", row.modify_index),
                    Vec::new(),
                )
                .await?;
        }
        Ok(())
    }
}

fn target(key: &str) -> String {
    format!("/v1/kv/{}", path(key))
}
