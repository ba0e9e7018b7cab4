//! Test servers: TLS with a certificate from the test CA, and scripted connections.

use super::limit;
use crate::{ProbeSetting, run};
use muster_health::CheckResult;
use muster_model::{CertificateTrust, Probe, TlsProbe};
use muster_runtime::{Runtime, tokio::Tokio};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// Valid for `localhost`, `web.test` and 127.0.0.1.
pub const SERVER: &[u8] = include_bytes!("../../../tests/tls/server.der");
/// Like [`SERVER`], but expired in 2021.
pub const EXPIRED: &[u8] = include_bytes!("../../../tests/tls/expired.der");
/// The CA of the two above.
pub const AUTHORITY: &[u8] = include_bytes!("../../../tests/tls/authority.der");
/// A self-signed CA certificate for `localhost` and 127.0.0.1.
pub const SELF_SIGNED: &[u8] = include_bytes!("../../../tests/tls/self_signed.der");
/// The key of all certificates but the CA's.
pub const SERVER_KEY: &[u8] = include_bytes!("../../../tests/tls/server.key.der");

/// Accepts TLS connections with `certificate`.
pub fn acceptor(certificate: &'static [u8], inside: &[&[u8]]) -> TlsAcceptor {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions");
    let key = PrivatePkcs8KeyDer::from(SERVER_KEY).into();
    let mut config = builder
        .with_no_client_auth()
        .with_single_cert(vec![CertificateDer::from(certificate)], key)
        .expect("a certificate");
    config.alpn_protocols = inside.iter().map(|name| name.to_vec()).collect();
    Arc::new(config).into()
}

/// Accepts TLS connections and presents arbitrary bytes as its certificate.
pub fn acceptor_with_any(certificate: &'static [u8]) -> TlsAcceptor {
    let provider = rustls::crypto::ring::default_provider();
    let key = provider
        .key_provider
        .load_private_key(PrivatePkcs8KeyDer::from(SERVER_KEY).into())
        .expect("a key");
    let shown = rustls::sign::CertifiedKey::new(vec![CertificateDer::from(certificate)], key);
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("versions");
    let config = builder
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(shown)));
    Arc::new(config).into()
}

/// TLS settings that verify the certificate for `server_name`.
pub fn verified(server_name: &str) -> TlsProbe {
    TlsProbe {
        trust: CertificateTrust::Verified,
        server_name: server_name.to_owned(),
    }
}

/// TLS settings that accept any certificate.
pub fn unverified() -> TlsProbe {
    TlsProbe {
        trust: CertificateTrust::Any,
        server_name: String::new(),
    }
}

/// Trusts only the test CA.
pub async fn trusting() -> ProbeSetting {
    let setting = ProbeSetting::default();
    setting.tls.trust::<Tokio>(vec![AUTHORITY.to_vec()]).await;
    setting
}

/// Serves every connection with `serve` until `client` returns.
pub fn served<S, C, T>(
    serve: impl Fn(TcpStream) -> S + Send + 'static,
    client: impl FnOnce(SocketAddr) -> C,
) -> T
where
    S: Future<Output = ()> + Send + 'static,
    C: Future<Output = T>,
{
    Tokio::block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let at = listener.local_addr().expect("bound");
        let serving = Tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                drop(Tokio::spawn(serve(stream)));
            }
        });
        let value = client(at).await;
        Tokio::abort(&serving);
        value
    })
}

/// Runs a check against a server. Its address is replaced by `SERVER` in the output.
pub fn found<S>(
    serve: impl Fn(TcpStream) -> S + Send + 'static,
    probe: impl FnOnce(SocketAddr) -> Probe,
    timeout: Duration,
) -> CheckResult
where
    S: Future<Output = ()> + Send + 'static,
{
    served(serve, async |at| {
        let verdict = run::<Tokio>(&probe(at), timeout, limit(), &trusting().await).await;
        CheckResult {
            output: verdict.output.replace(&at.to_string(), "SERVER"),
            ..verdict
        }
    })
}
