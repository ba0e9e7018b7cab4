//! The tasks that follow the roots and revocations, and notice when the servers no longer accept this agent.

use super::credentials::AgentCredentials;
use super::{AgentIdentity, IdentityKeeper};
use crate::cluster::requests::CallOrigin;
use crate::wire::Refusal;
use muster_model::{Table, Topic};
use muster_query::{Query, ReadOptions, Rows};
use muster_raft::Raft;
use muster_runtime::{Runtime, sleep, timeout};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Short, because a revocation must arrive soon after the servers are reachable again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long an agent is without servers, or a server without a leader, before it suspects its credentials.
pub(super) const CUT_OFF_AFTER: Duration = Duration::from_secs(3);

impl<R: Runtime> IdentityKeeper<'_, R> {
    /// Runs until the agent stops.
    pub async fn follow_trust(&self, identity: &AgentIdentity<R>) {
        let Some(raft) = self.router.raft() else {
            return self.follow_servers(identity).await;
        };
        tokio::join!(biased; self.follow_own_state(identity, raft), self.follow_revocations(identity));
    }

    async fn follow_own_state(&self, identity: &AgentIdentity<R>, raft: &Raft<R>) {
        let mut had_leader = R::now();
        loop {
            let (index, ca) = {
                let view = raft.view();
                (view.index, view.state.identity().ca().cloned())
            };
            // A repair of the state would not take a wrong CA out of the credentials again.
            if let Some(ca) = ca
                && !raft.is_quarantined()
                && ca
                    .trust
                    .supersedes(identity.credentials.load().trust.as_deref())
            {
                identity
                    .update(self.tls, |credentials| {
                        credentials.follow(ca.trust, Some(ca.key))
                    })
                    .await;
                identity.news.notify_one();
                self.backend.announce_root().await;
            }
            if self.router.known_leader(raft).is_some()
                || identity.credentials.load().founding.is_some()
            {
                had_leader = R::now();
            }
            identity.set_cut_off(R::now().since(had_leader) >= CUT_OFF_AFTER);
            if let Ok(Err(_)) = timeout::<R, _>(
                CUT_OFF_AFTER,
                raft.changed(vec![Topic::Table(Table::Trust)], index),
            )
            .await
            {
                sleep::<R>(RETRY_INTERVAL).await;
            }
        }
    }

    /// A server whose log is behind still forwards requests, so it must not wait for the log to learn of a revocation.
    async fn follow_revocations(&self, identity: &AgentIdentity<R>) {
        let mut index = 0;
        while !self.lifecycle.is_draining() {
            let read = self
                .router
                .read(
                    &Query::Trust,
                    &ReadOptions {
                        min_index: index,
                        ..ReadOptions::default()
                    },
                    CallOrigin::Agent,
                )
                .await;
            let Ok((changed, Rows::Trust(Some(trust)))) = read.map(|answered| {
                (
                    answered.answer.marks.index,
                    answered.answer.rows.into_rows(),
                )
            }) else {
                sleep::<R>(RETRY_INTERVAL).await;
                continue;
            };
            index = changed;
            // A new root comes only from the log, which also has its key.
            let follow = |credentials: &mut AgentCredentials| {
                if credentials.trust.as_ref().is_some_and(|known| {
                    known.active == trust.active && known.revoked != trust.revoked
                }) {
                    credentials.follow(trust, credentials.ca_key.clone());
                }
            };
            identity.update(self.tls, follow).await;
            identity.news.notify_one();
        }
    }

    /// The query carries the agent token, so that it also ends when that is deleted.
    async fn follow_servers(&self, identity: &AgentIdentity<R>) {
        let (mut index, mut had_servers) = (0, R::now());
        while !self.lifecycle.is_draining() {
            if identity.credentials.load().certificate.is_none() {
                sleep::<R>(RETRY_INTERVAL).await;
                continue;
            }

            let token = identity.credentials.load().agent_token().cloned();
            let token = token.filter(|_| !identity.is_token_rejected());
            let options = ReadOptions {
                min_index: index,
                requester: token.clone().into(),
                ..ReadOptions::default()
            };
            let read = tokio::select! {
                biased;
                read = self.router.read(&Query::Trust, &options, CallOrigin::Agent) => read,
                () = identity.renewed.notified(), if token.is_none() => continue,
            };

            if token.is_some() && read.as_ref().is_err_and(Refusal::is_denial) {
                identity.rejected_token.store(token.map(Arc::new));
                identity.news.notify_one();
                index = 0;
                continue;
            }
            if !matches!(read, Err(Refusal::NoServers)) {
                had_servers = R::now();
            }
            identity.set_cut_off(
                matches!(read, Err(Refusal::Refused(_) | Refusal::Denied(_)))
                    || R::now().since(had_servers) >= CUT_OFF_AFTER,
            );

            let found = read
                .ok()
                .map(|it| (it.answer.marks.index, it.answer.rows.into_rows()));
            let Some((changed, Rows::Trust(Some(trust)))) = found else {
                index = 0;
                sleep::<R>(RETRY_INTERVAL).await;
                continue;
            };
            // The servers may not have known this agent's token until now.
            if std::mem::replace(&mut index, changed) == 0 {
                self.local.sync_soon();
            }

            let follow = |credentials: &mut AgentCredentials| {
                // Only a join token moves a secure agent. Its former cluster may still answer an old query.
                let is_foreign = credentials
                    .trust
                    .as_ref()
                    .is_some_and(|it| it.trust_domain != trust.trust_domain);
                if !(credentials.is_secure && is_foreign) {
                    credentials.follow(trust, None);
                }
            };
            identity.update(self.tls, follow).await;
            identity.news.notify_one();
        }
    }
}

impl<R: Runtime> AgentIdentity<R> {
    fn set_cut_off(&self, is_cut_off: bool) {
        if !self.is_cut_off.swap(is_cut_off, Ordering::Relaxed) && is_cut_off {
            self.news.notify_one();
        }
    }

    pub(super) fn is_token_rejected(&self) -> bool {
        let rejected = self.rejected_token.load();
        rejected.is_some() && rejected.as_deref() == self.credentials.load().agent_token()
    }
}
