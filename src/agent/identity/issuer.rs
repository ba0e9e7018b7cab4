//! A server's answers to agents that ask for a certificate.

use super::intro::check_name;
use super::{AgentIdentity, IdentityKeeper};
use crate::wire::enrollment::EnrollmentError::{self, Refused, Revoked, Unavailable};
use crate::wire::enrollment::{
    CertificateRequest, ClusterSettings, Enrollment, EnrollmentRequest, EnrollmentResponse,
    FoundingRecord,
};
use bytes::Bytes;
use muster_acl::Resource;
use muster_config::{AclSettings, Config, IdentityMode, check_sans};
use muster_gossip::MemberStatus;
use muster_model::simulation::{if_planted, reached};
use muster_model::{
    AclId, BootstrapMac, FormatLevel, GossipKey, JoinToken, NodeName, NodeRole, Requester, Secret,
    SecretDigest,
};
use muster_raft::Raft;
use muster_runtime::{Runtime, timeout};
use muster_state::acl::TokenIds;
use muster_state::identity::{
    EnrolledNode, EnrolledNodeFields, IdentityCommand, IdentityRow, IdentityTable, NodeToken,
    REVOKED_NODE,
};
use muster_tls::{CertificateSubject, LeafCertificate, PublicPoint, secret_bytes};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// An agent that is cut off asks again and again. Its renewals cause at most one log entry in this time.
const MAX_RECORD_INTERVAL: Duration = Duration::from_secs(60);
/// A certificate must not depend on a write, which a full disk or an overloaded leader may hold up.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn random_id<R: Runtime>() -> AclId {
    AclId::from_random(secret_bytes::<R, 16>())
}

/// The row that would enroll `subject`.
pub(super) fn new_node<R: Runtime>(
    config: &Config,
    acl: &AclSettings,
    subject: &CertificateSubject,
    key: &PublicPoint,
) -> Result<EnrolledNode, String> {
    check_name(&subject.node)?;
    let token = acl.enabled.then(|| NodeToken {
        ids: TokenIds {
            accessor: random_id::<R>(),
            secret: Secret::new(&random_id::<R>().to_string()),
        },
        datacenter: config.datacenter.clone(),
        serves_dns: config.identity.mode == IdentityMode::Secure,
    });
    Ok(EnrolledNode {
        name: subject.node.clone(),
        role: subject.role,
        key: key.digest(),
        token,
        fields: EnrolledNodeFields::default(),
    })
}

pub(super) fn cluster_settings(
    config: &Config,
    acl: &AclSettings,
    node: &EnrolledNode,
    keys: &[GossipKey],
    join: Vec<SocketAddr>,
) -> ClusterSettings {
    ClusterSettings {
        gossip_keys: keys.iter().map(|key| Secret::new(&key.reveal())).collect(),
        verifies_gossip: (
            config.encryption.verify_incoming,
            config.encryption.verify_outgoing,
        ),
        verify_server_hostname: config.tls.verify_server_hostname,
        primary_datacenter: config.federation.primary.clone(),
        acl: acl
            .enabled
            .then_some((acl.default_policy, acl.down_policy, acl.token_ttl)),
        agent_token: node.token.as_ref().map(|token| token.ids.secret.clone()),
        join,
    }
}

fn not_ready() -> EnrollmentError {
    Unavailable("the cluster has no built-in CA yet: it needs a leader".to_owned())
}

impl<R: Runtime> IdentityKeeper<'_, R> {
    /// Answers a peer that has proved only that it holds `key`.
    pub async fn answer_enrollment(
        &self,
        peer: SocketAddr,
        key: PublicPoint,
        body: Bytes,
    ) -> Result<Bytes, String> {
        let identity = self
            .identity
            .ok_or("this server issues no certificates until it is restarted")?;

        let (request, founder_mac) =
            match EnrollmentRequest::decode(&body).map_err(|error| error.to_string())? {
                EnrollmentRequest::Roots => return Ok(self.roots(identity).await?.encode()),
                EnrollmentRequest::FoundingStatus(nonce) => {
                    return Ok(self
                        .answer_founding_status(identity, &nonce)
                        .await?
                        .encode());
                }
                EnrollmentRequest::Certificate(request) => (request, None),
                EnrollmentRequest::Founder(request, mac) => (request, Some(mac)),
            };

        let response = match self.issue(identity, &request, key, founder_mac).await {
            Ok(enrollment) => EnrollmentResponse::Issued(Box::new(enrollment)),
            Err(error) => {
                if let Refused(why) | Revoked(why) = &error {
                    tracing::warn!(%peer, node = request.subject.node.as_str(), why, "refused a certificate");
                }
                EnrollmentResponse::Failed(error)
            }
        };
        Ok(response.encode())
    }

    async fn roots(&self, identity: &AgentIdentity<R>) -> Result<EnrollmentResponse, String> {
        let known = identity.credentials.load_full();
        let has_replicated_ca = |raft: &&Raft<R>| raft.view().state.identity().ca().is_some();

        // A token that pins the newest root must not look foreign because this server lags.
        let trust = match self
            .router
            .raft()
            .filter(|raft| known.founding.is_none() || has_replicated_ca(raft))
        {
            Some(raft) => {
                let table = self.router.ca_admin().current_identity(raft).await;
                table
                    .map_err(|why| why.to_string())?
                    .ca()
                    .map(|ca| ca.trust.clone())
            }
            None => known.trust.clone(),
        };

        let trust = trust.ok_or_else(|| not_ready().to_string())?;
        let roots = trust.roots().map(|root| root.certificate.clone());
        Ok(EnrollmentResponse::Roots(roots.collect()))
    }

    /// `founder_mac` is the proof of a server that has the bootstrap secret.
    pub(super) async fn issue(
        &self,
        identity: &AgentIdentity<R>,
        request: &CertificateRequest,
        key: PublicPoint,
        founder_mac: Option<BootstrapMac>,
    ) -> Result<Enrollment, EnrollmentError> {
        let config = self.config;
        let subject = request.subject.clone();
        if subject.server_name != config.tls.server_name {
            let (own, wanted) = (&config.tls.server_name, &subject.server_name);
            return Err(Refused(format!(
                "this server is {own}, and the agent expects {wanted:?}: give it the same datacenter and domain"
            )));
        }
        check_sans(&subject.dns_sans, &subject.ip_sans, &subject.server_name).map_err(Refused)?;

        let acl = Arc::clone(&self.router.access().settings());
        let node = new_node::<R>(config, &acl, &subject, &key);
        let table = match founder_mac {
            Some(mac) => {
                self.admit_founder(identity, node.clone().map_err(Refused)?, &mac)
                    .await?
            }
            None => self.admit(identity, request, &node).await?,
        };

        let mut row = node.as_ref().ok().and_then(|node| table.enrolled(node));
        if_planted!("secrets-for-the-revoked" => row = node.as_ref().ok().filter(|it| table.is_revoked(&it.name)).or(row));
        if row.is_none() {
            self.authorize_auto_encrypt(&table, request).await?;
        }

        let ca = table.ca().ok_or_else(not_ready)?;
        let ring = self.lan.encryption().keyring();
        let keys = Vec::from_iter(ring.iter().flat_map(|ring| ring.keys().cloned()));
        let mut join = self.router.ca_admin().live_server_addresses();
        if self.lacks_gossip_quorum() {
            join.clear();
        }

        let is_server = subject.role == NodeRole::Server;
        let founding = self.founding_for_peer(identity).filter(|_| is_server);

        let signer = ca.clone();
        let ttl = config.identity.certificate_ttl;
        let _turn = identity.signing.acquire().await;
        let signed =
            R::spawn_blocking(move || LeafCertificate::issue::<R>(&signer, subject, &key, ttl))
                .await;

        Ok(Enrollment {
            certificate: signed
                .unwrap_or_else(|error| Err(error.to_string()))
                .map_err(Unavailable)?,
            trust: ca.trust.clone(),
            settings: row.map(|row| cluster_settings(config, &acl, row, &keys, join)),
            ca_key: is_server.then(|| ca.key.clone()),
            founding,
        })
    }

    /// What another server needs before the first quorum, so that the cluster does not depend on this one afterwards.
    fn founding_for_peer(&self, identity: &AgentIdentity<R>) -> Option<FoundingRecord> {
        let mut record = identity.credentials.load().founding.clone()?;
        let has_no_tokens =
            self.config.identity.bootstrap_secret.is_some() && !record.is_authoritative;

        record.is_authoritative = false;
        record.rows.retain(|row| {
            matches!(row, IdentityRow::Ca(_) | IdentityRow::Node(_))
                || has_no_tokens && *row == IdentityRow::HandedOver
        });
        Some(record)
    }

    /// Enrolls `node` if it is new and has a join token or a JWT, or records its renewal. Returns the table as of then.
    async fn admit(
        &self,
        identity: &AgentIdentity<R>,
        request: &CertificateRequest,
        node: &Result<EnrolledNode, String>,
    ) -> Result<Arc<IdentityTable>, EnrollmentError> {
        let join_token = request
            .join_token
            .as_ref()
            .map(|text| JoinToken::parse(text.reveal()));
        let join_token = join_token
            .transpose()
            .map_err(|rule| Refused(format!("the join token {rule}")))?;
        let join_token = join_token.as_ref().map(JoinToken::digest);

        if let Some(table) = self.admit_before_quorum(identity, node, join_token).await? {
            return Ok(table);
        }

        let raft = self
            .router
            .raft()
            .filter(|raft| raft.view().state.identity().ca().is_some());
        let raft = raft.ok_or_else(not_ready)?;
        // A stale table could give the new gossip key to a revoked node.
        let table = self.router.ca_admin().current_identity(raft).await?;

        if let Ok(node) = node
            && let Some(row) = table.enrolled(node)
        {
            self.record_renewal(raft, row, node.token.as_ref()).await;
            return Ok(self.router.ca_admin().current_identity(raft).await?);
        }
        if join_token.is_none() && request.intro_token.is_none() {
            return Ok(table);
        }

        let node = node.clone().map_err(Refused)?;
        self.check_credentials(identity, &table, request, (&node, join_token))
            .await?;

        let enroll = IdentityCommand::Enroll { node, join_token };
        self.router
            .ca_admin()
            .change_identity(enroll)
            .await?
            .map_err(Refused)?;
        tracing::info!(node = %request.subject.node, role = %request.subject.role, "enrolled a node");
        Ok(self.router.ca_admin().current_identity(raft).await?)
    }

    /// The first server's decision, while its file stands in for Raft. `None` leaves it to Raft.
    async fn admit_before_quorum(
        &self,
        identity: &AgentIdentity<R>,
        node: &Result<EnrolledNode, String>,
        join_token: Option<SecretDigest>,
    ) -> Result<Option<Arc<IdentityTable>>, EnrollmentError> {
        let decide = |table: &mut IdentityTable| {
            if node
                .as_ref()
                .is_ok_and(|node| table.enrolled(node).is_some())
            {
                return Ok(Some(Arc::new(table.clone())));
            }
            if let (Ok(node), Some(digest)) = (node, &join_token) {
                self.check_token_while_unformed(table, node, digest)?;
            }

            // The other servers may have formed the cluster and created this token.
            let Some(token) = join_token.and_then(|digest| table.join_token(&digest)) else {
                return Ok(None);
            };
            let node = node.clone().map_err(Refused)?;

            // Without a leader, nobody could revoke a server that was reinstalled.
            let is_reinstalled = table
                .node(&node.name)
                .is_some_and(|it| it.role == NodeRole::Server);
            if is_reinstalled
                && token.role == NodeRole::Server
                && token.is_valid(R::wall())
                && node.role == token.role
            {
                self.check_name_is_idle(&node.name)?;
                table.forget(&node.name);
            }

            let enroll = IdentityCommand::Enroll { node, join_token };
            table.change(R::wall(), &enroll).map_err(Refused)?;
            Ok(Some(Arc::new(table.clone())))
        };

        let decided = identity
            .change_founding(decide)
            .await
            .map_err(Unavailable)?;
        decided.unwrap_or(Ok(None))
    }

    /// Until the first server has enrolled all others there is no leader. So nobody else can know a token, and
    /// `join-token create` cannot replace it.
    fn check_token_while_unformed(
        &self,
        table: &IdentityTable,
        node: &EnrolledNode,
        digest: &SecretDigest,
    ) -> Result<(), EnrollmentError> {
        let servers = table.nodes().filter(|it| it.role == NodeRole::Server);
        if servers.count() >= self.config.bootstrap_expect as usize {
            return Ok(());
        }

        match table.admitting_token(R::wall(), node, digest) {
            Ok(_) => Ok(()),
            Err(fault) => Err(Refused(format!(
                "the join token {fault}: the cluster has not formed yet, so restart its first server, which prints new ones"
            ))),
        }
    }

    /// A name passes to another machine only while no live member has it.
    fn check_name_is_idle(&self, node: &NodeName) -> Result<(), EnrollmentError> {
        if *node == self.config.node_name {
            return Err(Refused(format!(
                "the node name {node} is already enrolled, for this server: choose another"
            )));
        }

        match self.router.ca_admin().member_named(node) {
            Some(member) if member.status == MemberStatus::Alive => Err(Unavailable(format!(
                "the node name {node} is in use at {}: stop that agent, or choose another name",
                member.addr()
            ))),
            _ => Ok(()),
        }
    }

    /// Notes the time of a renewal, and gives the node `spare_token` if its own is deleted or exposed.
    async fn record_renewal(
        &self,
        raft: &Raft<R>,
        row: &EnrolledNode,
        spare_token: Option<&NodeToken>,
    ) {
        let accessor = row.token.as_ref().map(|token| token.ids.accessor);
        let (format, has_token) = {
            let state = &raft.view().state;
            (
                state.format(),
                accessor.is_some_and(|it| state.acl().token(it).is_some()),
            )
        };
        let mut token = spare_token.filter(|_| !has_token || row.fields.has_exposed_token);
        if_planted!("irreplaceable-agent-token" => token = None);

        let interval = (self.config.identity.certificate_ttl / 4).min(MAX_RECORD_INTERVAL);
        let now = R::wall();
        let is_recorded = row
            .fields
            .renewed
            .is_some_and(|at| at <= now && now.since(at) < interval);
        if format < FormatLevel::RENEWALS || is_recorded && token.is_none() {
            return;
        }

        let renew = IdentityCommand::Renew {
            node: row.name.clone(),
            key: row.key,
            token: token.cloned(),
            replaces: accessor,
        };
        let written = timeout::<R, _>(
            RECORD_TIMEOUT,
            self.router.ca_admin().change_identity(renew),
        )
        .await;
        if reached(
            "replaced-agent-token",
            matches!(written, Ok(Ok(Ok(())))) && token.is_some(),
        ) {
            tracing::info!(node = %row.name, "replaced an agent token");
        }
    }

    async fn check_credentials(
        &self,
        identity: &AgentIdentity<R>,
        table: &IdentityTable,
        request: &CertificateRequest,
        (node, join_token): (&EnrolledNode, Option<SecretDigest>),
    ) -> Result<(), EnrollmentError> {
        match (&join_token, &request.intro_token, &identity.intro) {
            // A revoked node must learn of it, even if the first server never returns.
            (Some(digest), ..) if table.awaits_token(digest) && !table.is_revoked(&node.name) => {
                return Err(Unavailable("only the first server may know this join token: start it, or create another token".to_owned()));
            }
            (Some(_), ..) => {}
            (None, Some(token), Some(intro)) if node.role == NodeRole::Client => {
                intro
                    .verify::<R>(token, &node.name)
                    .await
                    .map_err(Refused)?;
            }
            (None, ..) => {
                return Err(Unavailable(
                    "it does not have auto_config.authorization.enabled".to_owned(),
                ));
            }
        }

        match table.check_enrollment(R::wall(), node, join_token.as_ref()) {
            Ok(()) if join_token.is_some() && table.node(&node.name).is_some() => {
                self.check_name_is_idle(&node.name)
            }
            Ok(()) => Ok(()),
            Err(why) if !table.is_revoked(&node.name) => Err(Refused(why)),
            Err(why) if join_token.is_some() => {
                Err(Revoked(format!("this node was revoked, and {why}")))
            }
            Err(why) => Err(Revoked(why)),
        }
    }

    async fn authorize_auto_encrypt(
        &self,
        table: &IdentityTable,
        request: &CertificateRequest,
    ) -> Result<(), EnrollmentError> {
        let CertificateSubject { node, role, .. } = &request.subject;
        if table.is_revoked(node) {
            return Err(Revoked(REVOKED_NODE.to_owned()));
        }
        let Some(token) = request
            .acl_token
            .clone()
            .filter(|_| *role == NodeRole::Client)
        else {
            return Err(Refused(format!(
                "node {node} is not enrolled with this key: it needs a join token, or a JWT for auto_config"
            )));
        };
        if !self.config.identity.allows_auto_encrypt {
            return Err(Unavailable(
                "it does not have auto_encrypt.allow_tls".to_owned(),
            ));
        }
        let denied = |why: String| {
            Refused(format!(
                "{why}: auto_encrypt needs an agent token with node:write"
            ))
        };
        match self.subscriptions.rights(&Requester::Token(token)).await {
            Ok(rights) => rights
                .require(Resource::Node.write(), node.as_str())
                .map_err(|denial| denied(denial.to_string())),
            Err(refusal) if refusal.is_denial() => Err(denied(refusal.to_string())),
            Err(refusal) => Err(refusal.into()),
        }
    }
}
