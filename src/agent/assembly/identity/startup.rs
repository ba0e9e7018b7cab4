//! Gets an agent's credentials before it opens any port.

use super::credentials::{AgentCredentials, is_marked_secure, mark_secure};
use super::enroll::{EnrollmentAttempt, INITIAL_BACKOFF, adopt_keys, intro_token, subject_of};
use super::{AgentIdentity, IntroVerifier};
use crate::agent::assembly::certificates::load_certificates;
use crate::agent::assembly::start::{LAN_KEYRING, WAN_KEYRING};
use crate::agent::gossip::PoolEncryption;
use crate::agent::support::hooks::AgentHooks;
use crate::agent::wire::enrollment::{ClusterSettings, Enrollment, EnrollmentError};
use crate::config::{Config, GossipEncryption, IdentityMode};
use crate::model::{Backoff, GossipKey};
use crate::runtime::{Disk, Runtime, sleep};
use crate::tls::{AgentTls, generate_key};
use arc_swap::ArcSwap;
use std::time::Duration;
use tokio::sync::Semaphore;

const MAX_BACKOFF: Duration = Duration::from_secs(5);

const WAS_OPEN: &str = "-secure is for new nodes, and this data directory belongs to an agent that ran without it. To close a running \
    cluster, follow the steps in docs/security.md. To start over, use an empty data directory";
const WAS_SECURE: &str = "this data directory belongs to a secure cluster, and the agent would be open without -secure: add that flag";
const LOST_CREDENTIALS: &str = "this data directory belongs to a secure cluster, and identity/credentials is missing. Restore that \
    file, or enroll again: revoke this node with 'muster node revoke', and start it with a new -join-token";
const NEEDS_TOKEN: &str = "this agent needs -join-token, from the first server's output or 'muster join-token create'. Only the first \
    server of a new cluster starts without one: with -bootstrap-expect, and without -retry-join";

impl<R: Runtime> AgentIdentity<R> {
    /// Loads or obtains the credentials, and completes `config` with them. `None` if the agent neither gets nor issues
    /// certificates.
    pub async fn open(
        config: &mut Config,
        disk: &R::Disk,
        hooks: &AgentHooks,
    ) -> Result<Option<AgentIdentity<R>>, String> {
        let (mode, stored) = (config.identity.mode, AgentCredentials::load(disk).await?);
        let has_identity = stored.as_ref().is_some_and(|stored| stored.is_secure);
        let was_secure = has_identity || is_marked_secure(disk)?;
        match mode {
            IdentityMode::Secure if !was_secure && has_run(disk)? => {
                return Err(WAS_OPEN.to_owned());
            }
            IdentityMode::Secure => {}
            _ if was_secure => return Err(WAS_SECURE.to_owned()),
            IdentityMode::Files if !config.tls.accepts_enrollment => return Ok(None),
            IdentityMode::Files | IdentityMode::AutoEncrypt | IdentityMode::AutoConfig => {}
        }
        if was_secure && !has_identity && config.identity.join_token.is_none() {
            return Err(LOST_CREDENTIALS.to_owned());
        }

        let (is_new, intro) = (stored.is_none(), IntroVerifier::of(config)?);
        let credentials = stored.unwrap_or_else(|| AgentCredentials::new(generate_key::<R>()));
        if is_new {
            credentials.save(disk).await?;
        }
        let wanted = subject_of(config);
        let is_own = credentials.certificate.as_ref().is_some_and(|leaf| {
            (&leaf.subject.node, leaf.subject.role) == (&wanted.node, wanted.role)
        });
        let is_enrolled = is_own && credentials.settings.is_some();

        let former_name = credentials
            .certificate
            .as_ref()
            .map(|leaf| &leaf.subject.node)
            .filter(|name| **name != wanted.node);
        if let Some(name) = former_name
            && was_secure
            && config.identity.join_token.is_none()
        {
            return Err(format!(
                "this data directory is enrolled as node {name}, not {}: start it with -node={name}, or with a new -join-token",
                wanted.node
            ));
        }

        let (changing, news, is_cut_off, invitations, revoked) = Default::default();
        let (credentials, signing) = (
            ArcSwap::from_pointee(credentials),
            Semaphore::new(R::cores().div_ceil(2)),
        );
        let mut identity = AgentIdentity {
            disk: disk.clone(),
            credentials,
            changing,
            news,
            is_cut_off,
            signing,
            intro,
            invitations,
            revoked,
        };
        let has_peers = !config.retry_join.is_empty() || !config.start_join.is_empty();
        match (mode, &config.identity.join_token) {
            // These have their gossip key, so they find the servers while they run.
            (IdentityMode::Files | IdentityMode::AutoEncrypt, _) => {}
            _ if is_enrolled => {}
            // A file that all servers share names peers, and must not give each server a CA of its own.
            (IdentityMode::Secure, None)
                if was_secure || has_peers || !config.server || config.bootstrap_expect == 0 =>
            {
                return Err(NEEDS_TOKEN.to_owned());
            }
            (IdentityMode::Secure, None) => identity.found_cluster(config).await?,
            (IdentityMode::Secure, Some(_)) if !has_peers => {
                return Err("-join-token needs -retry-join with a server's address".to_owned());
            }
            (IdentityMode::Secure | IdentityMode::AutoConfig, _) => {
                identity.enroll_at_start(config, hooks).await?
            }
        }
        if mode == IdentityMode::Secure {
            mark_secure(disk).await?;
        }

        identity.invitations = identity.invite(config).await?;
        identity.configure(config);
        if let Some(settings) = &identity.credentials.load_full().settings {
            // The keyring file has the newest key. The first one only keeps gossip encrypted if that file is lost.
            let stored = identity
                .keyring(config, LAN_KEYRING, None)
                .await?
                .keyring()
                .map(|ring| ring.primary().clone());
            config.encryption.key = config
                .encryption
                .key
                .take()
                .or(stored)
                .or(settings.keys().into_iter().next());
        }
        Ok(Some(identity))
    }

    async fn enroll_at_start(&self, config: &Config, hooks: &AgentHooks) -> Result<(), String> {
        let mut enrollment = self.wait_for_enrollment(config, hooks).await?;
        let keys = enrollment
            .settings
            .as_ref()
            .map(ClusterSettings::keys)
            .unwrap_or_default();
        let is_secure = config.identity.mode == IdentityMode::Secure;
        if is_secure && keys.is_empty() {
            return Err(
                "-secure cannot join this cluster, because its gossip is not encrypted".to_owned(),
            );
        }
        for file in [LAN_KEYRING]
            .into_iter()
            .chain(config.server.then_some(WAN_KEYRING))
        {
            adopt_keys(
                &self.keyring(config, file, keys.first().cloned()).await?,
                &keys,
            )
            .await?;
        }
        tracing::info!(
            root = enrollment.certificate.root,
            "enrolled: got a certificate, the gossip key and an agent token"
        );
        self.commit(|credentials| {
            (credentials.is_secure, credentials.founding) = (is_secure, enrollment.founding.take());
            credentials.accept(enrollment);
        })
        .await
    }

    async fn wait_for_enrollment(
        &self,
        config: &Config,
        hooks: &AgentHooks,
    ) -> Result<Enrollment, String> {
        let tls = AgentTls::new(
            load_certificates::<R>(config, hooks)
                .await
                .map_err(|error| error.to_string())?
                .0,
        );
        let (token, key) = (
            config.identity.join_token.as_ref(),
            self.credentials.load().key.clone(),
        );
        if token.is_none() {
            intro_token::<R>(config).await?;
        }
        let pin = token
            .filter(|_| config.identity.mode == IdentityMode::Secure)
            .map(|token| token.pin);
        let attempt = EnrollmentAttempt {
            config,
            shell: &hooks.shell,
            tls: &tls,
            key: &key,
            pin,
            acl_token: None,
            remembered: Vec::new(),
        };
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            match attempt.run::<R>(Vec::new()).await {
                Ok(enrollment) => return Ok(enrollment),
                // A JWT is retried, because its file may be replaced.
                Err(EnrollmentError::Refused(why)) if token.is_some() => return Err(why),
                Err(EnrollmentError::Revoked(why)) => return Err(why),
                Err(why) => tracing::warn!(%why, "cannot enroll; retrying"),
            }
            sleep::<R>(backoff.next_delay(R::random())).await;
        }
    }

    async fn keyring(
        &self,
        config: &Config,
        file: &str,
        key: Option<GossipKey>,
    ) -> Result<PoolEncryption<R>, String> {
        let setup = GossipEncryption {
            key,
            ..config.encryption.clone()
        };
        PoolEncryption::open(&setup, Some((self.disk.clone(), file.to_owned())))
            .await
            .map_err(|error| error.to_string())
    }
}

/// Whether an agent has got past enrollment on this data directory.
fn has_run<D: Disk>(disk: &D) -> Result<bool, String> {
    let list = |directory| {
        disk.list(directory)
            .map_err(|error| format!("data_dir: {error}"))
    };
    Ok(!list("raft/wal")?.is_empty()
        || list("")?.iter().any(|name| name == "lives")
        || list("serf")?.iter().any(|name| name == "local.snapshot"))
}
