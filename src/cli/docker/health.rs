//! `docker health`: the image's `HEALTHCHECK`.
//!
//! Docker runs it without the container's arguments. So an agent leaves a note of where it listens, however it was
//! started, and `registrator` one of where its agent does.

use crate::args::FlagSpec;
use crate::call::Invocation;
use crate::http::{HttpAddress, HttpRequest};
use crate::report::{CommandResult, Report};
use muster_config::Config;
use muster_runtime::tokio::resolver;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

pub(crate) const FLAGS: &[FlagSpec] = &[];

/// Names the directory of the note. Only the image sets it.
const DIRECTORY: &str = "MUSTER_HEALTH_DIR";

/// How to find out whether the agent runs.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum HealthTarget {
    Http(String, u16),
    Unix(PathBuf),
    /// A request would need a client certificate, or there is no API.
    Tcp(String, u16),
}

impl HealthTarget {
    fn of(config: &Config) -> HealthTarget {
        let host = |address: &SocketAddr| match address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.to_string(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.to_string(),
            ip => ip.to_string(),
        };
        let listen = &config.listen;
        match (
            listen.http.first(),
            listen.http_sockets.first(),
            listen.https.first().unwrap_or(&listen.serf_lan),
        ) {
            (Some(http), _, _) => HealthTarget::Http(host(http), http.port()),
            (None, Some(path), _) => HealthTarget::Unix(path.clone()),
            (None, None, other) => HealthTarget::Tcp(host(other), other.port()),
        }
    }

    /// Leaves the note. Without it the container counts as healthy, so a failure is not worth a message.
    fn write(&self) {
        let Some(path) = note() else { return };
        // The directory is writable for all, so never write through a link.
        let _ = fs::remove_file(&path);
        let text = serde_json::to_vec(self).unwrap_or_default();
        let _ = fs::File::create_new(path).and_then(|mut file| file.write_all(&text));
    }
}

fn connect(host: &str, port: u16) -> std::io::Result<TcpStream> {
    let addresses = resolver::resolve(host)?.into_iter();
    let addresses = Vec::from_iter(addresses.map(|ip| SocketAddr::new(ip, port)));
    TcpStream::connect(&addresses[..])
}

/// The note's path. Containers may share the directory, so its name identifies the PID namespace. The kernel reuses
/// their numbers, which the start time of PID 1 tells apart (proc(5), field 22).
fn note() -> Option<PathBuf> {
    let directory = PathBuf::from(std::env::var_os(DIRECTORY)?);
    let namespace = fs::metadata("/proc/self/ns/pid").map_or(0, |namespace| namespace.ino());
    let first = fs::read_to_string("/proc/1/stat").unwrap_or_default();
    let started = first
        .rsplit(')')
        .next()
        .and_then(|fields| fields.split_whitespace().nth(19))
        .unwrap_or_default();
    Some(directory.join(format!("muster-health-{namespace}-{started}")))
}

/// In the image, makes the container's health that of the agent with this configuration.
pub(crate) fn watch(config: &Config) {
    HealthTarget::of(config).write();
}

/// In the image, makes the container's health that of another agent.
pub(crate) fn watch_agent_at(address: &HttpAddress) {
    match address.clone() {
        HttpAddress::Tcp {
            host,
            port,
            https: None,
            prefix,
        } if prefix.is_empty() => HealthTarget::Http(host, port),
        HttpAddress::Tcp { host, port, .. } => HealthTarget::Tcp(host, port),
        HttpAddress::Unix(path) => HealthTarget::Unix(path),
    }
    .write();
}

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let text = match note().map_or(Err(ErrorKind::NotFound.into()), fs::read) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Ok(Report::line("No agent was started in this container"));
        }
        text => text.map_err(|error| format!("Cannot read where the agent listens: {error}"))?,
    };
    let address = match serde_json::from_slice(&text)
        .map_err(|error| format!("Cannot read where the agent listens: {error}"))?
    {
        HealthTarget::Http(host, port) => HttpAddress::Tcp {
            host,
            port,
            https: None,
            prefix: String::new(),
        },
        HealthTarget::Unix(path) => HttpAddress::Unix(path),
        HealthTarget::Tcp(host, port) => {
            connect(&host, port)
                .map_err(|error| format!("No answer from {host}, port {port}: {error}"))?;
            return Ok(Report::line(format!(
                "The agent accepts connections at {host}, port {port}"
            )));
        }
    };
    // An agent answers this by itself, and without a token. A refusal by `block_endpoints` is an answer too.
    let request = HttpRequest {
        method: "GET",
        target: "/v1/catalog/datacenters".to_owned(),
        headers: Vec::new(),
        body: Vec::new(),
    };
    call.env
        .send(&address, request)
        .map_err(|error| format!("No answer from {address}: {error}"))?;
    Ok(Report::line(format!("The agent answers at {address}")))
}

#[cfg(test)]
mod tests {
    use super::HealthTarget;
    use muster_config::{DefaultsProfile, Host, Sources, load};

    #[test]
    fn the_agent_is_asked_where_it_listens() {
        for (fragment, expected) in [
            (
                "client_addr = \"0.0.0.0\" ports { http = 8080 }",
                HealthTarget::Http("127.0.0.1".to_owned(), 8080),
            ),
            (
                "client_addr = \"10.0.0.2\"",
                HealthTarget::Http("10.0.0.2".to_owned(), 8500),
            ),
            (
                "addresses { http = \"unix:///run/a\" }",
                HealthTarget::Unix("/run/a".into()),
            ),
            (
                "ports { http = -1 }",
                HealthTarget::Tcp("127.0.0.1".to_owned(), 8301),
            ),
        ] {
            let sources = Sources {
                profile: DefaultsProfile::Dev,
                fragments: vec![fragment.to_owned()],
                ..Sources::default()
            };
            let config = load(
                &sources,
                &Host {
                    name: "box".to_owned(),
                    ..Host::default()
                },
            )
            .unwrap();
            assert_eq!(HealthTarget::of(&config), expected, "{fragment}");
        }
    }
}
