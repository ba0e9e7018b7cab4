//! Asks the servers for a certificate.

use crate::agent::assembly::discover::hosts_of;
use crate::agent::assembly::membership::addresses_of;
use crate::agent::gossip::PoolEncryption;
use crate::agent::wire::enrollment::EnrollmentError::{self, Refused, Unavailable};
use crate::agent::wire::enrollment::{
    CertificateRequest, Enrollment, EnrollmentRequest, EnrollmentResponse,
};
use crate::config::{Config, IdentityMode, JoinEntry};
use crate::gossip::KeyringChange;
use crate::logic::login::MAX_BEARER_BYTES;
use crate::model::{GossipKey, JoinToken, NodeRole, PrivateScalar, Secret, decode_text, sha256};
use crate::rpc;
use crate::runtime::{Runtime, RuntimeRng};
use crate::tls::{AgentTls, CertificateSubject, EnrollmentTrust};
use rand::seq::SliceRandom;
use std::net::SocketAddr;
use std::time::Duration;

/// Limits one round of attempts. The next round picks others.
const MAX_SERVERS_TRIED: usize = 8;
pub(super) const INITIAL_BACKOFF: Duration = Duration::from_millis(200);

/// What this agent's certificate must say.
pub(super) fn subject_of(config: &Config) -> CertificateSubject {
    let mut ip_sans = config.identity.ip_sans.clone();
    if config.identity.mode == IdentityMode::Secure {
        let listeners = config
            .listen
            .https
            .iter()
            .map(SocketAddr::ip)
            .filter(|ip| !ip.is_unspecified());
        ip_sans.extend(listeners.chain([config.advertise_addr]));
        ip_sans.sort_unstable();
        ip_sans.dedup();
    }
    let (role, server_name) = (
        if config.server {
            NodeRole::Server
        } else {
            NodeRole::Client
        },
        config.tls.server_name.clone(),
    );
    CertificateSubject {
        node: config.node_name.clone(),
        role,
        server_name,
        dns_sans: config.identity.dns_sans.clone(),
        ip_sans,
    }
}

/// The JWT of `auto_config`. The file is read each time, because such tokens are short-lived.
pub(super) async fn intro_token<R: Runtime>(config: &Config) -> Result<Secret, String> {
    if let Some(token) = R::variable("CONSUL_INTRO_TOKEN")
        .map(|text| Secret::new(text.trim()))
        .or(config.identity.intro_token.clone())
    {
        return Ok(token);
    }
    let missing =
        "auto_config needs intro_token, intro_token_file or the variable CONSUL_INTRO_TOKEN";
    let path = config.identity.intro_token_file.as_ref().ok_or(missing)?;
    let text = R::read_file(path, 2 * MAX_BEARER_BYTES)
        .await
        .map_err(|error| error.to_string());
    let text = text.and_then(|bytes| decode_text(bytes).map_err(|error| error.to_string()));
    text.map(|text| Secret::new(text.trim()))
        .map_err(|why| format!("auto_config.intro_token_file {}: {why}", path.display()))
}

/// One round of requests for a certificate.
pub(super) struct EnrollmentAttempt<'a> {
    pub config: &'a Config,
    pub shell: &'a str,
    pub tls: &'a AgentTls,
    pub key: &'a PrivateScalar,
    /// Verifies the servers by this pin instead of by the trusted roots.
    pub pin: Option<[u8; 32]>,
    pub acl_token: Option<Secret>,
    /// The gossip addresses of servers that the agent has known. The configured ones may have been replaced.
    pub remembered: Vec<SocketAddr>,
}

impl EnrollmentAttempt<'_> {
    /// Tries `servers` in random order, or the configured and remembered ones if it is empty.
    pub async fn run<R: Runtime>(
        &self,
        mut servers: Vec<SocketAddr>,
    ) -> Result<Enrollment, EnrollmentError> {
        let identity = &self.config.identity;
        let request = EnrollmentRequest::Certificate(Box::new(CertificateRequest {
            subject: subject_of(self.config),
            join_token: identity.join_token.as_ref().map(JoinToken::text),
            // An enrolled node renews by its key, so its JWT may be gone.
            intro_token: if identity.mode == IdentityMode::AutoConfig {
                intro_token::<R>(self.config).await.ok()
            } else {
                None
            },
            acl_token: self.acl_token.clone(),
        }));
        let mut failures = Vec::new();
        if servers.is_empty() {
            servers = self.configured_servers::<R>(&mut failures).await;
        }
        servers.shuffle(&mut RuntimeRng::<R>::new());

        let mut is_all_foreign = failures.is_empty() && servers.len() <= MAX_SERVERS_TRIED;
        for server in servers.into_iter().take(MAX_SERVERS_TRIED) {
            match self.ask::<R>(server, &request).await {
                Ok(Some(enrollment)) => return Ok(enrollment),
                Ok(None) => failures.push(format!(
                    "server {server} does not have the CA that the join token pins"
                )),
                Err(Unavailable(why)) => {
                    is_all_foreign = false;
                    failures.push(format!("server {server}: {why}"));
                }
                Err(refusal) => return Err(refusal),
            }
        }

        if is_all_foreign && !failures.is_empty() {
            return Err(Refused(format!(
                "the join token is of another cluster: {}. Check -retry-join",
                failures.join("; ")
            )));
        }
        Err(Unavailable(if failures.is_empty() {
            "no server is known".to_owned()
        } else {
            failures.join("; ")
        }))
    }

    async fn configured_servers<R: Runtime>(&self, failures: &mut Vec<String>) -> Vec<SocketAddr> {
        let (config, identity, mut servers) = (self.config, &self.config.identity, Vec::new());
        let names_rpc_ports = identity.mode == IdentityMode::AutoConfig;
        let port = identity
            .join_token
            .as_ref()
            .map_or(identity.server_port, |token| token.port);
        for entry in if names_rpc_ports {
            identity.server_addresses.clone()
        } else {
            [&config.retry_join[..], &config.start_join].concat()
        } {
            let hosts = match JoinEntry::parse(&entry) {
                Ok(JoinEntry::Host(host)) => Ok(vec![host]),
                Ok(entry) => Box::pin(hosts_of::<R>(&entry, self.shell)).await,
                Err(rule) => Err(format!("an entry {rule}")),
            };
            for host in hosts.map_err(|why| failures.push(why)).unwrap_or_default() {
                let found = addresses_of::<R>(&host, port)
                    .await
                    .map_err(|error| failures.push(format!("{host}: {error}")));
                servers.extend(found.into_iter().flatten().map(|addr| {
                    if names_rpc_ports {
                        addr
                    } else {
                        SocketAddr::new(addr.ip(), port)
                    }
                }));
            }
        }

        for known in &self.remembered {
            if servers.iter().all(|server| server.ip() != known.ip()) {
                servers.push(SocketAddr::new(known.ip(), port));
            }
        }
        servers
    }

    /// Returns `None` if the server belongs to another cluster than the join token.
    async fn ask<R: Runtime>(
        &self,
        server: SocketAddr,
        request: &EnrollmentRequest,
    ) -> Result<Option<Enrollment>, EnrollmentError> {
        let (mut root, unexpected) = (None, || Unavailable("response of another kind".to_owned()));
        if let Some(pin) = self.pin {
            let EnrollmentResponse::Roots(roots) = self
                .exchange::<R>(
                    server,
                    EnrollmentTrust::Unverified,
                    &EnrollmentRequest::Roots,
                )
                .await?
            else {
                return Err(unexpected());
            };

            root = roots.into_iter().find(|root| sha256(root) == pin);
            if root.is_none() {
                return Ok(None);
            }
        }
        match self
            .exchange::<R>(
                server,
                root.as_deref()
                    .map_or(EnrollmentTrust::Configured, EnrollmentTrust::Pinned),
                request,
            )
            .await?
        {
            EnrollmentResponse::Issued(enrollment) => Ok(Some(*enrollment)),
            EnrollmentResponse::Failed(error) => Err(error),
            EnrollmentResponse::Roots(_) => Err(unexpected()),
        }
    }

    async fn exchange<R: Runtime>(
        &self,
        server: SocketAddr,
        trust: EnrollmentTrust<'_>,
        request: &EnrollmentRequest,
    ) -> Result<EnrollmentResponse, EnrollmentError> {
        let body = Box::pin(rpc::enroll_from::<R>(
            rpc::SourceAddress::of(&self.config.listen),
            self.tls,
            server,
            self.key,
            trust,
            request.encode(),
        ))
        .await
        .map_err(Unavailable)?;
        EnrollmentResponse::decode(&body).map_err(|error| Unavailable(error.to_string()))
    }
}

/// Replaces a pool's keys by `keys`, whose first is the primary.
pub(super) async fn adopt_keys<R: Runtime>(
    pool: &PoolEncryption<R>,
    keys: &[GossipKey],
) -> Result<(), String> {
    let (Some(own), Some(primary)) = (pool.keyring(), keys.first()) else {
        return Ok(());
    };
    let mut changes: Vec<_> = keys
        .iter()
        .filter(|key| !own.keys().any(|known| known == *key))
        .cloned()
        .map(KeyringChange::Install)
        .collect();
    changes.extend((own.primary() != primary).then(|| KeyringChange::Use(primary.clone())));
    changes.extend(
        own.keys()
            .filter(|key| !keys.contains(key))
            .cloned()
            .map(KeyringChange::Remove),
    );
    for change in changes {
        pool.change(change)
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}
