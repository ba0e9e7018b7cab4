//! A server's answers to agents that ask for a certificate.

use super::AgentIdentity;
use crate::acl::{PolicyTemplate, Resource};
use crate::agent::assembly::handle::Agent;
use crate::agent::cluster::access::JwtValidator;
use crate::agent::support::directory::ServerEntry;
use crate::agent::wire::enrollment::EnrollmentError::{self, Refused, Revoked, Unavailable};
use crate::agent::wire::enrollment::{
    CertificateRequest, ClusterSettings, Enrollment, EnrollmentRequest, EnrollmentResponse,
    FoundingRecord,
};
use crate::config::{AclSettings, Config, IdentityMode, check_sans};
use crate::logic::login::{JwtConfig, LoginIdentity, MappedClaims};
use crate::model::{
    AclId, GossipKey, JoinToken, NodeName, NodeRole, Requester, Secret, SecretDigest,
};
use crate::runtime::Runtime;
use crate::state::acl::TokenIds;
use crate::state::identity::{
    EnrolledNode, IdentityCommand, IdentityRow, IdentityTable, NodeToken, REVOKED_NODE,
};
use crate::tls::{CertificateSubject, LeafCertificate, PublicPoint, secret_bytes};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;

/// Verifies the JWTs of `auto_config`.
pub(crate) struct IntroVerifier {
    validator: Arc<JwtValidator>,
    assertions: Vec<String>,
}

impl IntroVerifier {
    pub fn of(config: &Config) -> Result<Option<IntroVerifier>, String> {
        let Some(authorizer) = &config.identity.authorizer else {
            return Ok(None);
        };
        let invalid = |why| format!("auto_config.authorization.static: {why}");
        let validator = JwtValidator::new(
            JwtConfig::from_json(&authorizer.method.to_string()).map_err(invalid)?,
        );
        for assertion in &authorizer.claim_assertions {
            holds(assertion, &MappedClaims::default(), "node").map_err(invalid)?;
        }
        Ok(Some(IntroVerifier {
            validator,
            assertions: authorizer.claim_assertions.clone(),
        }))
    }

    async fn verify<R: Runtime>(&self, token: &Secret, node: &NodeName) -> Result<(), String> {
        // The name becomes part of a selector, so it must not be able to close a string there.
        check_name(node)?;
        let claims = self
            .validator
            .verify::<R>(token)
            .await
            .map_err(|why| format!("the JWT is not accepted: {why}"))?;

        // Consul uses the name in lower case, and 0.3.0 as it is spelled. Both are the same node.
        let failed_for = |name: &str| {
            self.assertions
                .iter()
                .find(|assertion| holds(assertion, &claims, name) != Ok(true))
        };
        let failed = failed_for(node.as_str()).and(failed_for(&node.as_str().to_lowercase()));
        failed.map_or(Ok(()), |assertion| {
            Err(format!(
                "the JWT fails the claim assertion {assertion:?} for node {node}"
            ))
        })
    }
}

fn holds(assertion: &str, claims: &MappedClaims, node: &str) -> Result<bool, String> {
    let selector = assertion
        .replace("${node}", node)
        .replace("${segment}", "")
        .replace("${partition}", "default");
    let verdict = match selector.contains("${") {
        true => Err("the variables are ${node}, ${segment} and ${partition}".to_owned()),
        false => LoginIdentity::Jwt(claims.clone())
            .matches(&selector)
            .map_err(|error| error.to_string()),
    };
    verdict.map_err(|why| format!("claim_assertions {assertion:?}: {why}"))
}

fn check_name(node: &NodeName) -> Result<(), String> {
    PolicyTemplate::Node
        .check_name(node.as_str())
        .map_err(|rule| {
            format!(
                "node_name {:?} cannot have a node identity. {rule}",
                node.as_str()
            )
        })
}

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
    Unavailable("the cluster has no built-in CA yet: it needs a leader, and release 0.3 or later on every server".to_owned())
}

impl<R: Runtime> Agent<R> {
    /// Answers a peer that has proved only that it holds `key`.
    pub(crate) async fn answer_enrollment(
        &self,
        peer: SocketAddr,
        key: PublicPoint,
        body: Bytes,
    ) -> Result<Bytes, String> {
        let identity = self
            .0
            .identity
            .as_ref()
            .ok_or("this server issues no certificates until it is restarted")?;
        let response = match EnrollmentRequest::decode(&body).map_err(|error| error.to_string())? {
            EnrollmentRequest::Roots => {
                // A token that pins the newest root must not look foreign because this server lags.
                let known = identity.credentials.load_full();
                let trust = match self.raft().filter(|_| known.founding.is_none()) {
                    Some(raft) => self
                        .router()
                        .current_identity(raft)
                        .await
                        .map_err(|why| why.to_string())?
                        .ca()
                        .map(|ca| ca.trust.clone()),
                    None => known.trust.clone(),
                };
                EnrollmentResponse::Roots(
                    trust
                        .ok_or_else(|| not_ready().to_string())?
                        .roots()
                        .map(|root| root.certificate.clone())
                        .collect(),
                )
            }
            EnrollmentRequest::Certificate(request) => {
                match self.issue(identity, &request, key).await {
                    Ok(enrollment) => EnrollmentResponse::Issued(Box::new(enrollment)),
                    Err(error) => {
                        if let Refused(why) | Revoked(why) = &error {
                            tracing::warn!(%peer, node = request.subject.node.as_str(), why, "refused a certificate");
                        }
                        EnrollmentResponse::Failed(error)
                    }
                }
            }
        };
        Ok(response.encode())
    }

    async fn issue(
        &self,
        identity: &AgentIdentity<R>,
        request: &CertificateRequest,
        key: PublicPoint,
    ) -> Result<Enrollment, EnrollmentError> {
        let (config, subject, acl) = (
            self.config(),
            request.subject.clone(),
            Arc::clone(&self.router().access().settings()),
        );
        if subject.server_name != config.tls.server_name {
            let (own, wanted) = (&config.tls.server_name, &subject.server_name);
            return Err(Refused(format!(
                "this server is {own}, and the agent expects {wanted:?}: give it the same datacenter and domain"
            )));
        }
        check_sans(&subject.dns_sans, &subject.ip_sans, &subject.server_name).map_err(Refused)?;
        let node = new_node::<R>(config, &acl, &subject, &key);
        let table = self.admit(identity, request, &node).await?;
        let node = node.ok().and_then(|node| table.enrolled(&node));
        if node.is_none() {
            self.authorize_auto_encrypt(&table, request).await?;
        }
        let ca = table.ca().ok_or_else(not_ready)?;
        let keys: Vec<GossipKey> = self
            .lan()
            .encryption()
            .keyring()
            .map(|ring| ring.keys().cloned().collect())
            .unwrap_or_default();
        let is_server = subject.role == NodeRole::Server;
        let founding = identity
            .credentials
            .load()
            .founding
            .clone()
            .filter(|_| is_server)
            .map(|mut record| {
                record
                    .rows
                    .retain(|row| matches!(row, IdentityRow::Ca(_) | IdentityRow::Node(_)));
                FoundingRecord {
                    is_authoritative: false,
                    ..record
                }
            });
        let (signer, ttl, _turn) = (
            ca.clone(),
            config.identity.certificate_ttl,
            identity.signing.acquire().await,
        );
        let signed =
            R::spawn_blocking(move || LeafCertificate::issue::<R>(&signer, subject, &key, ttl))
                .await;
        Ok(Enrollment {
            certificate: signed
                .unwrap_or_else(|error| Err(error.to_string()))
                .map_err(Unavailable)?,
            trust: ca.trust.clone(),
            settings: node
                .map(|node| cluster_settings(config, &acl, node, &keys, self.servers_to_join())),
            ca_key: is_server.then(|| ca.key.clone()),
            founding,
        })
    }

    /// Enrolls `node` if it is new and has a join token or a JWT. Returns the table as of then.
    async fn admit(
        &self,
        identity: &AgentIdentity<R>,
        request: &CertificateRequest,
        node: &Result<EnrolledNode, String>,
    ) -> Result<Arc<IdentityTable>, EnrollmentError> {
        let join_token = request
            .join_token
            .as_ref()
            .map(|text| JoinToken::parse(text.reveal()).map(|token| token.digest()))
            .transpose();
        let join_token = join_token.map_err(|rule| Refused(format!("the join token {rule}")))?;
        let enroll = || {
            node.clone()
                .map(|node| IdentityCommand::Enroll { node, join_token })
        };
        if join_token.is_some() {
            let recorded = identity.change_founding(|table| {
                table
                    .change(R::wall(), &enroll()?)
                    .map(|()| Arc::new(table.clone()))
            });
            if let Some(decided) = recorded.await.map_err(Unavailable)? {
                return decided.map_err(Refused);
            }
        }
        let raft = self
            .raft()
            .filter(|raft| raft.view().state.identity().ca().is_some())
            .ok_or_else(not_ready)?;
        // A stale table could give the new gossip key to a revoked node.
        let table = self.router().current_identity(raft).await?;
        if node
            .as_ref()
            .is_ok_and(|node| table.enrolled(node).is_some())
            || join_token.is_none() && request.intro_token.is_none()
        {
            return Ok(table);
        }
        self.check_credentials(
            identity,
            &table,
            request,
            (&node.clone().map_err(Refused)?, join_token),
        )
        .await?;
        self.router()
            .change_identity(enroll().map_err(Refused)?)
            .await?
            .map_err(Refused)?;
        tracing::info!(node = %request.subject.node, role = %request.subject.role, "enrolled a node");
        Ok(self.router().current_identity(raft).await?)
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
            (None, Some(token), Some(intro)) if node.role == NodeRole::Client => intro
                .verify::<R>(token, &node.name)
                .await
                .map_err(Refused)?,
            (None, ..) => {
                return Err(Unavailable(
                    "it does not have auto_config.authorization.enabled".to_owned(),
                ));
            }
        }
        table
            .check_enrollment(R::wall(), node, join_token.as_ref())
            .map_err(|why| match table.is_revoked(&node.name) {
                true if join_token.is_some() => {
                    Revoked(format!("this node was revoked, and {why}"))
                }
                true => Revoked(why),
                false => Refused(why),
            })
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
        if !self.config().identity.allows_auto_encrypt {
            return Err(Unavailable(
                "it does not have auto_encrypt.allow_tls".to_owned(),
            ));
        }
        let denied = |why: String| {
            Refused(format!(
                "{why}: auto_encrypt needs an agent token with node:write"
            ))
        };
        match self.subscriptions().rights(&Requester::Token(token)).await {
            Ok(rights) => rights
                .require(Resource::Node.write(), node.as_str())
                .map_err(|denial| denied(denial.to_string())),
            Err(refusal) if refusal.is_denial() => Err(denied(refusal.to_string())),
            Err(refusal) => Err(refusal.into()),
        }
    }

    fn servers_to_join(&self) -> Vec<SocketAddr> {
        let members = self.router().directory().members();
        members
            .iter()
            .filter(|member| {
                ServerEntry::of(member, &self.config().datacenter)
                    .is_some_and(|server| server.is_alive())
            })
            .map(|member| member.addr())
            .collect()
    }
}
