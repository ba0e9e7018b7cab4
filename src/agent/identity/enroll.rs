//! Asks the servers for a certificate.

use super::hedging::first_decision;
use crate::discover::{addresses_of, hosts_of};
use crate::gossip::PoolEncryption;
use crate::wire::enrollment::EnrollmentError::{self, Foreign, Unavailable};
use crate::wire::enrollment::{
    CertificateRequest, Enrollment, EnrollmentRequest, EnrollmentResponse,
};
use muster_config::{Config, IdentityMode, JoinEntry};
use muster_gossip::KeyringChange;
use muster_login::MAX_BEARER_BYTES;
use muster_model::{
    BootstrapMac, GossipKey, JoinToken, NodeRole, PrivateScalar, Secret, decode_text, sha256,
};
use muster_rpc as rpc;
use muster_runtime::{Runtime, RuntimeRng};
use muster_tls::{AgentTls, CertificateSubject, EnrollmentTrust};
use rand::seq::SliceRandom;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;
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

/// What a request shows besides its key. A JWT and the token of `auto_encrypt` are always sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EnrollmentProof {
    /// Nothing, which is enough for an enrolled key.
    None,
    JoinToken,
    /// The MAC of a server that has the bootstrap secret.
    Founder(BootstrapMac),
}

/// Finds the servers, and asks them for certificates.
pub(super) struct EnrollmentClient<'a> {
    pub config: &'a Config,
    pub shell: &'a str,
    pub tls: &'a AgentTls,
    pub acl_token: Option<Secret>,
    /// The RPC addresses of the servers that are asked first.
    pub live: Vec<SocketAddr>,
    /// The addresses of servers that the agent has known, with any port. The configured ones may have been replaced.
    pub remembered: Vec<IpAddr>,
}

/// One request for a certificate.
pub(super) struct EnrollmentAttempt<'a> {
    pub key: &'a PrivateScalar,
    /// Verifies the servers by the root with this hash instead of by the trusted roots.
    pub pin: Option<[u8; 32]>,
    pub admission: EnrollmentProof,
}

/// Why the servers that were asked have issued nothing.
#[derive(Default)]
struct RoundFailures {
    reasons: Vec<String>,
    /// How many of the reasons are servers of another cluster.
    foreign: usize,
}

impl RoundFailures {
    /// Breaks if `response` issues or refuses a certificate.
    fn record(
        &mut self,
        server: SocketAddr,
        response: Result<Enrollment, EnrollmentError>,
    ) -> ControlFlow<Result<Enrollment, EnrollmentError>> {
        let is_foreign = matches!(response, Err(Foreign(_)));
        let reason = match response {
            Err(Unavailable(reason)) => format!("server {server}: {reason}"),
            Err(Foreign(reason)) => format!("server {server} {reason}"),
            decided => return ControlFlow::Break(decided),
        };

        // A hedged request may have gone to the same server.
        if !self.reasons.contains(&reason) {
            self.reasons.push(reason);
            self.foreign += usize::from(is_foreign);
        }
        ControlFlow::Continue(())
    }
}

impl EnrollmentClient<'_> {
    /// Tries the live servers in random order, and then the configured and the remembered ones.
    pub async fn run<R: Runtime>(
        &self,
        attempt: &EnrollmentAttempt<'_>,
    ) -> Result<Enrollment, EnrollmentError> {
        let request = self.request::<R>(attempt.admission).await;
        let mut failures = RoundFailures::default();

        let live = self.live.clone();
        if let Some(decided) = self
            .ask_some::<R>(live, attempt, &request, &mut failures)
            .await
        {
            return decided;
        }

        let mut others = self.configured_servers::<R>(&mut failures.reasons).await;
        others.retain(|server| !self.live.contains(server));
        let is_complete = others.len().max(self.live.len()) <= MAX_SERVERS_TRIED;
        if let Some(decided) = self
            .ask_some::<R>(others, attempt, &request, &mut failures)
            .await
        {
            return decided;
        }

        let reasons = failures.reasons.join("; ");
        Err(match failures.reasons.len() {
            0 => Unavailable("no server is known".to_owned()),
            all if is_complete && all == failures.foreign => Foreign(format!(
                "the join token is of another cluster: {reasons}. Check -retry-join"
            )),
            _ => Unavailable(reasons),
        })
    }

    async fn request<R: Runtime>(&self, admission: EnrollmentProof) -> EnrollmentRequest {
        let identity = &self.config.identity;
        let join_token = identity
            .join_token
            .as_ref()
            .filter(|_| admission == EnrollmentProof::JoinToken);

        let mut request = Box::new(CertificateRequest {
            subject: subject_of(self.config),
            join_token: join_token.map(JoinToken::text),
            intro_token: None,
            acl_token: self.acl_token.clone(),
        });
        if identity.mode == IdentityMode::AutoConfig {
            // An enrolled node renews by its key, so its JWT may be gone.
            request.intro_token = intro_token::<R>(self.config).await.ok();
        }

        match admission {
            EnrollmentProof::Founder(mac) => EnrollmentRequest::Founder(request, mac),
            EnrollmentProof::None | EnrollmentProof::JoinToken => {
                EnrollmentRequest::Certificate(request)
            }
        }
    }

    /// The first answer that issues or refuses a certificate.
    async fn ask_some<R: Runtime>(
        &self,
        mut servers: Vec<SocketAddr>,
        attempt: &EnrollmentAttempt<'_>,
        request: &EnrollmentRequest,
        failures: &mut RoundFailures,
    ) -> Option<Result<Enrollment, EnrollmentError>> {
        servers.shuffle(&mut RuntimeRng::<R>::new());
        servers.truncate(MAX_SERVERS_TRIED);

        let send = |server| async move { (server, self.ask::<R>(server, attempt, request).await) };
        let decide = |(server, response)| failures.record(server, response);
        first_decision::<R, _, _>(&servers, send, decide).await
    }

    /// The RPC addresses of the configured and the remembered servers, without this agent's own.
    pub async fn configured_servers<R: Runtime>(
        &self,
        failures: &mut Vec<String>,
    ) -> Vec<SocketAddr> {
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
            if servers.iter().all(|server| server.ip() != *known) {
                servers.push(SocketAddr::new(*known, port));
            }
        }

        let own = config.listen.rpc.filter(|_| config.server);
        let own = own.map(|rpc| SocketAddr::new(config.advertise_addr, rpc.port()));
        servers.retain(|server| Some(*server) != own);
        servers
    }

    async fn ask<R: Runtime>(
        &self,
        server: SocketAddr,
        attempt: &EnrollmentAttempt<'_>,
        request: &EnrollmentRequest,
    ) -> Result<Enrollment, EnrollmentError> {
        let mut root = None;
        if let Some(pin) = attempt.pin {
            let asked = self.exchange::<R>(
                server,
                attempt.key,
                EnrollmentTrust::Unverified,
                &EnrollmentRequest::Roots,
            );
            let EnrollmentResponse::Roots(roots) = asked.await? else {
                return Err(unexpected());
            };

            root = roots.into_iter().find(|root| sha256(root) == pin);
            if root.is_none() {
                return Err(Foreign(
                    "does not have the CA that the join token pins".to_owned(),
                ));
            }
        }

        let trust = root
            .as_deref()
            .map_or(EnrollmentTrust::Configured, EnrollmentTrust::Pinned);
        match self
            .exchange::<R>(server, attempt.key, trust, request)
            .await?
        {
            EnrollmentResponse::Issued(enrollment) => Ok(*enrollment),
            EnrollmentResponse::Failed(error) => Err(error),
            EnrollmentResponse::Roots(_) | EnrollmentResponse::FoundingStatus(..) => {
                Err(unexpected())
            }
        }
    }

    pub async fn exchange<R: Runtime>(
        &self,
        server: SocketAddr,
        key: &PrivateScalar,
        trust: EnrollmentTrust<'_>,
        request: &EnrollmentRequest,
    ) -> Result<EnrollmentResponse, EnrollmentError> {
        let body = Box::pin(rpc::enroll_from::<R>(
            rpc::SourceAddress::of(&self.config.listen),
            self.tls,
            server,
            key,
            trust,
            request.encode(),
        ))
        .await
        .map_err(Unavailable)?;
        EnrollmentResponse::decode(&body).map_err(|error| Unavailable(error.to_string()))
    }
}

fn unexpected() -> EnrollmentError {
    Unavailable("response of another kind".to_owned())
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
