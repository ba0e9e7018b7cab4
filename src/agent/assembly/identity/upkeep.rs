//! The tasks that follow the roots and revocations, and renew the agent's certificate.

use super::AgentIdentity;
use super::credentials::AgentCredentials;
use super::enroll::{EnrollmentAttempt, INITIAL_BACKOFF, adopt_keys, subject_of};
use crate::agent::assembly::handle::{Agent, ShutdownMode};
use crate::agent::wire::Refusal;
use crate::agent::wire::enrollment::EnrollmentError;
use crate::config::{AclSettings, Config, IdentityMode};
use crate::logic::query::{Query, ReadOptions, Rows};
use crate::model::{Backoff, Table, Topic};
use crate::raft::Raft;
use crate::runtime::{Runtime, sleep, timeout};
use crate::tls::{LeafCertificate, PublicPoint};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Short, because a revocation must arrive soon after the servers are reachable again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long an agent is without servers, or a server without a leader, before it suspects its credentials.
const CUT_OFF_AFTER: Duration = Duration::from_secs(3);
/// Limits the sleep until a renewal, because the wall clock may jump.
const MAX_SLEEP: Duration = Duration::from_secs(60);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// So many failures in a row take longer than an election does.
const QUIET_FAILURES: u32 = 5;

impl<R: Runtime> Agent<R> {
    /// Starts the tasks that this agent's settings need.
    pub(crate) fn start_identity(&self) {
        if let Some(raft) = self.raft().filter(|_| self.config().identity.creates_ca) {
            let (agent, raft) = (self.clone(), raft.clone());
            self.keep(async move { agent.establish_ca(&raft).await });
        }
        let Some(identity) = self.0.identity.clone() else {
            return;
        };
        if self.config().identity.mode != IdentityMode::Files {
            let (agent, identity) = (self.clone(), identity.clone());
            self.keep(async move { agent.keep_certificate(&identity).await });
        }
        let agent = self.clone();
        self.keep(async move {
            match agent.raft() {
                Some(raft) => _ = tokio::join!(biased; agent.follow_own_state(&identity, raft), agent.follow_revocations(&identity)),
                None => agent.follow_servers(&identity).await,
            }
        });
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
                    .update(&self.0.tls, |credentials| {
                        credentials.follow(ca.trust, Some(ca.key))
                    })
                    .await;
                identity.news.notify_one();
                self.announce_root().await;
            }
            if self.router().known_leader(raft).is_some()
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
        while !self.0.lifecycle.is_draining() {
            let read = self
                .router()
                .read(
                    &Query::Trust,
                    &ReadOptions {
                        min_index: index,
                        ..ReadOptions::default()
                    },
                    None,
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
            identity.update(&self.0.tls, follow).await;
            identity.news.notify_one();
        }
    }

    async fn follow_servers(&self, identity: &AgentIdentity<R>) {
        let (mut index, mut had_servers) = (0, R::now());
        while !self.0.lifecycle.is_draining() {
            if identity.credentials.load().certificate.is_none() {
                sleep::<R>(RETRY_INTERVAL).await;
                continue;
            }
            let read = self
                .router()
                .read(
                    &Query::Trust,
                    &ReadOptions {
                        min_index: index,
                        ..ReadOptions::default()
                    },
                    None,
                )
                .await;
            if !matches!(read, Err(Refusal::NoServers)) {
                had_servers = R::now();
            }
            identity.set_cut_off(
                matches!(read, Err(Refusal::Refused(_) | Refusal::Denied(_)))
                    || R::now().since(had_servers) >= CUT_OFF_AFTER,
            );
            let found = read.ok().map(|answered| {
                (
                    answered.answer.marks.index,
                    answered.answer.rows.into_rows(),
                )
            });
            let Some((changed, Rows::Trust(Some(trust)))) = found else {
                index = 0;
                sleep::<R>(RETRY_INTERVAL).await;
                continue;
            };
            // The servers may not have known this agent's token until now.
            if std::mem::replace(&mut index, changed) == 0 {
                self.local().sync_soon();
            }
            identity
                .update(&self.0.tls, |credentials| credentials.follow(trust, None))
                .await;
            identity.news.notify_one();
        }
    }

    async fn keep_certificate(&self, identity: &AgentIdentity<R>) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            let due_in = identity.renewal_in(self.config());
            if !due_in.is_zero() && !identity.is_cut_off.load(Ordering::Relaxed) {
                backoff.reset();
                let _ = timeout::<R, _>(due_in.min(MAX_SLEEP), identity.news.notified()).await;
                continue;
            }
            match Box::pin(self.renew_certificate(identity, due_in.is_zero())).await {
                Ok(()) => self.announce_root().await,
                // With a gossip key in its files, it would rejoin at every restart.
                Err(EnrollmentError::Revoked(why))
                    if self.config().identity.mode != IdentityMode::AutoEncrypt =>
                {
                    tracing::warn!(why, "leaving the cluster");
                    // Without a certificate, the next start has to enroll before it can gossip.
                    identity
                        .update(&self.0.tls, |credentials| credentials.certificate = None)
                        .await;
                    let _ = identity.revoked.set(why);
                    return Box::pin(self.shutdown(ShutdownMode::Leave)).await;
                }
                Err(EnrollmentError::Unavailable(why))
                    if !due_in.is_zero() || backoff.failures() < QUIET_FAILURES =>
                {
                    tracing::debug!(why, "cannot get a certificate; retrying");
                }
                Err(why) => tracing::warn!(%why, "cannot get a certificate; retrying"),
            }
            // Also after a success: with a wrong clock, each new certificate looks due.
            sleep::<R>(backoff.next_delay(R::random())).await;
        }
    }

    async fn renew_certificate(
        &self,
        identity: &AgentIdentity<R>,
        is_due: bool,
    ) -> Result<(), EnrollmentError> {
        let (config, known) = (self.config(), identity.credentials.load_full());
        if let Some(ca) = known
            .ca(config)
            .filter(|_| is_due && !identity.is_revoked())
        {
            let issue = |key| {
                LeafCertificate::issue::<R>(
                    &ca,
                    subject_of(config),
                    &key,
                    config.identity.certificate_ttl,
                )
            };
            let certificate = PublicPoint::of(&known.key)
                .and_then(issue)
                .map_err(EnrollmentError::Refused)?;
            identity
                .update(&self.0.tls, |credentials| {
                    credentials.certificate = Some(certificate)
                })
                .await;
            return Ok(());
        }
        let all = self.router().directory().all();
        let servers: Vec<_> = all
            .iter()
            .filter(|one| one.is_alive() && one.id != self.node_id())
            .map(|one| one.addr)
            .collect();
        let is_isolated = servers.is_empty() && !config.server;
        let acl_token = self
            .router()
            .access()
            .itself()
            .secret()
            .filter(|_| config.identity.mode == IdentityMode::AutoEncrypt)
            .cloned();

        let mut remembered = self.0.cluster_choice.servers();
        remembered.extend(known.settings.iter().flat_map(|settings| &settings.join));

        let attempt = EnrollmentAttempt {
            config,
            shell: &self.0.hooks.shell,
            tls: &self.0.tls,
            key: &known.key,
            pin: None,
            acl_token,
            remembered,
        };
        let enrollment = attempt.run::<R>(servers).await?;
        tracing::info!(
            root = enrollment.certificate.root,
            expires = enrollment.certificate.expires.rfc3339(),
            "got a certificate"
        );
        let settings = enrollment.settings.clone();
        identity
            .update(&self.0.tls, |credentials| credentials.accept(enrollment))
            .await;
        if settings != known.settings {
            let old = known
                .settings
                .as_ref()
                .and_then(|old| old.agent_token.as_ref());
            self.reconfigure_acl(|acl| acl.tokens.retain(|_, token| Some(&*token) != old))
                .await;
        }
        // It may have been down during a rotation of the gossip key, or while the servers moved.
        if let Some(settings) = settings.filter(|_| is_isolated) {
            adopt_keys(self.lan().encryption(), &settings.keys())
                .await
                .map_err(EnrollmentError::Unavailable)?;
            let hosts: Vec<String> = settings.join.iter().map(ToString::to_string).collect();
            self.join_lan(&hosts)
                .await
                .map_err(|why| EnrollmentError::Unavailable(why.0))?;
        }
        Ok(())
    }

    /// Applies the ACL settings in the current credentials, after `forget` has removed those of the previous ones.
    pub(super) async fn reconfigure_acl(&self, forget: impl FnOnce(&mut AclSettings)) {
        let _no_reload = self.0.reloads.lock().await;
        let mut config = Config::clone(&self.0.reloaded.load());
        forget(&mut config.acl);
        self.0
            .identity
            .iter()
            .for_each(|identity| identity.configure(&mut config));
        self.reload_access_control(&config.acl).await;
        self.0.reloaded.store(Arc::new(config));
    }
}

impl<R: Runtime> AgentIdentity<R> {
    fn set_cut_off(&self, is_cut_off: bool) {
        if !self.is_cut_off.swap(is_cut_off, Ordering::Relaxed) && is_cut_off {
            self.news.notify_one();
        }
    }

    fn is_revoked(&self) -> bool {
        let known = self.credentials.load();
        known
            .certificate
            .as_ref()
            .zip(known.trust.as_ref())
            .is_some_and(|(leaf, trust)| trust.revokes(&leaf.subject.node, leaf.version))
    }

    /// The time until the certificate must be replaced.
    fn renewal_in(&self, config: &Config) -> Duration {
        let known = self.credentials.load();
        match (&known.certificate, &known.trust) {
            (Some(leaf), Some(trust))
                if leaf.root == trust.active.id
                    && leaf.subject == subject_of(config)
                    && !self.is_revoked() =>
            {
                // A certificate that was signed while the clock was ahead is not valid yet.
                if leaf.not_before > R::wall() {
                    Duration::ZERO
                } else {
                    leaf.renew_at.since(R::wall())
                }
            }
            _ => Duration::ZERO,
        }
    }

    /// When the certificate expires, if a tenth of the time for its renewal has passed in vain.
    pub(crate) fn overdue_expiry(&self) -> Option<crate::model::Timestamp> {
        let credentials = self.credentials.load();
        let leaf = credentials.certificate.as_ref()?;
        (R::wall().since(leaf.renew_at) > leaf.expires.since(leaf.renew_at) / 10)
            .then_some(leaf.expires)
    }
}
