//! Keeps an agent's credentials current.
//!
//! A renewal brings everything that the cluster says now: a certificate, the roots, the agent token, the ACL settings,
//! the gossip keys and the servers. So the agent renews not only when its certificate is due, but at every sign that
//! one of these is outdated.

use super::credentials::AgentCredentials;
use super::enroll::{
    EnrollmentAttempt, EnrollmentClient, EnrollmentProof, INITIAL_BACKOFF, adopt_keys, subject_of,
};
use super::founders::secret_of;
use super::issuer::new_node;
use super::upkeep::CUT_OFF_AFTER;
use super::{AgentIdentity, IdentityKeeper};
use crate::wire::enrollment::EnrollmentError::{self, Refused, Revoked, Unavailable};
use crate::wire::enrollment::{CertificateRequest, ClusterSettings, Enrollment};
use muster_config::{Config, IdentityMode};
use muster_gossip::MemberStatus;
use muster_model::simulation::{if_planted, reached};
use muster_model::{
    Backoff, FormatLevel, Instant, JoinToken, PrivateScalar, Secret, Timestamp, majority,
};
use muster_raft::Raft;
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::identity::IdentityCommand;
use muster_tls::{LeafCertificate, PublicPoint};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// Between renewals that succeed without removing their cause, such as a blocked gossip port.
const MAX_REPEAT_BACKOFF: Duration = Duration::from_secs(60);
const MAX_FOUNDER_BACKOFF: Duration = Duration::from_secs(4);
/// So many failures in a row take longer than an election does.
const QUIET_FAILURES: u32 = 5;
/// How long a server waits for the leader before it signs its own certificate without one.
const OWN_RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);

const SERVER_OF_ANOTHER_CLUSTER: &str = "the join token is of another cluster, and this server has a Raft log, so it cannot move: \
    start it with an empty data directory, or remove the token";

impl<R: Runtime> IdentityKeeper<'_, R> {
    /// Runs until the agent stops.
    pub async fn keep_certificate(&self, identity: &AgentIdentity<R>) {
        let mut failures = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut repeats = Backoff::new(INITIAL_BACKOFF, MAX_REPEAT_BACKOFF);
        let mut search = FounderSearch::new();
        let mut next_repeat = R::now();
        let mut gossiped = R::now();

        loop {
            // In this task, so that no renewal of the old key overlaps with a change of the CA.
            if let Err(why) = Box::pin(self.search_founders(identity, &mut search)).await {
                return self.stop_unadmitted(identity, why).await;
            }
            self.store_keyring(identity).await;

            if !self.is_isolated(identity) {
                gossiped = R::now();
            }
            let due_in = identity.renewal_in(self.config);
            let is_due = due_in.is_zero();
            let is_outdated =
                R::now().since(gossiped) >= CUT_OFF_AFTER || self.is_outdated(identity);

            if !is_due && !is_outdated && R::now() >= next_repeat + CHECK_INTERVAL {
                failures.reset();
                repeats.reset();
            }
            if !is_due && (!is_outdated || R::now() < next_repeat) {
                let _ = timeout::<R, _>(due_in.min(CHECK_INTERVAL), identity.news.notified()).await;
                continue;
            }

            match Box::pin(self.renew(identity, is_due)).await {
                Ok(()) if !is_due => {
                    next_repeat = R::now() + repeats.next_delay(R::random());
                    continue;
                }
                Ok(()) => {}
                // With a gossip key in its files, it would rejoin at every restart.
                Err(Revoked(why)) if self.config.identity.mode != IdentityMode::AutoEncrypt => {
                    return self.stop_revoked(identity, why).await;
                }
                Err(Unavailable(why)) if !is_due || failures.failures() < QUIET_FAILURES => {
                    tracing::debug!(why, "cannot get a certificate; retrying");
                }
                Err(why) => tracing::warn!(%why, "cannot get a certificate; retrying"),
            }
            // Also after a success: with a wrong clock, each new certificate looks due.
            sleep::<R>(failures.next_delay(R::random())).await;
        }
    }

    /// Returns an error if the cluster has formed without this server.
    async fn search_founders(
        &self,
        identity: &AgentIdentity<R>,
        search: &mut FounderSearch,
    ) -> Result<(), String> {
        let is_founding = identity.credentials.load().founding.is_some();
        let Some(secret) =
            secret_of(self.config).filter(|_| is_founding && R::now() >= search.next)
        else {
            return Ok(());
        };

        let met = self.meet_founders(identity, secret).await;
        search.next = R::now() + search.backoff.next_delay(R::random());

        let obstacle = match met {
            Ok(()) => String::new(),
            Err(Revoked(why)) => return Err(why),
            Err(why) => why.to_string(),
        };
        if obstacle != search.obstacle && !obstacle.is_empty() {
            tracing::info!(
                why = obstacle,
                "waiting for the servers that share the bootstrap secret"
            );
        }
        search.obstacle = obstacle;
        Ok(())
    }

    async fn stop_revoked(&self, identity: &AgentIdentity<R>, why: String) {
        tracing::warn!(why, "leaving the cluster");
        // Without a certificate, the next start has to enroll before it can gossip.
        identity
            .update(self.tls, |credentials| credentials.certificate = None)
            .await;

        let _ = identity.refusal.set(why);
        self.backend.leave_and_stop().await;
    }

    /// Drops the CA that this server has made, which no cluster has.
    async fn stop_unadmitted(&self, identity: &AgentIdentity<R>, why: String) {
        let forget = |credentials: &mut AgentCredentials| {
            *credentials = AgentCredentials::new(credentials.key.clone());
            credentials.is_secure = true;
        };
        identity.update(self.tls, forget).await;

        let _ = identity.refusal.set(why);
        self.backend.stop().await;
    }

    /// Copies the keyring into the credentials, which replace a keyring file that is lost.
    async fn store_keyring(&self, identity: &AgentIdentity<R>) {
        let Some(ring) = self.lan.encryption().keyring() else {
            return;
        };
        let is_stored = |settings: &ClusterSettings| ring.keys().eq(&settings.keys());
        if identity
            .credentials
            .load()
            .settings
            .as_ref()
            .is_none_or(is_stored)
        {
            return;
        }

        let store = |credentials: &mut AgentCredentials| {
            if let Some(settings) = &mut credentials.settings {
                settings.gossip_keys = ring.keys().map(|key| Secret::new(&key.reveal())).collect();
            }
        };
        identity.update(self.tls, store).await;
    }

    /// On a server: whether gossip shows it no quorum of the voters. Only keys that a quorum shares are the cluster's.
    pub(super) fn lacks_gossip_quorum(&self) -> bool {
        let Some(raft) = self.router.raft() else {
            return false;
        };
        let voters = raft.configuration().voter_sets.everyone();

        let alive = voters
            .iter()
            .filter(|id| self.router.directory().find(**id).is_some());
        !voters.is_empty() && alive.count() < majority(voters.len())
    }

    /// Whether this agent may have missed a rotation of the gossip key, or a move of the servers.
    fn is_isolated(&self, identity: &AgentIdentity<R>) -> bool {
        let is_member = self.lan.local().status == MemberStatus::Alive;
        if !is_member || identity.credentials.load().settings.is_none() {
            return false;
        }

        match self.router.raft() {
            Some(raft) if raft.configuration().voters() > 0 => {
                if_planted!("server-keeps-gossip-key" => return false);
                self.lacks_gossip_quorum()
            }
            _ => self.other_live_servers().is_empty(),
        }
    }

    fn other_live_servers(&self) -> Vec<SocketAddr> {
        let servers = self.router.directory().all();
        let others = servers
            .iter()
            .filter(|it| it.is_alive() && it.id != self.node_id);
        others.map(|server| server.addr).collect()
    }

    fn is_outdated(&self, identity: &AgentIdentity<R>) -> bool {
        if identity.is_cut_off.load(Ordering::Relaxed)
            || identity.fresh_token(self.config).is_some()
        {
            return true;
        }

        let known = identity.credentials.load();
        match self.router.raft() {
            Some(raft) => self.differs_from_own_row(raft, &known),
            None => identity.is_token_rejected() || self.has_outdated_acls(&known),
        }
    }

    /// On a server: whether its row in the identity table, or its agent token, is missing or has changed.
    fn differs_from_own_row(&self, raft: &Raft<R>, known: &AgentCredentials) -> bool {
        let state = &raft.view().state;
        let table = state.identity();
        if known.founding.is_some() || table.ca().is_none() {
            return false;
        }

        let name = &self.config.node_name;
        let Some(row) = table.node(name) else {
            return !table.is_revoked(name);
        };
        let token = row
            .token
            .as_ref()
            .filter(|it| state.acl().token(it.ids.accessor).is_some());
        let has_token = token.is_some_and(|it| Some(&it.ids.secret) == known.agent_token());

        !has_token || row.fields.renewed.is_none() && state.format() >= FormatLevel::RENEWALS
    }

    /// Whether all servers announce other ACL settings than `auto_config` has stored.
    fn has_outdated_acls(&self, known: &AgentCredentials) -> bool {
        let is_configured = self.config.identity.mode == IdentityMode::AutoConfig;
        let Some(settings) = known.settings.as_ref().filter(|_| is_configured) else {
            return false;
        };
        if settings.acl.is_some() && settings.agent_token.is_none() {
            return true;
        }

        let stored = settings.acl.map(|(default_policy, ..)| default_policy);
        let servers = self.router.directory().all();
        let mut live = servers.iter().filter(|it| it.is_alive()).peekable();
        live.peek().is_some() && live.all(|it| it.acl_policy != stored)
    }

    async fn renew(
        &self,
        identity: &AgentIdentity<R>,
        is_due: bool,
    ) -> Result<(), EnrollmentError> {
        let config = self.config;
        let client = self.enrollment_client(identity);

        if let Some(token) = identity.fresh_token(config) {
            match Box::pin(self.use_fresh_token(identity, &client, token)).await {
                Ok(()) => return Ok(()),
                Err(why) => tracing::warn!(%why, "cannot enroll with the new join token; retrying"),
            }
        }

        let known = identity.credentials.load_full();
        if let Some(raft) = self.router.raft().filter(|_| !identity.is_revoked()) {
            let renewing = Box::pin(self.renew_through_leader(identity, raft, &known));
            if let Ok(Some(enrollment)) = timeout::<R, _>(OWN_RENEWAL_TIMEOUT, renewing).await {
                return self.take_renewal(identity, enrollment).await;
            }
            if is_due && known.ca_key.is_some() {
                return self.sign_own_certificate(identity).await;
            }
        }

        let has_token = config.identity.join_token.is_some();
        if known.settings.is_some() || !has_token {
            let attempt = EnrollmentAttempt {
                key: &known.key,
                pin: None,
                admission: EnrollmentProof::None,
            };
            match client.run::<R>(&attempt).await {
                Ok(enrollment) => return self.take_renewal(identity, enrollment).await,
                // The token may be a reusable one, or a new one after a revocation.
                Err(Refused(_) | Revoked(_)) if has_token => {}
                Err(why) => return Err(why),
            }
        }
        self.enroll_again(identity, &client, None).await
    }

    pub(super) fn enrollment_client(&self, identity: &AgentIdentity<R>) -> EnrollmentClient<'_> {
        let config = self.config;
        let known = identity.credentials.load();

        let mut remembered = self.backend.remembered_servers();
        remembered.extend(known.settings.iter().flat_map(|settings| &settings.join));
        if let Some(raft) = self.router.raft() {
            remembered.extend(
                raft.configuration()
                    .servers
                    .values()
                    .map(|it| it.server.addr),
            );
        }

        let acl_token = self.router.access().itself().secret().cloned();
        EnrollmentClient {
            config,
            shell: self.shell,
            tls: self.tls,
            acl_token: acl_token.filter(|_| config.identity.mode == IdentityMode::AutoEncrypt),
            live: self.other_live_servers(),
            remembered: remembered.iter().map(SocketAddr::ip).collect(),
        }
    }

    /// A server that is in touch with its cluster is its own issuer. `None` if it is not.
    async fn renew_through_leader(
        &self,
        identity: &AgentIdentity<R>,
        raft: &Raft<R>,
        known: &AgentCredentials,
    ) -> Option<Enrollment> {
        let has_leader = self.router.known_leader(raft).is_some()
            && !identity.is_cut_off.load(Ordering::Relaxed);
        if !has_leader || known.founding.is_some() || self.lacks_gossip_quorum() {
            return None;
        }

        let subject = subject_of(self.config);
        let key = PublicPoint::of(&known.key).ok()?;
        let acl = Arc::clone(&self.router.access().settings());
        let node = new_node::<R>(self.config, &acl, &subject, &key).ok()?;

        // Its row may have been lost with the log, or with the server that admitted it before the first quorum.
        let table = self.router.ca_admin().current_identity(raft).await.ok()?;
        if table.is_revoked(&node.name) {
            return None;
        }
        if table.enrolled(&node).is_none() {
            let enroll = IdentityCommand::Enroll {
                node,
                join_token: None,
            };
            self.router
                .ca_admin()
                .change_identity(enroll)
                .await
                .ok()?
                .ok()?;
        }

        let request = CertificateRequest {
            subject,
            join_token: None,
            intro_token: None,
            acl_token: None,
        };
        self.issue(identity, &request, key, None).await.ok()
    }

    /// Servers need certificates to elect a leader, however long they were down.
    async fn sign_own_certificate(
        &self,
        identity: &AgentIdentity<R>,
    ) -> Result<(), EnrollmentError> {
        let config = self.config;
        let known = identity.credentials.load_full();
        let ca = known
            .ca(config)
            .ok_or_else(|| Unavailable("this server has no CA".to_owned()))?;

        let key = PublicPoint::of(&known.key).map_err(Refused)?;
        let ttl = config.identity.certificate_ttl;
        let certificate =
            LeafCertificate::issue::<R>(&ca, subject_of(config), &key, ttl).map_err(Refused)?;

        identity
            .update(self.tls, |credentials| {
                credentials.certificate = Some(certificate)
            })
            .await;
        self.backend.announce_root().await;
        Ok(())
    }

    /// Trusts the root that a new join token pins, because the stored ones may be of a cluster that is gone.
    async fn use_fresh_token(
        &self,
        identity: &AgentIdentity<R>,
        client: &EnrollmentClient<'_>,
        token: &JoinToken,
    ) -> Result<(), EnrollmentError> {
        let known = identity.credentials.load_full();
        let attempt = EnrollmentAttempt {
            key: &known.key,
            pin: Some(token.pin),
            admission: EnrollmentProof::None,
        };

        match client.run::<R>(&attempt).await {
            Ok(enrollment) => {
                tracing::info!("this node is still enrolled, and leaves its new join token unused");
                self.start_over(identity, known.key.clone(), enrollment)
                    .await
            }
            Err(Refused(_)) if !known.knows_root(&token.pin) && self.backend.holds_log().await => {
                Err(Refused(SERVER_OF_ANOTHER_CLUSTER.to_owned()))
            }
            // Before the first quorum, only a request with the token gets a decision.
            Err(Refused(_) | Revoked(_)) => {
                self.enroll_again(identity, client, Some(token.pin)).await
            }
            Err(Unavailable(_)) if !self.backend.holds_log().await => {
                self.enroll_again(identity, client, Some(token.pin)).await
            }
            Err(why) => Err(why),
        }
    }

    /// Enrolls with the join token and a new key.
    async fn enroll_again(
        &self,
        identity: &AgentIdentity<R>,
        client: &EnrollmentClient<'_>,
        pin: Option<[u8; 32]>,
    ) -> Result<(), EnrollmentError> {
        let key = identity
            .next_key(&self.config.node_name)
            .await
            .map_err(Unavailable)?;
        let attempt = EnrollmentAttempt {
            key: &key,
            pin,
            admission: EnrollmentProof::JoinToken,
        };
        let enrollment = client.run::<R>(&attempt).await?;

        tracing::info!(
            root = enrollment.certificate.root,
            "enrolled with a new key"
        );
        self.start_over(identity, key, enrollment).await
    }

    /// Replaces all credentials, even by older ones.
    pub(super) async fn start_over(
        &self,
        identity: &AgentIdentity<R>,
        key: PrivateScalar,
        enrollment: Enrollment,
    ) -> Result<(), EnrollmentError> {
        let known = identity.credentials.load_full();
        let is_foreign = known
            .trust
            .as_ref()
            .is_some_and(|it| it.trust_domain != enrollment.trust.trust_domain);
        if is_foreign && self.backend.holds_log().await {
            return Err(Refused(SERVER_OF_ANOTHER_CLUSTER.to_owned()));
        }

        // The gossip keys first: a founder must not hand out the new CA with its old keys.
        let settings = enrollment.settings.clone();
        if let Some(settings) = &settings {
            self.adopt_gossip_keys(settings).await?;
        }

        let enrolled = AgentCredentials::enrolled(key, self.config.identity.mode, enrollment);
        identity
            .commit(|credentials| *credentials = enrolled)
            .await
            .map_err(Unavailable)?;
        identity.install(self.tls).map_err(Unavailable)?;
        identity
            .spend(self.config.identity.join_token.as_ref())
            .await;
        self.apply_credentials(identity).await;

        match &settings {
            Some(settings) => self.join_servers(settings).await,
            None => Ok(()),
        }
    }

    async fn take_renewal(
        &self,
        identity: &AgentIdentity<R>,
        enrollment: Enrollment,
    ) -> Result<(), EnrollmentError> {
        tracing::info!(
            root = enrollment.certificate.root,
            expires = enrollment.certificate.expires.rfc3339(),
            "got a certificate"
        );

        let settings = enrollment.settings.clone();
        identity
            .update(self.tls, |credentials| credentials.accept(enrollment))
            .await;
        self.apply_credentials(identity).await;

        if let Some(settings) = settings.filter(|_| self.is_isolated(identity)) {
            self.adopt_gossip_keys(&settings).await?;
            self.join_servers(&settings).await?;
        }
        Ok(())
    }

    async fn apply_credentials(&self, identity: &AgentIdentity<R>) {
        self.backend.reconfigure_acl(identity).await;
        self.backend.announce_root().await;

        identity.rejected_token.store(None);
        identity.renewed.notify_waiters();
    }

    /// Leaves a keyring alone that works with the issuer's, because a rotation may be in progress.
    async fn adopt_gossip_keys(&self, settings: &ClusterSettings) -> Result<(), EnrollmentError> {
        let keys = settings.keys();
        let Some(primary) = keys.first().filter(|_| !settings.join.is_empty()) else {
            return Ok(());
        };

        for pool in [Some(self.lan), self.wan].into_iter().flatten() {
            let ring = pool.encryption().keyring();
            let is_understood = ring.is_none_or(|ring| {
                keys.contains(ring.primary()) && ring.keys().any(|own| own == primary)
            });

            if reached("missed-gossip-key", !is_understood) {
                adopt_keys(pool.encryption(), &keys)
                    .await
                    .map_err(Unavailable)?;
            }
        }
        Ok(())
    }

    async fn join_servers(&self, settings: &ClusterSettings) -> Result<(), EnrollmentError> {
        let hosts = Vec::from_iter(settings.join.iter().map(ToString::to_string));
        if !hosts.is_empty() {
            self.backend.join_lan(&hosts).await.map_err(Unavailable)?;
        }
        Ok(())
    }
}

/// A founder's rounds until its cluster has formed.
struct FounderSearch {
    backoff: Backoff,
    next: Instant,
    /// What was last logged.
    obstacle: String,
}

impl FounderSearch {
    fn new() -> FounderSearch {
        FounderSearch {
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_FOUNDER_BACKOFF),
            next: Instant::ZERO,
            obstacle: String::new(),
        }
    }
}

impl<R: Runtime> AgentIdentity<R> {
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
        let (Some(leaf), Some(trust)) = (&known.certificate, &known.trust) else {
            return Duration::ZERO;
        };

        // A certificate that was signed while the clock was ahead is not valid yet.
        let is_valid = leaf.not_before <= R::wall() && !self.is_revoked();
        if is_valid && leaf.root == trust.active.id && leaf.subject == subject_of(config) {
            leaf.renew_at.since(R::wall())
        } else {
            Duration::ZERO
        }
    }

    /// When the certificate expires, if a tenth of the time for its renewal has passed in vain.
    pub fn overdue_expiry(&self) -> Option<Timestamp> {
        let credentials = self.credentials.load();
        let leaf = credentials.certificate.as_ref()?;
        (R::wall().since(leaf.renew_at) > leaf.expires.since(leaf.renew_at) / 10)
            .then_some(leaf.expires)
    }
}
