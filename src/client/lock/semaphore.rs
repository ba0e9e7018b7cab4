//! A lock with several holders: a record that lists them, updated by check-and-set, and a key per contender that lives
//! as long as its session. Uses the same layout as Consul's clients, so that theirs and ours exclude each other.
//!
//! A lost holder's command may still be running. So it keeps its slot until its contender key can be acquired, which
//! the servers refuse during its lock-delay.

use super::place::{AcquireResult, HeldPlace, KeyRow, LockObservation, conflict, rows, wait_query};
use super::{mutex, roster};
use crate::HttpResponse;
use crate::remote::{AgentTransport, RemoteAgent, RemoteError, took_effect};
use crate::target::{QueryParams, path};
use muster_model::if_planted;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

/// The KV flags that mark a key as part of a semaphore.
pub const FLAGS: u64 = muster_model::SEMAPHORE_FLAGS;

/// Maximum attempts of a release when its check-and-set conflicts.
const TRIES: usize = 64;

/// The record of the semaphore's holders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SemaphoreRecord {
    limit: u64,
    holders: BTreeMap<String, bool>,
}

/// The record, and its modify index (0 if it does not exist).
#[derive(Debug, Clone, PartialEq, Eq)]
struct SemaphoreState {
    document: SemaphoreRecord,
    modified: u64,
    /// The holders in the record that have no contender key any more.
    lost: BTreeSet<String>,
    /// The sessions that have one.
    contenders: BTreeSet<String>,
}

impl SemaphoreState {
    fn empty(limit: u64, modified: u64, contenders: BTreeSet<String>) -> SemaphoreState {
        SemaphoreState {
            document: SemaphoreRecord {
                limit,
                holders: BTreeMap::new(),
            },
            modified,
            lost: BTreeSet::new(),
            contenders,
        }
    }

    /// Derives the state from the keys below the prefix.
    fn of(rows: &[KeyRow], key: &str, limit: u64) -> Result<SemaphoreState, RemoteError> {
        let alive: BTreeSet<&str> = rows
            .iter()
            .filter(|row| row.key != key && row.flags != roster::FLAGS)
            .filter_map(|row| row.session.as_deref())
            .collect();
        let contenders = alive.iter().map(|it| (*it).to_owned()).collect();
        let Some(row) = rows.iter().find(|row| row.key == key) else {
            return Ok(SemaphoreState::empty(limit, 0, contenders));
        };
        // A released mutex may leave its key behind. It is unheld, so it may become a semaphore.
        if row.flags == mutex::FLAGS && row.session.is_none() {
            return Ok(SemaphoreState::empty(limit, row.modify_index, contenders));
        }
        if row.flags != FLAGS {
            return Err(conflict(key, "a semaphore"));
        }
        let mut document: SemaphoreRecord = serde_json::from_slice(&row.bytes()?).map_err(|e| {
            RemoteError::Lasting(format!(
                "{key} does not hold what a semaphore's key does: {e}"
            ))
        })?;
        if document.limit != limit {
            let theirs = document.limit;
            return Err(RemoteError::Lasting(format!(
                "-n={limit} does not fit {key}, which others hold with -n={theirs}: all must agree"
            )));
        }

        // Another contender that holds a lost holder's key has acquired it after the lock-delay.
        let prefix = key.strip_suffix(".lock").unwrap_or(key);
        let taken_over: BTreeSet<&str> = rows
            .iter()
            .filter(|row| row.session.is_some())
            .filter_map(|row| row.key.strip_prefix(prefix))
            .filter(|name| !alive.contains(name))
            .collect();
        document
            .holders
            .retain(|session, holds| *holds && !taken_over.contains(session.as_str()));

        let listed = document.holders.keys();
        let lost = listed.filter(|session| !alive.contains(session.as_str()));
        Ok(SemaphoreState {
            lost: lost.cloned().collect(),
            contenders,
            document,
            modified: row.modify_index,
        })
    }

    fn is_full(&self) -> bool {
        u64::try_from(self.document.holders.len()).is_ok_and(|held| held >= self.document.limit)
    }

    fn holds(&self, session: &str) -> bool {
        self.document.holders.contains_key(session) && !self.lost.contains(session)
    }

    /// Frees the slot of `session`, and returns whether it had one.
    fn remove(&mut self, session: &str) -> bool {
        self.lost.remove(session);
        self.document.holders.remove(session).is_some()
    }
}

/// The limit of the semaphore whose record is `lock`, and the live sessions that hold it.
pub fn holders(rows: &[KeyRow], lock: &KeyRow) -> Result<(u64, BTreeSet<String>), RemoteError> {
    let SemaphoreRecord { limit, .. } =
        serde_json::from_slice(&lock.bytes()?).map_err(|_| conflict(&lock.key, "a semaphore"))?;
    let state = SemaphoreState::of(rows, &lock.key, limit)?;
    let live = state.document.holders.keys().filter(|it| state.holds(it));
    Ok((limit, live.cloned().collect()))
}

/// The semaphore as one session sees it.
pub struct Semaphore<T> {
    pub(super) agent: RemoteAgent<T>,
    pub(super) prefix: String,
    pub(super) limit: u64,
    /// Identifies the contender; stored as its key's value.
    pub(super) value: String,
    pub(super) session: String,
    /// Our contender key, once created.
    pub(super) contender: OnceLock<HeldPlace>,
}

impl<T: AgentTransport> Semaphore<T> {
    /// Takes a slot if one is free. With an index, first blocks until the prefix changes or `wait` elapses.
    pub(super) async fn attempt(
        &self,
        mut index: Option<u64>,
        wait: Duration,
    ) -> Result<AcquireResult, RemoteError> {
        let held = self.contend().await?;
        loop {
            let (mut state, seen) = self.state(index.take(), wait).await?;
            if state.holds(&self.session) {
                return Ok(AcquireResult::Ours(held));
            }

            // A slot of a session that has ended would have no lock-delay behind it.
            if !state.contenders.contains(&self.session) {
                return Err(RemoteError::SessionGone);
            }

            self.drop_lost(&mut state).await?;
            if state.is_full() && state.lost.is_empty() {
                return Ok(AcquireResult::Full(seen));
            }
            if state.is_full() {
                return Ok(AcquireResult::Delayed);
            }

            state.document.holders.insert(self.session.clone(), true);
            if self.replace(&state).await? {
                return Ok(AcquireResult::Ours(held));
            }
        }
    }

    /// Reads whether we hold a slot.
    pub(super) async fn observe(
        &self,
        index: Option<u64>,
        wait: Duration,
    ) -> Result<LockObservation, RemoteError> {
        let (state, index) = self.state(index, wait).await?;
        Ok(LockObservation {
            ours: state.holds(&self.session),
            holder: None,
            index,
        })
    }

    /// Releases our slot, and deletes the record if no holder remains. The contender key is deleted with its session.
    pub(super) async fn release(&self) -> Result<(), RemoteError> {
        for _ in 0..TRIES {
            let (mut state, _) = self.state(None, Duration::ZERO).await?;
            if !state.remove(&self.session) {
                return Ok(());
            }
            // It fails if our own session has ended. The next contender then drops them.
            _ = self.drop_lost(&mut state).await;

            let done = if state.document.holders.is_empty() {
                let query = QueryParams::default().with("cas", state.modified);
                took_effect(
                    &self
                        .agent
                        .ask("DELETE", &self.path(".lock"), query, Vec::new())
                        .await?,
                )
            } else {
                self.replace(&state).await?
            };
            if done {
                return Ok(());
            }
        }
        Err(RemoteError::Passing(format!(
            "others changed the semaphore {TRIES} times meanwhile"
        )))
    }

    /// Removes the lost holders whose lock-delay has ended from `state`.
    async fn drop_lost(&self, state: &mut SemaphoreState) -> Result<(), RemoteError> {
        for session in state.lost.clone() {
            if self.is_delay_over(&session).await? {
                state.remove(&session);
            }
        }
        Ok(())
    }

    async fn is_delay_over(&self, lost_session: &str) -> Result<bool, RemoteError> {
        if_planted!("slot-without-lock-delay" => return Ok(true));

        let key = self.path(lost_session);
        let query = QueryParams::default()
            .with("acquire", &self.session)
            .with("flags", FLAGS);
        if !took_effect(&self.agent.ask("PUT", &key, query, Vec::new()).await?) {
            return Ok(false);
        }

        // If this fails, the key is deleted with our session.
        let deleting = self
            .agent
            .ask("DELETE", &key, QueryParams::default(), Vec::new());
        _ = deleting.await;
        Ok(true)
    }

    /// Creates our contender key. A holder without one does not count.
    async fn contend(&self) -> Result<HeldPlace, RemoteError> {
        if let Some(held) = self.contender.get().cloned() {
            return Ok(held);
        }
        let query = QueryParams::default()
            .with("acquire", &self.session)
            .with("flags", FLAGS);
        let response = self
            .agent
            .ask(
                "PUT",
                &self.path(&self.session),
                query,
                self.value.clone().into_bytes(),
            )
            .await?;
        if !took_effect(&response) {
            return Err(RemoteError::Passing(
                "the contender's key was refused".to_owned(),
            ));
        }
        let held = HeldPlace {
            key: format!("{}/{}", self.prefix, self.session),
            token: response.lock_token,
        };
        Ok(self.contender.get_or_init(|| held).clone())
    }

    async fn state(
        &self,
        index: Option<u64>,
        wait: Duration,
    ) -> Result<(SemaphoreState, u64), RemoteError> {
        let query = wait_query(index, wait).with("recurse", "true");
        let response = self
            .agent
            .wait("GET", &self.path(""), query, Vec::new(), wait)
            .await?;
        let state = SemaphoreState::of(
            &rows(&response)?,
            &format!("{}/.lock", self.prefix),
            self.limit,
        )?;
        Ok((state, response.index.unwrap_or(0)))
    }

    /// Writes the record with check-and-set.
    async fn replace(&self, state: &SemaphoreState) -> Result<bool, RemoteError> {
        let query = QueryParams::default()
            .with("cas", state.modified)
            .with("flags", FLAGS);
        let body = serde_json::to_vec(&state.document).expect("the keys of its map are text");
        let response: HttpResponse = self
            .agent
            .ask("PUT", &self.path(".lock"), query, body)
            .await?;
        Ok(took_effect(&response))
    }

    fn path(&self, key: &str) -> String {
        format!("/v1/kv/{}/{}", path(&self.prefix), path(key))
    }
}

#[cfg(test)]
mod tests {
    use super::{FLAGS, SemaphoreRecord, SemaphoreState};
    use crate::lock::{mutex, place::KeyRow};
    use crate::remote::RemoteError;
    use base64::Engine;

    fn row(key: &str, session: Option<&str>, value: &str) -> KeyRow {
        let value = base64::engine::general_purpose::STANDARD.encode(value);
        KeyRow {
            key: key.to_owned(),
            flags: FLAGS,
            session: session.map(str::to_owned),
            value: Some(value),
            modify_index: 9,
        }
    }

    const HELD: &str = r#"{"Limit":2,"Holders":{"a":true,"b":true}}"#;

    #[test]
    fn a_lost_holder_keeps_its_slot_until_its_key_has_been_acquired() {
        let rows = |b| {
            vec![
                row("p/.lock", None, HELD),
                row("p/a", Some("a"), ""),
                row("p/b", b, ""),
                row("p/c", Some("c"), ""),
            ]
        };
        let full = SemaphoreState::of(&rows(Some("b")), "p/.lock", 2).unwrap();
        assert!(full.is_full() && full.holds("b") && !full.holds("c"));
        let delayed = SemaphoreState::of(&rows(None), "p/.lock", 2).unwrap();
        assert!(delayed.is_full() && delayed.lost.contains("b") && !delayed.holds("b"));
        let free = SemaphoreState::of(&rows(Some("c")), "p/.lock", 2).unwrap();
        assert!(!free.is_full() && free.holds("a") && !free.holds("b"));
        assert_eq!(free.modified, 9);
    }

    #[test]
    fn a_semaphore_nobody_holds_is_made_and_never_over_another() {
        let none = SemaphoreState::of(&[row("p/a", Some("a"), "")], "p/.lock", 3).unwrap();
        assert_eq!((none.modified, none.is_full()), (0, false));
    }

    #[test]
    fn the_key_of_a_lock_becomes_a_semaphores_once_nobody_holds_it() {
        let lock = |session| KeyRow {
            flags: mutex::FLAGS,
            ..row("p/.lock", session, "somebody")
        };
        let free = SemaphoreState::of(&[lock(None)], "p/.lock", 2).unwrap();
        assert_eq!(
            (
                free.modified,
                free.document.holders.len(),
                free.document.limit
            ),
            (9, 0, 2)
        );
        assert!(SemaphoreState::of(&[lock(Some("a"))], "p/.lock", 2).is_err());
    }

    #[test]
    fn the_document_is_consuls() {
        let document: SemaphoreRecord = serde_json::from_str(HELD).unwrap();
        assert_eq!(serde_json::to_string(&document).unwrap(), HELD);
    }

    #[test]
    fn what_is_no_semaphore_or_has_another_limit_is_refused_by_name() {
        let why = |rows: &[KeyRow], limit| match SemaphoreState::of(rows, "p/.lock", limit) {
            Err(RemoteError::Lasting(why)) => why,
            other => panic!("{other:?}"),
        };
        assert_eq!(
            why(&[row("p/.lock", None, HELD)], 3),
            "-n=3 does not fit p/.lock, which others hold with -n=2: all must agree"
        );
        assert!(why(&[row("p/.lock", None, "{}")], 2).contains("does not hold"));
        let foreign = KeyRow {
            flags: 0,
            ..row("p/.lock", None, HELD)
        };
        assert!(why(&[foreign], 2).contains("p/.lock exists and is not a semaphore"));
    }
}
