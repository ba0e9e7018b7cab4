//! Builds the rustls configurations from the agent's configuration and files.

use super::accept_any::AcceptAny;
use super::certificate::TlsRole;
use super::clock::WallClock;
use super::ecdsa::crypto_provider;
use super::enrollment::{ALPN, ProofOfPossession};
use super::faults::{DatedFile, OwnRefusal, own_refusal};
use super::files::{self, ReadFiles, TlsFileError};
use super::handshake_error::certificate_text;
use super::issued::IssuedTls;
use super::verifier::{Authorities, CertificateNames};
use muster_config::{CipherSuites, TlsFiles, TlsSettings, TlsVersion};
use muster_model::Timestamp;
use muster_runtime::Runtime;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::time_provider::TimeProvider;
use rustls::{CipherSuite, ClientConfig, ServerConfig, SupportedProtocolVersion};
use std::collections::BTreeSet;
use std::sync::Arc;

/// An agent's loaded TLS configuration. The default neither uses nor accepts TLS.
#[derive(Debug, Clone, Default)]
pub struct TlsSetup {
    /// For incoming RPC connections.
    pub(super) rpc: Option<Arc<ServerConfig>>,
    /// What the rustls configurations are built from.
    pub(super) sources: Option<Arc<TlsSources>>,
    /// For agents that ask for a certificate.
    pub(super) enrollment: Option<Arc<ServerConfig>>,
    /// For clients of the HTTPS port.
    pub(super) https: Option<Arc<ServerConfig>>,
    /// For outgoing RPC connections, if they use TLS.
    pub(super) calls: Option<Arc<ClientConfig>>,
    /// Whether plaintext RPC connections are refused.
    pub(super) refuses_plain: bool,
    /// The name that server certificates must have, if any.
    pub(super) server_name: Option<ServerName<'static>>,
    /// The CAs and certificate used between agents.
    pub(super) credentials: CheckCredentials,
    /// `enable_agent_tls_for_checks`.
    pub(super) is_for_checks: bool,
    dated: Vec<DatedFile>,
    own_refusal: Option<OwnRefusal>,
    /// The earliest expiry of its certificates.
    pub expires: Option<Timestamp>,
    /// Warnings to log.
    pub warnings: Vec<String>,
}

/// The agent's TLS material that health checks may use.
#[derive(Debug, Clone, Default)]
pub struct CheckCredentials {
    /// Trusted instead of the host's root CAs.
    pub authorities: Option<Authorities>,
    /// Presented to a service that asks for a client certificate.
    pub identity: Option<Arc<CertifiedKey>>,
}

#[derive(Debug)]
pub(super) struct TlsSources {
    pub rpc: LoadedFiles,
    https: LoadedFiles,
    verify_outgoing: bool,
    accepts_enrollment: bool,
}

/// The loaded and validated certificates of one listener.
#[derive(Debug, Clone)]
pub(super) struct LoadedFiles {
    trusted: Vec<CertificateDer<'static>>,
    dated: Vec<DatedFile>,
    authorities: Option<Authorities>,
    identity: Option<Arc<CertifiedKey>>,
    pub provider: Arc<CryptoProvider>,
    clock: Arc<dyn TimeProvider>,
    versions: &'static [&'static SupportedProtocolVersion],
    verify_incoming: bool,
}

const BOTH: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13, &rustls::version::TLS12];
const NEWEST: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];

impl TlsSetup {
    /// Loads the files that `settings` names. With `verify_server_hostname`, a `server`'s certificate needs the server
    /// name.
    pub fn load<R: Runtime>(
        settings: &TlsSettings,
        server: bool,
        read: &ReadFiles,
    ) -> Result<TlsSetup, TlsFileError> {
        let mut warnings = Vec::new();
        let rpc = LoadedFiles::read::<R>(&settings.rpc, read, &mut warnings)?;
        let https = LoadedFiles::read::<R>(&settings.https, read, &mut warnings)?;
        warnings.sort();
        warnings.dedup();
        let name = settings
            .verify_server_hostname
            .then(|| server_name(settings))
            .transpose()?;
        if let (Some(name), Some(identity), true, Some((path, _))) =
            (&name, &rpc.identity, server, &settings.rpc.identity)
        {
            check_name(identity, name).map_err(|why| TlsFileError::Identity {
                path: path.clone(),
                why,
            })?;
        }
        let own_refusal = rpc.own_refusal::<R>(settings, server);
        warnings.extend(
            own_refusal
                .iter()
                .map(|refusal| refusal.error.path_and_cause()),
        );
        let dated = [&rpc.dated[..], &https.dated].concat();
        let ends = dated
            .iter()
            .filter(|file| file.is_own)
            .flat_map(|file| &file.certificates)
            .map(|(_, own)| own.not_after.timestamp());
        let TlsSettings {
            verify_outgoing,
            accepts_enrollment,
            ..
        } = *settings;
        let setup = TlsSetup {
            expires: ends.min().map(|end| {
                Timestamp::from_unix_nanos(
                    u64::try_from(end)
                        .unwrap_or(0)
                        .saturating_mul(1_000_000_000),
                )
            }),
            dated,
            // A certificate used only for HTTPS need not be valid between agents.
            own_refusal: own_refusal
                .filter(|_| settings.verify_outgoing || settings.rpc.verify_incoming),
            is_for_checks: settings.for_checks,
            refuses_plain: rpc.verify_incoming,
            sources: Some(Arc::new(TlsSources {
                rpc,
                https,
                verify_outgoing,
                accepts_enrollment,
            })),
            server_name: name,
            warnings,
            ..TlsSetup::default()
        };
        Ok(setup.configured(None))
    }

    /// Builds the rustls configurations from the files and from what the built-in CA has issued.
    pub(super) fn configured(self, issued: Option<&IssuedTls>) -> TlsSetup {
        let Some(sources) = self.sources.clone() else {
            return self;
        };
        let (mut rpc, https) = (
            sources.rpc.with_issued(issued),
            sources.https.with_issued(issued),
        );
        // As in Consul, `cert_file` beside an issued certificate is for HTTPS only.
        rpc.identity = issued
            .and_then(|issued| issued.identity.clone())
            .or(rpc.identity);
        let any_key = Arc::new(ProofOfPossession(
            rpc.provider.signature_verification_algorithms,
        ));
        TlsSetup {
            rpc: rpc.server(TlsResumption::EachNew, &[]),
            enrollment: rpc
                .server_of(Some(any_key), TlsResumption::EachNew, &[ALPN])
                .filter(|_| sources.accepts_enrollment),
            https: https.server(TlsResumption::Resumed, &[b"http/1.1"]),
            calls: rpc
                .client(self.required_names())
                .filter(|_| sources.verify_outgoing),
            credentials: CheckCredentials {
                authorities: rpc.authorities,
                identity: rpc.identity,
            },
            ..self
        }
    }

    /// Whether outgoing RPC connections are secured in the same way under both setups.
    pub(super) fn dials_like(&self, other: &TlsSetup) -> bool {
        match (self.outgoing_files(), other.outgoing_files()) {
            (Some(ours), Some(theirs)) => {
                self.server_name == other.server_name && ours.dials_like(theirs)
            }
            (ours, theirs) => ours.is_none() && theirs.is_none(),
        }
    }

    fn outgoing_files(&self) -> Option<&LoadedFiles> {
        self.calls.as_ref()?;
        Some(&self.sources.as_ref()?.rpc)
    }

    pub(super) fn required_names(&self) -> CertificateNames {
        if self.server_name.is_some() {
            CertificateNames::Called
        } else {
            CertificateNames::Any
        }
    }

    /// The files whose certificates are expired or not yet valid, each with the reason.
    pub fn outside_dates<R: Runtime>(&self) -> BTreeSet<String> {
        self.dated
            .iter()
            .filter_map(|file| file.fault(WallClock::<R>::unix_time()))
            .map(|fault| fault.path_and_cause())
            .collect()
    }

    /// When the first file of CAs will have no valid one left.
    pub(super) fn ca_expires(&self) -> Option<Timestamp> {
        let last = |file: &DatedFile| {
            file.certificates
                .iter()
                .map(|(_, limits)| limits.not_after.timestamp())
                .max()
        };
        let end = self
            .dated
            .iter()
            .filter(|file| !file.is_own)
            .filter_map(last)
            .min()?;
        Some(
            Timestamp::default().after(std::time::Duration::from_secs(end.try_into().unwrap_or(0))),
        )
    }

    /// Refuses a certificate for RPC that no agent would accept.
    pub fn validate(&self) -> Result<(), TlsFileError> {
        self.own_refusal
            .iter()
            .filter(|refusal| refusal.is_certain)
            .try_for_each(|refusal| Err(refusal.error.clone()))
    }

    /// Why agents configured like `running` would reject this server's new certificate, although they accept its
    /// current one.
    pub(super) fn refusal_by<R: Runtime>(&self, running: &TlsSetup) -> Option<String> {
        let trusted = running
            .credentials
            .authorities
            .as_ref()
            .filter(|_| running.calls.is_some())?;
        let vouch = |setup: &TlsSetup| {
            let (leaf, between) = setup.credentials.identity.as_ref()?.cert.split_first()?;
            Some(trusted.vouch(leaf, between, TlsRole::Server, WallClock::<R>::unix_time()))
        };
        vouch(running)?.ok()?;
        let why = vouch(self).map_or(Some("there is none".to_owned()), |vouched| {
            Some(certificate_text(&vouched.err()?))
        })?;
        Some(format!(
            "agents with the CAs in use would refuse its certificate: {why}"
        ))
    }

    /// Refuses to replace `running` if this setup has a fault that it lacks.
    pub(super) fn check_replaces<R: Runtime>(
        &self,
        running: &TlsSetup,
    ) -> Result<(), TlsFileError> {
        let is_new = |file: &&DatedFile| {
            !running
                .dated
                .iter()
                .any(|old| old.has_same_certificates(file))
        };
        let now = WallClock::<R>::unix_time();
        if let Some(fault) = self
            .dated
            .iter()
            .filter(is_new)
            .find_map(|file| file.fault(now))
        {
            return Err(fault);
        }
        let is_in_use = running.calls.is_some() || running.refuses_plain;
        match &self.own_refusal {
            Some(refusal) if running.own_refusal.is_none() && (is_in_use || refusal.is_certain) => {
                Err(refusal.error.clone())
            }
            Some(_) if self.dated.iter().any(|file| is_new(&file)) => self.validate(),
            Some(_) | None => Ok(()),
        }
    }
}

fn server_name(settings: &TlsSettings) -> Result<ServerName<'static>, TlsFileError> {
    ServerName::try_from(settings.server_name.clone())
        .map_err(|_| TlsFileError::ServerName(settings.server_name.clone()))
}

fn check_name(identity: &CertifiedKey, name: &ServerName<'_>) -> Result<(), String> {
    let certificate = identity
        .end_entity_cert()
        .and_then(ParsedCertificate::try_from)
        .map_err(|error| error.to_string())?;
    verify_server_name(&certificate, name).map_err(|_| {
        format!(
            "the certificate is not for {0}, which verify_server_hostname asks of servers: 'muster tls cert create -server' makes one that is",
            name.to_str()
        )
    })
}

/// Whether TLS session resumption is allowed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TlsResumption {
    /// Every connection does a full handshake.
    EachNew,
    /// Resumption saves a round trip and most of the CPU time.
    Resumed,
}

impl LoadedFiles {
    fn read<R: Runtime>(
        files: &TlsFiles,
        read: &ReadFiles,
        warnings: &mut Vec<String>,
    ) -> Result<LoadedFiles, TlsFileError> {
        let mut provider = crypto_provider::<R>();
        if let CipherSuites::Only(numbers) = &files.cipher_suites {
            provider.cipher_suites.retain(|suite| {
                suite.tls13().is_some()
                    || numbers
                        .iter()
                        .any(|n| suite.suite() == CipherSuite::from(*n))
            });
        }
        let (trusted, identity) = (
            files::authorities(files, read, warnings)?,
            files::identity(files, read, &provider)?,
        );
        let provider = Arc::new(provider);
        let authorities = Authorities::new(trusted.clone(), provider.clone());
        if let (Some(path), None) = (files.trusted_path(), &authorities) {
            return Err(TlsFileError::Authority {
                path: path.to_owned(),
                why: "no certificate in it can be used as a CA".to_owned(),
            });
        }
        let own = files
            .identity
            .iter()
            .zip(&identity)
            .map(|((path, _), identity)| DatedFile::new(path, true, &identity.cert[..1]));
        let dated: Vec<_> = own
            .chain(
                files
                    .trusted_path()
                    .map(|path| DatedFile::new(path, false, &trusted)),
            )
            .collect();
        warnings.extend(
            dated
                .iter()
                .flat_map(|file| file.warnings(WallClock::<R>::unix_time())),
        );
        let versions = match files.min_version {
            TlsVersion::Tls12 => BOTH,
            TlsVersion::Tls13 => NEWEST,
        };
        Ok(LoadedFiles {
            clock: Arc::new(WallClock::<R>::new()),
            trusted,
            dated,
            authorities,
            identity,
            provider,
            versions,
            verify_incoming: files.verify_incoming,
        })
    }

    fn dials_like(&self, other: &LoadedFiles) -> bool {
        let chain = |files: &LoadedFiles| files.identity.as_ref().map(|it| it.cert.clone());

        self.trusted == other.trusted
            && chain(self) == chain(other)
            && self.versions == other.versions
            && self.provider.cipher_suites == other.provider.cipher_suites
    }

    /// Validity periods are checked by [`TlsSetup::outside_dates`].
    fn own_refusal<R: Runtime>(&self, settings: &TlsSettings, server: bool) -> Option<OwnRefusal> {
        let ((path, _), now) = (settings.rpc.identity.as_ref()?, WallClock::<R>::unix_time());
        let roles = match (server, self.verify_incoming) {
            (true, true) => &[TlsRole::Server, TlsRole::Client][..],
            (true, false) => &[TlsRole::Server],
            // A client agent does not know whether its servers require a certificate.
            (false, _) => &[TlsRole::Client],
        };
        let refusal = own_refusal(
            path,
            &self.identity.as_ref()?.cert,
            (self.authorities.as_ref()?, &self.trusted),
            roles,
            now,
        )?;
        let is_certain = refusal.is_certain && (server || self.verify_incoming);
        self.dated
            .iter()
            .all(|file| file.fault(now).is_none())
            .then_some(OwnRefusal {
                is_certain,
                ..refusal
            })
    }

    /// Also trusts the built-in CA, and presents its certificate unless there is one in a file.
    fn with_issued(&self, issued: Option<&IssuedTls>) -> LoadedFiles {
        let mut files = self.clone();
        if let Some(issued) = issued {
            let roots = issued.trust.trusted();
            let roots = Vec::from_iter(roots.map(|root| root.certificate.clone().into()));

            files.authorities = Authorities::with_built_in(&files.trusted, &roots, &files.provider);
            files.trusted.extend(roots);
            files.identity = files.identity.or_else(|| issued.identity.clone());
        }
        files
    }

    /// `None` without a certificate, and while there is no CA for `verify_incoming`.
    fn server(&self, sessions: TlsResumption, inside: &[&[u8]]) -> Option<Arc<ServerConfig>> {
        let verifier = if self.verify_incoming {
            Some(self.authorities.as_ref()?.for_clients())
        } else {
            None
        };
        self.server_of(verifier, sessions, inside)
    }

    fn server_of(
        &self,
        verifier: Option<Arc<dyn ClientCertVerifier>>,
        sessions: TlsResumption,
        inside: &[&[u8]],
    ) -> Option<Arc<ServerConfig>> {
        let identity = self.identity.clone()?;
        let builder = ServerConfig::builder_with_details(self.provider.clone(), self.clock.clone());
        let builder = builder
            .with_protocol_versions(self.versions)
            .expect("there are suites for each version");
        let builder = match verifier {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        config.alpn_protocols = inside.iter().map(|name| name.to_vec()).collect();
        if sessions == TlsResumption::EachNew {
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Some(Arc::new(config))
    }

    fn client(&self, names: CertificateNames) -> Option<Arc<ClientConfig>> {
        let trusted = self.authorities.as_ref()?;
        Some(Arc::new(self.client_of(trusted.for_servers(names))))
    }

    pub(super) fn client_of(&self, verifier: Arc<dyn ServerCertVerifier>) -> ClientConfig {
        let builder = ClientConfig::builder_with_details(self.provider.clone(), self.clock.clone());
        let builder = builder
            .with_protocol_versions(self.versions)
            .expect("there are suites for each version")
            .dangerous();
        let builder = builder.with_custom_certificate_verifier(verifier);
        let mut config = match self.identity.clone() {
            Some(identity) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        config
    }
}

/// Which server certificates an HTTPS client accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerTrust {
    /// Those valid for the server's name and signed by a configured CA, or by a root CA of the host if none is
    /// configured.
    Verified,
    /// Any certificate.
    Anybody,
}

/// The rustls configuration of an HTTPS client with these files.
pub async fn https_client<R: Runtime>(
    files: &TlsFiles,
    trust: ServerTrust,
    read: &ReadFiles,
) -> Result<Arc<ClientConfig>, TlsFileError> {
    let loaded = LoadedFiles::read::<R>(files, read, &mut Vec::new())?;
    if let Some(fault) = loaded
        .dated
        .iter()
        .find_map(|file| file.fault(WallClock::<R>::unix_time()))
    {
        return Err(fault);
    }
    let verifier = match (trust, &loaded.authorities) {
        (ServerTrust::Anybody, _) => Arc::new(AcceptAny),
        (ServerTrust::Verified, Some(trusted)) => trusted.for_servers(CertificateNames::Called),
        (ServerTrust::Verified, None) => {
            let machines = R::trusted_authorities()
                .await
                .into_iter()
                .map(CertificateDer::from)
                .collect();
            let none = || TlsFileError::Authority {
                path: "".into(),
                why: "this host has no root CAs: name one with -ca-file".to_owned(),
            };
            Authorities::new(machines, loaded.provider.clone())
                .ok_or_else(none)?
                .for_servers(CertificateNames::Called)
        }
    };
    Ok(Arc::new(loaded.client_of(verifier)))
}
