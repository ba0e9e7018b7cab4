//! HTTPS for commands: the client certificate and the trusted CAs.

use super::args::Args;
use super::client::CommandEnvironment;
use muster_agent::support::certificates::read_certificates;
use muster_config::TlsFiles;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_tls::{MaybeTls, ServerTrust, https_client};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The TLS settings for one agent.
#[derive(Clone)]
pub(super) struct Https {
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
}

impl fmt::Debug for Https {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Https({})", self.name.to_str())
    }
}

impl PartialEq for Https {
    fn eq(&self, other: &Https) -> bool {
        self.name == other.name && Arc::ptr_eq(&self.config, &other.config)
    }
}

impl Eq for Https {}

/// Whether the environment selects HTTPS for addresses without a scheme.
pub(super) fn is_asked_for(env: &dyn CommandEnvironment) -> bool {
    env.var("CONSUL_HTTP_SSL")
        .is_some_and(|text| truth(&text) == Some(true))
}

fn truth(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

impl Https {
    /// Builds the settings for `host` from the flags and environment.
    pub(super) fn new(
        args: &Args,
        env: &dyn CommandEnvironment,
        host: &str,
    ) -> Result<Https, String> {
        let given = |flag: &str, variable: &str| {
            args.value(flag)
                .filter(|value| !value.is_empty())
                .map(str::to_owned)
                .or_else(|| env.var(variable))
        };
        let path = |flag, variable| given(flag, variable).map(PathBuf::from);
        let identity = match (
            path("client-cert", "CONSUL_CLIENT_CERT"),
            path("client-key", "CONSUL_CLIENT_KEY"),
        ) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => {
                return Err("Error connecting to Consul agent: both client cert and client key must be provided".to_owned());
            }
        };
        let (ca_file, ca_path) = (
            path("ca-file", "CONSUL_CACERT"),
            path("ca-path", "CONSUL_CAPATH"),
        );
        let files = TlsFiles {
            ca_file,
            ca_path,
            identity,
            ..TlsFiles::default()
        };
        let verified = env
            .var("CONSUL_HTTP_SSL_VERIFY")
            .and_then(|text| truth(&text))
            != Some(false);
        let trust = if verified {
            ServerTrust::Verified
        } else {
            ServerTrust::Anybody
        };
        let config = Tokio::block_on(https_client::<Tokio>(&files, trust, &read_certificates));
        let config =
            config.map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let name =
            given("tls-server-name", "CONSUL_TLS_SERVER_NAME").unwrap_or_else(|| host.to_owned());
        let name = ServerName::try_from(name.clone())
            .map_err(|_| format!("-tls-server-name {name:?} is not a valid server name"))?;
        Ok(Https { name, config })
    }

    /// Performs the TLS handshake.
    pub(super) async fn secure(
        &self,
        stream: <Tokio as Runtime>::TcpStream,
    ) -> io::Result<MaybeTls<<Tokio as Runtime>::TcpStream>> {
        muster_http::secure(stream, self.config.clone(), &self.name.to_str()).await
    }
}
