//! Gets an agent's credentials before it opens any port.

use super::credentials::{AgentCredentials, has_roots, is_marked_secure, mark_secure};
use super::credentials::{is_beside_consul, mark_beside_consul};
use super::enroll::{
    EnrollmentAttempt, EnrollmentClient, EnrollmentProof, INITIAL_BACKOFF, adopt_keys, intro_token,
    subject_of,
};
use super::founders::{FounderSurvey, HAS_FORMED, secret_of};
use super::join_record::JoinRecord;
use super::{AgentIdentity, IntroVerifier};
use crate::gossip::{LAN_KEYRING, PoolEncryption, WAN_KEYRING};
use crate::support::certificates::load_certificates;
use crate::support::data_dir::is_shared_with_consul;
use crate::support::hooks::AgentHooks;
use crate::wire::enrollment::{ClusterSettings, Enrollment, EnrollmentError};
use arc_swap::{ArcSwap, ArcSwapOption};
use muster_config::{Config, GossipEncryption, IdentityMode};
use muster_model::{Backoff, GossipKey};
use muster_runtime::{Disk, Runtime, sleep};
use muster_state::identity::REVOKED_NODE;
use muster_tls::{AgentTls, generate_key};
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, Semaphore};

const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// A secure agent's keyring in Consul's directory. Consul needs its own keys if the host moves back.
const KEYRING_BESIDE_CONSUL: &str = "identity/local.keyring";

const WAS_OPEN: &str = "-secure is for new nodes, and this data directory belongs to an agent that ran without it. To secure a running \
    cluster, follow the steps in docs/secure/encryption.md and acl.md. To start over, use an empty data directory";
const WAS_SECURE: &str = "this data directory belongs to a secure cluster, and the agent would be open without -secure: add that flag, \
    or secure = true";
const MAY_BE_SECURE: &str = "this data directory has identity/ca.pem but no identity/credentials. If it belongs to a secure cluster, the \
    agent would be open without -secure: add that flag. If not, remove identity/";
const LOST_CREDENTIALS: &str = "this data directory belongs to a secure cluster, and identity/credentials is missing, as is its copy. \
    Restore that file, or enroll again: revoke this node with 'muster node revoke', and start it with a new -join-token. That needs a \
    leader, so a sole server can only restore the file";
const NEEDS_TOKEN: &str = "this agent needs -join-token, from the first server's output or 'muster join-token create'. The servers of a \
    new cluster can share a bootstrap_secret instead. Without one, the first server starts with -bootstrap-expect, and without -retry-join";

impl<R: Runtime> AgentIdentity<R> {
    /// Loads or obtains the credentials, and completes `config` with them. `None` if the agent neither gets nor issues
    /// certificates.
    pub async fn open(
        config: &mut Config,
        disk: &R::Disk,
        hooks: &AgentHooks,
    ) -> Result<Option<AgentIdentity<R>>, String> {
        let mode = config.identity.mode;
        let stored = AgentCredentials::load(disk).await?;
        let was_secure = check_directory(config, disk, stored.as_ref())?;
        if mode == IdentityMode::Files && !config.tls.accepts_enrollment {
            return Ok(None);
        }

        if mode == IdentityMode::Secure && !was_secure && is_shared_with_consul(disk) {
            mark_beside_consul(disk).await?;
        }

        let intro = IntroVerifier::of(config)?;
        let is_new = stored.is_none();
        let credentials = stored.unwrap_or_else(|| AgentCredentials::new(generate_key::<R>()));
        // Saving it would hide from the next start that the credentials of a secure directory are lost.
        if is_new && !was_secure {
            credentials.save(disk).await?;
        }

        let join_record = JoinRecord::load(disk);
        let has_join_record = join_record.is_some();
        let mut identity = AgentIdentity {
            disk: disk.clone(),
            credentials: ArcSwap::from_pointee(credentials),
            join_record: ArcSwap::from_pointee(join_record.unwrap_or_default()),
            changing: Mutex::default(),
            news: Notify::new(),
            is_cut_off: AtomicBool::new(false),
            rejected_token: ArcSwapOption::empty(),
            renewed: Notify::new(),
            signing: Semaphore::new(R::cores().div_ceil(2)),
            intro,
            invitations: Vec::new(),
            refusal: OnceLock::new(),
        };

        // The others have their gossip key, so they find the servers while they run.
        let needs_enrollment = matches!(mode, IdentityMode::Secure | IdentityMode::AutoConfig);
        if needs_enrollment && !identity.is_enrolled(config, was_secure)? {
            Box::pin(identity.obtain_identity(config, hooks, was_secure)).await?;
            identity.spend(config.identity.join_token.as_ref()).await;
        } else if needs_enrollment && !has_join_record {
            // Release 0.3.0 kept no record, and its command lines keep their tokens.
            let known = identity.credentials.load_full();
            let used = config
                .identity
                .join_token
                .as_ref()
                .filter(|it| known.knows_root(&it.pin));
            identity.spend(used).await;
        }
        if mode == IdentityMode::Secure {
            mark_secure(disk).await?;
        }

        identity.invitations = identity.invite(config).await?;
        identity.configure(config);
        identity.choose_gossip_key(config).await?;
        Ok(Some(identity))
    }

    fn is_enrolled(&self, config: &Config, was_secure: bool) -> Result<bool, String> {
        let known = self.credentials.load();
        let wanted = subject_of(config);
        let Some(stored) = known.certificate.as_ref().map(|leaf| &leaf.subject) else {
            return Ok(false);
        };

        if stored.node != wanted.node && was_secure && config.identity.join_token.is_none() {
            return Err(format!(
                "this data directory is enrolled as node {0}, not {1}: start it with -node={0}, or with a new -join-token",
                stored.node, wanted.node
            ));
        }
        Ok((&stored.node, stored.role) == (&wanted.node, wanted.role) && known.settings.is_some())
    }

    /// Enrolls this node, or makes it a founder of a new cluster.
    async fn obtain_identity(
        &self,
        config: &Config,
        hooks: &AgentHooks,
        was_secure: bool,
    ) -> Result<(), String> {
        let certificates = load_certificates::<R>(config, hooks).await;
        let tls = AgentTls::new(certificates.map_err(|error| error.to_string())?.0);
        let client = EnrollmentClient {
            config,
            shell: &hooks.shell,
            tls: &tls,
            acl_token: None,
            live: Vec::new(),
            remembered: Vec::new(),
        };

        let is_secure = config.identity.mode == IdentityMode::Secure;
        let has_token = config.identity.join_token.is_some();
        let has_peers = !config.retry_join.is_empty() || !config.start_join.is_empty();
        if is_secure && has_token && !has_peers {
            return Err("-join-token needs -retry-join with a server's address".to_owned());
        }
        if !is_secure || has_token {
            return self.enroll_at_start(&client).await;
        }

        // A revoked server must not start a second cluster on the data of the first.
        let was_member = self.credentials.load().settings.is_some();
        match secret_of(config) {
            Some(_) if was_member => return Err(REVOKED_NODE.to_owned()),
            Some(secret) if FounderSurvey::take::<R>(&client, secret).await.has_formed() => {
                return Err(HAS_FORMED.to_owned());
            }
            Some(_) => {}
            // A file that all servers share names peers, and must not give each server a CA of its own.
            None if was_secure || has_peers || !config.server || config.bootstrap_expect == 0 => {
                return Err(NEEDS_TOKEN.to_owned());
            }
            None => {}
        }
        self.found_cluster(config).await
    }

    async fn enroll_at_start(&self, client: &EnrollmentClient<'_>) -> Result<(), String> {
        let config = client.config;
        let mode = config.identity.mode;
        let token = config.identity.join_token.as_ref();
        if token.is_none() {
            intro_token::<R>(config).await?;
        }

        let key = self.next_key(&config.node_name).await?;
        let attempt = EnrollmentAttempt {
            key: &key,
            pin: token
                .filter(|_| mode == IdentityMode::Secure)
                .map(|token| token.pin),
            admission: EnrollmentProof::JoinToken,
        };
        let enrollment = wait_for_enrollment::<R>(client, &attempt).await?;

        let keys = enrollment
            .settings
            .as_ref()
            .map(ClusterSettings::keys)
            .unwrap_or_default();
        if mode == IdentityMode::Secure && keys.is_empty() {
            return Err(
                "-secure cannot join this cluster, because its gossip is not encrypted".to_owned(),
            );
        }
        self.store_gossip_keys(config, &keys).await?;

        tracing::info!(
            root = enrollment.certificate.root,
            "enrolled: got a certificate, the gossip key and an agent token"
        );
        self.commit(|credentials| *credentials = AgentCredentials::enrolled(key, mode, enrollment))
            .await
    }

    /// Writes `keys` into the keyring files of both pools.
    pub(super) async fn store_gossip_keys(
        &self,
        config: &Config,
        keys: &[GossipKey],
    ) -> Result<(), String> {
        for file in keyring_files(config, &self.disk)? {
            let ring = self.keyring(config, file, keys.first().cloned()).await?;
            adopt_keys(&ring, keys).await?;
        }
        Ok(())
    }

    /// A keyring file has the newest key. The credentials stand in for one that is lost, until a renewal corrects them.
    async fn choose_gossip_key(&self, config: &mut Config) -> Result<(), String> {
        let known = self.credentials.load_full();
        let Some(settings) = &known.settings else {
            return Ok(());
        };

        let mut from_files = None;
        for file in keyring_files(config, &self.disk)? {
            let ring = self.keyring(config, file, None).await?.keyring();
            from_files = from_files.or(ring.map(|ring| ring.primary().clone()));
        }

        let key = &mut config.encryption.key;
        *key = key
            .take()
            .or(from_files)
            .or(settings.keys().into_iter().next());
        Ok(())
    }

    /// Opens a keyring file. With `secure`, a damaged one counts as lost.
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
        let open = || PoolEncryption::open(&setup, Some((self.disk.clone(), file.to_owned())));

        let mut opened = open().await;
        if let Err(error) = &opened
            && error.kind() == io::ErrorKind::InvalidData
            && config.identity.mode == IdentityMode::Secure
            && self.disk.remove(file).is_ok()
        {
            tracing::warn!(%error, "replacing a damaged keyring file");
            opened = open().await;
        }
        opened.map_err(|error| error.to_string())
    }
}

/// The keyring file of the LAN pool.
pub fn lan_keyring<D: Disk>(config: &Config, disk: &D) -> Result<&'static str, String> {
    if config.identity.mode == IdentityMode::Secure && !config.server && is_beside_consul(disk)? {
        Ok(KEYRING_BESIDE_CONSUL)
    } else {
        Ok(LAN_KEYRING)
    }
}

fn keyring_files<D: Disk>(config: &Config, disk: &D) -> Result<Vec<&'static str>, String> {
    let mut files = vec![lan_keyring(config, disk)?];
    if config.server {
        files.push(WAN_KEYRING);
    }
    Ok(files)
}

/// Fails if an agent with `config` would refuse this data directory for its identity.
pub async fn rehearse_identity<D: Disk>(config: &Config, disk: &D) -> Result<(), String> {
    let stored = AgentCredentials::load(disk).await?;
    check_directory(config, disk, stored.as_ref()).map(drop)
}

async fn wait_for_enrollment<R: Runtime>(
    client: &EnrollmentClient<'_>,
    attempt: &EnrollmentAttempt<'_>,
) -> Result<Enrollment, String> {
    let has_token = client.config.identity.join_token.is_some();
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);

    loop {
        match client.run::<R>(attempt).await {
            Ok(enrollment)
                if enrollment
                    .settings
                    .as_ref()
                    .is_some_and(|it| it.join.is_empty()) =>
            {
                tracing::warn!(
                    "the server gossips with no quorum, so its gossip key may be outdated; retrying"
                );
            }
            Ok(enrollment) => return Ok(enrollment),
            // A JWT is retried, because its file may be replaced.
            Err(EnrollmentError::Refused(why)) if has_token => return Err(why),
            Err(EnrollmentError::Revoked(why) | EnrollmentError::Foreign(why)) => return Err(why),
            Err(why) => tracing::warn!(%why, "cannot enroll; retrying"),
        }
        sleep::<R>(backoff.next_delay(R::random())).await;
    }
}

/// Refuses to change a data directory between open and secure. Returns whether it is a secure one.
fn check_directory<D: Disk>(
    config: &Config,
    disk: &D,
    stored: Option<&AgentCredentials>,
) -> Result<bool, String> {
    let mode = config.identity.mode;
    let has_identity = stored.is_some_and(|stored| stored.is_secure);
    let is_marked = is_marked_secure(disk)?;
    let has_only_roots = stored.is_none() && has_roots(disk)? && has_run(disk)?;

    if mode != IdentityMode::Secure {
        // Agents with certificates of their own get new credentials by themselves.
        let has_no_tls = mode == IdentityMode::Files && config.tls.rpc.identity.is_none();
        return match has_identity || is_marked {
            true => Err(WAS_SECURE.to_owned()),
            false if has_only_roots && has_no_tls => Err(MAY_BE_SECURE.to_owned()),
            false => Ok(false),
        };
    }

    let was_secure = has_identity || is_marked || has_only_roots;
    if !was_secure && has_run(disk)? {
        return Err(WAS_OPEN.to_owned());
    }
    if was_secure && !has_identity && config.identity.join_token.is_none() {
        return Err(LOST_CREDENTIALS.to_owned());
    }
    Ok(was_secure)
}

/// Whether a Muster agent has got past enrollment on this data directory.
fn has_run<D: Disk>(disk: &D) -> Result<bool, String> {
    let list = |directory| {
        disk.list(directory)
            .map_err(|error| format!("data_dir: {error}"))
    };
    Ok(!list("raft/wal")?.is_empty()
        || list("")?.iter().any(|name| name == "lives")
        || list("serf")?.iter().any(|name| name == "local.snapshot")
            && !is_shared_with_consul(disk))
}
