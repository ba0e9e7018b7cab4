//! Checks, stores and revokes logins in the replicated table. No request waits long for a leader: a write that fails
//! is retried in the background, for as long as the agent runs.

use super::WebVisitor;
use super::fetch::STALE;
use super::logins::{BrowserLogin, BrowserLogins, LoginCookie, LoginStage, MAX_LOGINS};
use crate::http::RequestError;
use muster_api::ApiError;
use muster_model::{Backoff, Requester, Secret};
use muster_query::{Query, ReadMode, ReadOptions, Rows};
use muster_state::web_logins::{
    LOGIN_LEASE, MAX_LOGIN_AGE, MAX_SEALED_BYTES, WebLogin, WebLoginCommand,
};
use muster_state::{Command, Reply};
use muster_ui::LoginLapse;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

/// A login in use costs one log entry in this time.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5 * 60);
const FIRST_RETRY: Duration = Duration::from_millis(250);
const MAX_RETRY: Duration = Duration::from_secs(4);

/// What the servers say about a login.
enum TableAnswer {
    Row(Arc<WebLogin>),
    /// A leader has confirmed that there is no row.
    Absent,
    Unknown,
}

impl WebVisitor {
    fn logins(&self) -> MutexGuard<'_, BrowserLogins> {
        self.ui.logins.lock().expect("no panic while held")
    }

    /// The token of a login. This counts as a use.
    pub(super) async fn check_login(&self, cookie: &LoginCookie) -> Result<Secret, LoginLapse> {
        let now = self.host.now();
        // Taken before the read, which may miss a login that is published meanwhile.
        let known = self.logins().find(cookie, now).cloned();
        let stage = known.as_ref().map(|login| login.stage);
        if stage == Some(LoginStage::Ended) {
            return Err(LoginLapse::Ended);
        }

        let token = match self.look_up(cookie).await {
            TableAnswer::Row(row) => self.accept(cookie, &row).await,
            TableAnswer::Absent if stage == Some(LoginStage::Published) => None,
            TableAnswer::Unknown if known.is_none() => return Err(LoginLapse::Unverified),
            TableAnswer::Absent | TableAnswer::Unknown => known.and_then(|login| login.token),
        };

        let mut logins = self.logins();
        let stage = logins.find(cookie, now).map(|login| login.stage);
        if stage == Some(LoginStage::Ended) {
            return Err(LoginLapse::Ended);
        }
        if token.is_none() {
            logins.forget(cookie);
        }
        token.ok_or(LoginLapse::Ended)
    }

    /// Reads from the leader, or else from any server.
    async fn look_up(&self, cookie: &LoginCookie) -> TableAnswer {
        for mode in [ReadMode::Default, STALE] {
            if mode != STALE && self.has_recent_outage() {
                continue;
            }

            let options = ReadOptions {
                mode,
                ..ReadOptions::default()
            };
            let read = self.host.read(Query::WebLogin(cookie.id()), options);
            let Some(Ok(answered)) = self.within(self.ui.site.leader_timeout, read).await else {
                continue;
            };
            match &*answered.answer.rows {
                Rows::WebLogin(Some(row)) => return TableAnswer::Row(row.clone()),
                Rows::WebLogin(None) if mode != STALE => return TableAnswer::Absent,
                _ => {}
            }
        }
        TableAnswer::Unknown
    }

    /// The token in `row`, if that is live. Remembers it, and renews its lease.
    async fn accept(&self, cookie: &LoginCookie, row: &WebLogin) -> Option<Secret> {
        let (now, wall) = (self.host.now(), self.host.wall());
        if !row.is_live(wall) {
            return None;
        }
        let token = cookie.open(&row.sealed)?;

        {
            let mut logins = self.logins();
            if logins.find(cookie, now).is_none() {
                logins.remember(BrowserLogin {
                    cookie: cookie.clone(),
                    token: Some(token.clone()),
                    stage: LoginStage::Published,
                    deadline: now + row.deadline.since(wall),
                    used: now,
                });
            }
        }

        let is_due = row.expires.since(wall) < LOGIN_LEASE - RENEWAL_INTERVAL;
        if is_due && row.expires < row.deadline && !self.has_recent_outage() {
            // If it fails, the next use tries again.
            let renewal = self.write(Requester::Anonymous, WebLoginCommand::Renew(row.id));
            self.within(self.ui.site.leader_timeout, renewal).await;
        }
        Some(token)
    }

    /// Ends the browser's login, and begins one with `token`. Returns its cookie.
    pub(super) async fn replace_login(
        self: &Arc<Self>,
        token: Option<Secret>,
    ) -> Result<Option<LoginCookie>, ApiError> {
        let now = self.host.now();
        let begun = token.map(|token| BrowserLogin {
            cookie: LoginCookie::new(std::array::from_fn(|_| self.host.random())),
            token: Some(token),
            stage: LoginStage::Unpublished,
            deadline: now + MAX_LOGIN_AGE,
            used: now,
        });
        if let Some(begun) = &begun
            && !self.logins().remember(begun.clone())
        {
            return Err(ApiError::new(
                429,
                format!(
                    "This agent has {MAX_LOGINS} logins that no leader has stored, which is the limit. Log in at another agent"
                ),
            ));
        }
        let ended = self.cookie.as_ref().map(|old| self.logins().end(old, now));

        // With a leader, the next request finds the change at any agent.
        let writes = ended.iter().chain(&begun).map(|login| self.publish(login));
        let writes = futures_util::future::join_all(Vec::from_iter(writes));
        self.within(self.ui.site.leader_timeout * 2, writes).await;

        if !std::mem::replace(&mut self.logins().is_retrying, true) {
            self.host.spawn(Box::pin(self.clone().retry_pending()));
        }
        Ok(begun.map(|login| login.cookie))
    }

    async fn retry_pending(self: Arc<Self>) {
        let mut backoff = Backoff::new(FIRST_RETRY, MAX_RETRY);
        loop {
            let pending = {
                let mut logins = self.logins();
                let pending = logins.pending(self.host.now());
                logins.is_retrying = !pending.is_empty();
                pending
            };
            if pending.is_empty() {
                return;
            }

            for login in &pending {
                if let Err(error) = self.publish(login).await {
                    tracing::debug!(%error, "web UI: cannot store a login or logout yet");
                    break;
                }
            }
            let delay = backoff.next_delay(self.host.random());
            self.host.sleep(delay).await;
        }
    }

    /// Makes the write that `login` waits for. After an error, those of other logins would fail too.
    async fn publish(&self, login: &BrowserLogin) -> Result<(), RequestError> {
        let next = match (&login.token, login.stage) {
            (Some(token), LoginStage::Unpublished) => match self.store(login, token).await {
                Err(RequestError::Denied(_)) => Some(LoginStage::Private),
                stored => stored?,
            },
            _ => {
                let end = WebLoginCommand::End(login.cookie.id());
                self.write(Requester::Anonymous, end).await?;
                None
            }
        };
        self.logins().settle(login, next);
        Ok(())
    }

    /// Returns the login's next stage; `None` if it was ended at another agent.
    async fn store(
        &self,
        login: &BrowserLogin,
        token: &Secret,
    ) -> Result<Option<LoginStage>, RequestError> {
        let requester = Requester::Token(token.clone());
        let sealed = login.cookie.seal(token);
        let rights = self.host.rights(&requester).await?;
        let owner = match rights.grant() {
            _ if sealed.len() > MAX_SEALED_BYTES => return Ok(Some(LoginStage::Private)),
            Some(grant) => grant.accessor,
            // The down policy has let it in, or it is this agent's recovery token.
            None => return Ok(Some(LoginStage::Unpublished)),
        };

        let begin = WebLoginCommand::Begin {
            id: login.cookie.id(),
            owner,
            sealed: sealed.into(),
            life: login.deadline.since(self.host.now()),
        };
        Ok(match self.write(requester, begin).await? {
            Reply::Took(true) => Some(LoginStage::Published),
            Reply::Took(false) => None,
            // The table is full. Each retry would be another log entry.
            refused => {
                tracing::warn!(reason = ?refused.settled().err(), "web UI: a login works only at this agent");
                Some(LoginStage::Private)
            }
        })
    }

    async fn write(
        &self,
        requester: Requester,
        command: WebLoginCommand,
    ) -> Result<Reply, RequestError> {
        let command = Command::WebLogin(Box::new(command));
        self.host.write(&requester, command).await
    }
}
