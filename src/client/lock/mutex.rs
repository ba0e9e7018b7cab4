//! A lock with one holder: a key that a session acquires. Uses the same layout as Consul's clients, so that theirs and
//! ours exclude each other.

use super::place::{AcquireResult, HeldPlace, LockObservation, conflict, rows, wait_query};
use crate::HttpResponse;
use crate::remote::{AgentTransport, RemoteAgent, RemoteError, took_effect};
use crate::target::{QueryParams, path};
use std::time::Duration;

/// The KV flags that mark a key as a lock.
pub const FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;

/// The lock as one session sees it.
pub struct Mutex<T> {
    pub(super) agent: RemoteAgent<T>,
    pub(super) key: String,
    /// Identifies the holder; stored as the key's value.
    pub(super) value: String,
    pub(super) session: String,
}

impl<T: AgentTransport> Mutex<T> {
    /// Acquires the lock if it is free. With an index, first blocks until the key changes or `wait` elapses.
    pub(super) async fn attempt(
        &self,
        index: Option<u64>,
        wait: Duration,
    ) -> Result<AcquireResult, RemoteError> {
        if let LockObservation {
            holder: Some(other),
            index,
            ..
        } = self.observe(index, wait).await?
            && other != self.session
        {
            return Ok(AcquireResult::Full(index));
        }
        // Acquire even if we already hold it: that response was lost, and the fencing token with it.
        let response = self.put("acquire").await?;
        if took_effect(&response) {
            return Ok(AcquireResult::Ours(HeldPlace {
                key: self.key.clone(),
                token: response.lock_token,
            }));
        }
        match self.observe(None, Duration::ZERO).await? {
            LockObservation {
                holder: Some(other),
                index,
                ..
            } if other != self.session => Ok(AcquireResult::Full(index)),
            LockObservation { .. } => Ok(AcquireResult::Delayed),
        }
    }

    /// Reads the current holder.
    pub(super) async fn observe(
        &self,
        index: Option<u64>,
        wait: Duration,
    ) -> Result<LockObservation, RemoteError> {
        let response = self
            .agent
            .wait(
                "GET",
                &self.path(),
                wait_query(index, wait),
                Vec::new(),
                wait,
            )
            .await?;
        let index = response.index.unwrap_or(0);
        let row = rows(&response)?.into_iter().next();
        match row {
            Some(row) if row.flags != FLAGS => Err(conflict(&self.key, "a lock")),
            Some(row) => Ok(LockObservation {
                ours: row.session.as_deref() == Some(&self.session),
                holder: row.session,
                index,
            }),
            None => Ok(LockObservation {
                ours: false,
                holder: None,
                index,
            }),
        }
    }

    /// Releases the lock, and deletes its key unless someone else has acquired it. A fencing token includes the key's
    /// create index, so old tokens stay invalid when the key is recreated.
    pub(super) async fn release(&self) -> Result<(), RemoteError> {
        if !took_effect(&self.put("release").await?) {
            return Ok(());
        }
        // The lock is released by now; deleting its key is best effort.
        let Ok(response) = self
            .agent
            .ask(
                "GET",
                &self.path(),
                wait_query(None, Duration::ZERO),
                Vec::new(),
            )
            .await
        else {
            return Ok(());
        };
        let row = rows(&response)?.into_iter().next();
        if let Some(row) = row.filter(|row| row.flags == FLAGS && row.session.is_none()) {
            let query = QueryParams::default().with("cas", row.modify_index);
            let _ = self
                .agent
                .ask("DELETE", &self.path(), query, Vec::new())
                .await;
        }
        Ok(())
    }

    async fn put(&self, verb: &str) -> Result<HttpResponse, RemoteError> {
        let query = QueryParams::default()
            .with(verb, &self.session)
            .with("flags", FLAGS);
        self.agent
            .ask("PUT", &self.path(), query, self.value.clone().into_bytes())
            .await
    }

    fn path(&self) -> String {
        format!("/v1/kv/{}", path(&self.key))
    }
}
