//! The logins of the web UI, so that every agent of the datacenter accepts a browser's cookie.
//!
//! A row is useless without that cookie: its ID is a hash of it, and its token is sealed under another. So knowing an
//! ID is the only permission needed to read, renew or end a login. Nothing waits for this table, and it has no index.

use super::Reply;
use bytes::Bytes;
use imbl::OrdMap;
use muster_model::{AclId, Timestamp, octets};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// No login lasts longer.
pub const MAX_LOGIN_AGE: Duration = Duration::from_secs(8 * 60 * 60);
/// A login ends unless it is renewed within this time.
pub const LOGIN_LEASE: Duration = Duration::from_secs(35 * 60);
/// Beyond it, the token's oldest login ends.
pub const MAX_LOGINS_PER_TOKEN: usize = 64;
/// Beyond it, only a token that already has a row gets another, in its place.
const MAX_ROWS: usize = 4_096;
/// The limit on the sealed token of a login.
pub const MAX_SEALED_BYTES: usize = 1_024;

/// A hash of a login's cookie.
pub type WebLoginId = [u8; 32];

/// A change to the logins of the web UI.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebLoginCommand {
    /// Stores a login. Returns [`Reply::Took`]: `false` if it has already ended.
    Begin {
        /// The login.
        id: WebLoginId,
        /// The accessor of its token, which must be the caller's.
        owner: AclId,
        /// The token's secret, encrypted.
        #[serde(with = "octets")]
        sealed: Bytes,
        /// How long it may last at most.
        life: Duration,
    },
    /// Extends a login's lease. Returns [`Reply::Took`]: `false` if it has ended.
    Renew(WebLoginId),
    /// Revokes a login, even one that is not stored yet. Returns [`Reply::Done`].
    End(WebLoginId),
}

/// A login, or the tombstone that keeps a late [`WebLoginCommand::Begin`] from reviving it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebLogin {
    /// The key of the row.
    pub id: WebLoginId,
    /// `None` in the tombstone of a login that was never stored. Those share the quota of one token.
    pub(crate) owner: Option<AclId>,
    /// Empty in a tombstone.
    #[serde(with = "octets")]
    pub sealed: Bytes,
    /// The end of its lease; at most `deadline`.
    pub expires: Timestamp,
    /// When it ends however often it is renewed.
    pub deadline: Timestamp,
}

impl WebLogin {
    /// Whether the login has neither expired nor been revoked.
    pub fn is_live(&self, now: Timestamp) -> bool {
        !self.sealed.is_empty() && now < self.expires
    }
}

/// The logins of the web UI.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WebLoginTable {
    pub(super) rows: OrdMap<WebLoginId, Arc<WebLogin>>,
}

impl WebLoginTable {
    /// The login with this ID, live or not.
    pub fn find(&self, id: &WebLoginId) -> Option<&Arc<WebLogin>> {
        self.rows.get(id)
    }

    pub(super) fn apply(&mut self, now: Timestamp, command: &WebLoginCommand) -> Reply {
        self.remove_expired(now);

        match command {
            WebLoginCommand::Renew(id) => Reply::Took(self.renew(now, id)),
            WebLoginCommand::Begin { id, .. } if self.rows.contains_key(id) => {
                Reply::Took(self.renew(now, id))
            }
            WebLoginCommand::Begin { sealed, .. }
                if !(1..=MAX_SEALED_BYTES).contains(&sealed.len()) =>
            {
                Reply::Refused(format!(
                    "the sealed token of a login has {} bytes: it must have 1 to {MAX_SEALED_BYTES}",
                    sealed.len()
                ))
            }
            WebLoginCommand::Begin {
                id,
                owner,
                sealed,
                life,
            } => {
                let deadline = now.after((*life).min(MAX_LOGIN_AGE));
                let login = WebLogin {
                    id: *id,
                    owner: Some(*owner),
                    sealed: sealed.clone(),
                    expires: now.after(LOGIN_LEASE).min(deadline),
                    deadline,
                };
                if self.insert(login) {
                    Reply::Took(true)
                } else {
                    Reply::Refused(format!(
                        "the datacenter has {MAX_ROWS} logins of the web UI, which is the limit: wait until one expires"
                    ))
                }
            }
            WebLoginCommand::End(id) => {
                let ended = self.rows.remove(id);
                let deadline = ended
                    .as_ref()
                    .map_or(now.after(MAX_LOGIN_AGE), |login| login.deadline);
                // A full table has no room for the tombstone of an unknown login, but none for that login either.
                self.insert(WebLogin {
                    id: *id,
                    owner: ended.and_then(|login| login.owner),
                    sealed: Bytes::new(),
                    expires: deadline,
                    deadline,
                });
                Reply::Done
            }
        }
    }

    fn renew(&mut self, now: Timestamp, id: &WebLoginId) -> bool {
        let Some(login) = self.rows.get_mut(id).filter(|login| login.is_live(now)) else {
            return false;
        };
        Arc::make_mut(login).expires = now.after(LOGIN_LEASE).min(login.deadline);
        true
    }

    /// At a limit it replaces a row of the same owner, a tombstone if possible, and never another owner's.
    fn insert(&mut self, login: WebLogin) -> bool {
        let owned = || self.rows.values().filter(|row| row.owner == login.owner);

        if owned().count() >= MAX_LOGINS_PER_TOKEN || self.rows.len() >= MAX_ROWS {
            let oldest = owned().min_by_key(|row| (!row.sealed.is_empty(), row.deadline));
            let Some(id) = oldest.map(|row| row.id) else {
                return false;
            };
            self.rows.remove(&id);
        }

        self.rows.insert(login.id, Arc::new(login));
        true
    }

    fn remove_expired(&mut self, now: Timestamp) {
        let expired = self.rows.values().filter(|row| row.expires <= now);
        for id in Vec::from_iter(expired.map(|row| row.id)) {
            self.rows.remove(&id);
        }
    }

    /// Adds a row of a snapshot. Returns whether it is in order.
    pub(super) fn load(&mut self, login: Arc<WebLogin>) -> bool {
        let ascends = self.rows.get_max().is_none_or(|(last, _)| *last < login.id);
        let is_sound = login.expires <= login.deadline;
        self.rows.insert(login.id, login);
        ascends && is_sound && self.rows.len() <= MAX_ROWS
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.rows.len() <= MAX_ROWS, "logins are bounded");
        for (id, login) in &self.rows {
            assert_eq!(*id, login.id);
            assert!(login.expires <= login.deadline, "{login:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Stamped, State};
    use muster_model::FormatLevel;

    const START: Timestamp = Timestamp::from_unix_nanos(0);

    fn id(number: usize) -> WebLoginId {
        muster_model::sha256(&number.to_le_bytes())
    }

    fn begin(number: usize, owner: usize) -> WebLoginCommand {
        WebLoginCommand::Begin {
            id: id(number),
            owner: AclId::from_u128(owner as u128),
            sealed: "sealed".into(),
            life: Duration::MAX,
        }
    }

    fn is_live(table: &WebLoginTable, number: usize, now: Timestamp) -> bool {
        table.find(&id(number)).is_some_and(|row| row.is_live(now))
    }

    #[test]
    fn a_login_ends_when_it_is_idle_or_old() {
        let mut table = WebLoginTable::default();
        table.apply(START, &begin(1, 1));
        table.apply(START, &begin(2, 1));

        for age in (1..40).map(|step| LOGIN_LEASE / 2 * step) {
            let now = START.after(age);
            let renewed = table.apply(now, &WebLoginCommand::Renew(id(1)));
            assert_eq!(renewed, Reply::Took(age < MAX_LOGIN_AGE));
            assert_eq!(is_live(&table, 2, now), age < LOGIN_LEASE);
        }
        assert!(table.rows.is_empty());
    }

    #[test]
    fn a_late_write_does_not_revive_an_ended_login() {
        let mut table = WebLoginTable::default();
        table.apply(START, &begin(1, 1));

        let later = START.after(LOGIN_LEASE * 2);
        for number in [1, 2] {
            table.apply(START, &WebLoginCommand::End(id(number)));
        }
        for number in [1, 2] {
            for late in [begin(number, 1), WebLoginCommand::Renew(id(number))] {
                assert_eq!(table.apply(later, &late), Reply::Took(false));
            }
            assert!(!is_live(&table, number, later));
        }
    }

    #[test]
    fn nobody_evicts_the_logins_of_another_token() {
        let mut table = WebLoginTable::default();
        table.apply(START, &begin(0, 0));
        for number in 1..200 {
            table.apply(START, &begin(number, 1));
            table.apply(START, &WebLoginCommand::End(id(number + 10_000)));
        }
        assert_eq!(table.rows.len(), 1 + 2 * MAX_LOGINS_PER_TOKEN);

        let mut reply = Reply::Done;
        for number in 200..200 + MAX_ROWS {
            reply = table.apply(START, &begin(number, number));
        }
        assert!(matches!(reply, Reply::Refused(_)), "{reply:?}");
        assert_eq!(table.apply(START, &begin(20_000, 1)), Reply::Took(true));
        assert_eq!(table.rows.len(), MAX_ROWS);
        assert!(is_live(&table, 0, START));
    }

    #[test]
    fn snapshots_have_the_logins_and_archives_do_not() {
        let mut state = State::default();
        let commands = [
            Command::RaiseFormat(FormatLevel::WEB_LOGINS),
            Command::WebLogin(Box::new(begin(1, 1))),
        ];
        for (index, command) in (1..).zip(commands) {
            let stamped = Stamped {
                optional: Default::default(),
                at: START,
                command,
                checksum: None,
            };
            state.apply(index, &stamped);
        }

        let archive = Vec::from_iter(state.archived().flatten());
        let restored = [state.encode(), archive].map(|bytes| State::decode(&bytes).unwrap());
        let has_login = restored.map(|state| is_live(state.web_logins(), 1, START));
        assert_eq!(has_login, [true, false]);
    }
}
