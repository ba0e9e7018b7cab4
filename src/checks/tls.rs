//! TLS 1.2 and 1.3 for checks: rustls with ring, on the runtime's streams, clock and root CAs.

use super::dial::{self, DialError};
use muster_model::{CertificateTrust, TlsProbe};
use muster_runtime::Runtime;
use muster_tls::{
    AcceptAny, AgentTls, Authorities, CertificateNames, CheckCredentials, MaybeTls, WallClock,
    crypto_provider, handshake_text,
};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};
use std::fmt;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

/// The ALPN protocol (RFC 7301).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplicationProtocol {
    /// No ALPN.
    Unnamed,
    Http1,
    Http2,
}

/// Client configurations, built on first use because loading the system's root CAs takes milliseconds.
#[derive(Debug, Default)]
pub struct TlsClients {
    agent: Arc<AgentTls>,
    /// With the generation of the agent's TLS settings that they were built from.
    made: tokio::sync::Mutex<(u64, Vec<MadeClient>)>,
}

type MadeClient = (CertificateTrust, ApplicationProtocol, Arc<ClientConfig>);

#[derive(Debug)]
pub enum TlsError {
    /// The TCP connection failed.
    Dial(DialError),
    /// The server name is not valid for TLS.
    Name(String),
    Handshake(io::Error),
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TlsError::Dial(cause) => cause.fmt(f),
            TlsError::Name(name) => write!(f, "tls: {name:?} is not a server's name"),
            TlsError::Handshake(cause) => f.write_str(&handshake_text(cause)),
        }
    }
}

impl std::error::Error for TlsError {}

impl From<DialError> for TlsError {
    fn from(cause: DialError) -> TlsError {
        TlsError::Dial(cause)
    }
}

/// Connects to `addr`, with TLS if `tls` is set.
pub async fn connect<R: Runtime>(
    addr: &str,
    tls: Option<&TlsProbe>,
    inside: ApplicationProtocol,
    clients: &TlsClients,
) -> Result<MaybeTls<R::TcpStream>, TlsError> {
    let stream = dial::tcp::<R>(addr).await?;
    match tls {
        None => Ok(MaybeTls::Plain(stream)),
        Some(tls) => secure::<R, _>(stream, addr, tls, inside, clients).await,
    }
}

/// Performs the TLS handshake on a connection to `addr`.
pub async fn secure<R: Runtime, S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    addr: &str,
    tls: &TlsProbe,
    inside: ApplicationProtocol,
    clients: &TlsClients,
) -> Result<MaybeTls<S>, TlsError> {
    let host = if tls.server_name.is_empty() {
        dial::split(addr).map_or(addr, |(host, _)| dial::without_zone(host))
    } else {
        &tls.server_name
    };
    let host = if host.is_empty() { "localhost" } else { host };
    let name =
        ServerName::try_from(host.to_owned()).map_err(|_| TlsError::Name(host.to_owned()))?;
    let connector = TlsConnector::from(clients.config::<R>(tls.trust, inside).await);
    let stream = connector
        .connect(name, stream)
        .await
        .map_err(TlsError::Handshake)?;
    Ok(MaybeTls::Tls(Box::new(stream.into())))
}

impl TlsClients {
    pub(super) fn of(agent: Arc<AgentTls>) -> TlsClients {
        TlsClients {
            agent,
            made: Default::default(),
        }
    }

    async fn config<R: Runtime>(
        &self,
        trust: CertificateTrust,
        inside: ApplicationProtocol,
    ) -> Arc<ClientConfig> {
        let (generation, made) = &mut *self.made.lock().await;
        if std::mem::replace(generation, self.agent.generation()) != *generation {
            made.clear();
        }
        if let Some((_, _, config)) = made.iter().find(|one| (one.0, one.1) == (trust, inside)) {
            return config.clone();
        }
        let of_agent = self.agent.for_checks();
        let needs_machines = trust == CertificateTrust::Verified && of_agent.authorities.is_none();
        let machines = if needs_machines {
            R::trusted_authorities().await
        } else {
            Vec::new()
        };
        let config = Arc::new(new_config::<R>(trust, inside, machines, of_agent));
        made.push((trust, inside, config.clone()));
        config
    }

    /// Trusts these CAs instead of the system's.
    #[cfg(test)]
    pub async fn trust<R: Runtime>(&self, authorities: Vec<Vec<u8>>) {
        let mut made = self.made.lock().await;
        for inside in [
            ApplicationProtocol::Unnamed,
            ApplicationProtocol::Http1,
            ApplicationProtocol::Http2,
        ] {
            made.1.push((
                CertificateTrust::Verified,
                inside,
                Arc::new(new_config::<R>(
                    CertificateTrust::Verified,
                    inside,
                    authorities.clone(),
                    CheckCredentials::default(),
                )),
            ));
        }
    }
}

fn new_config<R: Runtime>(
    trust: CertificateTrust,
    inside: ApplicationProtocol,
    machines: Vec<Vec<u8>>,
    of_agent: CheckCredentials,
) -> ClientConfig {
    let provider = Arc::new(crypto_provider::<R>());
    let builder =
        ClientConfig::builder_with_details(provider.clone(), Arc::new(WallClock::<R>::new()));
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("ring's suites cover both versions");
    let trusted = of_agent.authorities.or_else(|| {
        Authorities::new(
            machines.into_iter().map(CertificateDer::from).collect(),
            provider,
        )
    });
    let builder = match (trust, trusted) {
        (CertificateTrust::Verified, Some(trusted)) => builder
            .dangerous()
            .with_custom_certificate_verifier(trusted.for_servers(CertificateNames::Called)),
        // Without a CA no certificate is trusted.
        (CertificateTrust::Verified, None) => {
            builder.with_root_certificates(RootCertStore::empty())
        }
        (CertificateTrust::Any, _) => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AcceptAny)),
    };
    let mut config = match of_agent.identity {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    };
    // A resumed session presents no certificate, so the check would miss its expiry.
    config.resumption = Resumption::disabled();
    config.alpn_protocols = match inside {
        ApplicationProtocol::Unnamed => vec![],
        ApplicationProtocol::Http1 => vec![b"http/1.1".to_vec()],
        ApplicationProtocol::Http2 => vec![b"h2".to_vec()],
    };
    config
}

#[cfg(test)]
mod tests {
    use super::super::tests::seconds;
    use super::super::tests::servers::{
        AUTHORITY, EXPIRED, SELF_SIGNED, SERVER, acceptor, acceptor_with_any, found, unverified,
        verified,
    };
    use muster_health::CheckResult;
    use muster_model::{CheckStatus, Probe, TlsProbe};
    use muster_runtime::tokio::Tokio;
    use tokio::io::AsyncWriteExt;

    fn agreed(certificate: &'static [u8], tls: TlsProbe) -> CheckResult {
        let acceptor = acceptor(certificate, &[]);
        let serve = move |stream| {
            let acceptor = acceptor.clone();
            async move { drop(acceptor.accept(stream).await) }
        };
        found(
            serve,
            |at| Probe::Tcp {
                addr: at.to_string(),
                tls: Some(tls),
            },
            seconds(10),
        )
    }

    #[test]
    fn a_certificate_of_a_trusted_ca_for_the_right_name_passes() {
        for name in ["", "web.test", "localhost", "127.0.0.1"] {
            assert_eq!(
                agreed(SERVER, verified(name)).output,
                "TCP connect SERVER: Success",
                "{name}"
            );
        }
        assert_eq!(agreed(EXPIRED, unverified()).status, CheckStatus::Passing);
    }

    #[test]
    fn a_certificate_that_is_not_to_be_looked_at_may_be_anything() {
        for tls in [unverified(), verified("")] {
            let acceptor = acceptor_with_any(b"of a kind that nobody here can read");
            let serve = move |stream| {
                let acceptor = acceptor.clone();
                async move { drop(acceptor.accept(stream).await) }
            };
            let wanted = if tls == unverified() {
                CheckStatus::Passing
            } else {
                CheckStatus::Critical
            };
            let verdict = found(
                serve,
                |at| Probe::Tcp {
                    addr: at.to_string(),
                    tls: Some(tls),
                },
                seconds(10),
            );
            assert_eq!(verdict.status, wanted, "{}", verdict.output);
        }
    }

    #[test]
    fn a_certificate_that_is_not_good_is_told_in_gos_words() {
        let said = |certificate, name| agreed(certificate, verified(name)).output;
        assert_eq!(
            said(EXPIRED, ""),
            "x509: certificate has expired or is not yet valid"
        );
        let wrong = said(SERVER, "other.test");
        assert!(
            wrong.starts_with("x509: certificate is valid for ")
                && wrong.ends_with(", not other.test"),
            "{wrong}"
        );
        let verdict = super::super::tests::servers::served(
            {
                let acceptor = acceptor(SERVER, &[]);
                move |stream| {
                    let acceptor = acceptor.clone();
                    async move { drop(acceptor.accept(stream).await) }
                }
            },
            async |at| {
                let probe = Probe::Tcp {
                    addr: at.to_string(),
                    tls: Some(verified("")),
                };
                let setting = super::super::ProbeSetting::default();
                super::super::run::<muster_runtime::tokio::Tokio>(
                    &probe,
                    seconds(10),
                    4096,
                    &setting,
                )
                .await
            },
        );
        assert_eq!(
            (verdict.status, verdict.output.as_str()),
            (
                CheckStatus::Critical,
                "x509: certificate signed by unknown authority"
            )
        );
    }

    #[test]
    fn an_ca_that_shows_itself_is_taken_if_it_is_trusted_and_has_the_name() {
        for (trusted, name, said) in [
            (SELF_SIGNED, "", "TCP connect SERVER: Success"),
            (SELF_SIGNED, "localhost", "TCP connect SERVER: Success"),
            (
                SELF_SIGNED,
                "other.test",
                "x509: certificate is valid for localhost, 127.0.0.1, not other.test",
            ),
            (
                AUTHORITY,
                "",
                "x509: certificate signed by unknown authority",
            ),
        ] {
            let acceptor = acceptor(SELF_SIGNED, &[]);
            let serve = move |stream| {
                let acceptor = acceptor.clone();
                async move { drop(acceptor.accept(stream).await) }
            };
            let output = super::super::tests::servers::served(serve, async |at| {
                let setting = super::super::ProbeSetting::default();
                setting.tls.trust::<Tokio>(vec![trusted.to_vec()]).await;
                let probe = Probe::Tcp {
                    addr: at.to_string(),
                    tls: Some(verified(name)),
                };
                super::super::run::<Tokio>(&probe, seconds(10), 4096, &setting)
                    .await
                    .output
                    .replace(&at.to_string(), "SERVER")
            });
            assert_eq!(output, said, "{name}");
        }
    }

    #[test]
    fn what_does_not_speak_tls_is_critical() {
        let serve = |mut stream: tokio::net::TcpStream| async move {
            drop(stream.write_all(b"220 mail.test ESMTP\r\n").await)
        };
        let verdict = found(
            serve,
            |at| Probe::Tcp {
                addr: at.to_string(),
                tls: Some(unverified()),
            },
            seconds(10),
        );
        assert_eq!(
            verdict.output,
            "tls: first record does not look like a TLS handshake"
        );
        let silent = found(
            |stream| async move { drop(stream) },
            |at| Probe::Tcp {
                addr: at.to_string(),
                tls: Some(unverified()),
            },
            seconds(10),
        );
        assert_eq!(silent.status, CheckStatus::Critical);
    }
}
