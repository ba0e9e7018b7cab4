//! Auto-join: finds the hosts behind a cloud query, a command or an SRV name. `muster_join::discover` has the formats.
//!
//! Nothing is cached. Every attempt reads the credentials again, so that it picks up rotated ones.

mod aws;
pub mod kube_client;
mod providers;
mod srv;

use crate::cluster::cloud_client::setting;
use bytes::Bytes;
use muster_config::{CloudProvider, JoinEntry};
use muster_model::decode_text;
use muster_runtime::{ProgramEnd, ProgramSpec, Runtime, os_text, timeout};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

/// The timeout for one entry, with all its requests and their retries.
const TIMEOUT: Duration = Duration::from_secs(120);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// Applies to a credentials file, and to the output of a command.
const MAX_INPUT_BYTES: usize = 4 << 20;

/// The `host` or `host:port` of each agent that `entry` stands for. `shell` runs command lines.
///
/// # Errors
/// Why there is none. The text has no credentials.
pub async fn hosts_of<R: Runtime>(entry: &JoinEntry, shell: &str) -> Result<Vec<String>, String> {
    let lookup = async {
        match entry {
            JoinEntry::Host(host) => Ok(vec![host.clone()]),
            JoinEntry::Srv { name, nameserver } => srv::targets::<R>(name, *nameserver).await,
            JoinEntry::Exec(line) => Ok(run_line::<R>(line, shell)
                .await?
                .split_whitespace()
                .map(str::to_owned)
                .collect()),
            JoinEntry::Cloud(query) => match query.provider {
                CloudProvider::Aws => Box::pin(aws::hosts::<R>(query, shell)).await,
                CloudProvider::Azure => Box::pin(providers::azure::<R>(query)).await,
                CloudProvider::DigitalOcean => Box::pin(providers::digitalocean::<R>(query)).await,
                CloudProvider::Gce => Box::pin(providers::gce::<R>(query)).await,
                CloudProvider::Hcloud => Box::pin(providers::hcloud::<R>(query)).await,
                CloudProvider::K8s => Box::pin(providers::k8s::<R>(query)).await,
                CloudProvider::Linode => Box::pin(providers::linode::<R>(query)).await,
            },
        }
    };
    let mut hosts = timeout::<R, _>(TIMEOUT, lookup)
        .await
        .map_err(|_| format!("no result within {TIMEOUT:?}"))??;
    if let Some(at) = hosts
        .iter()
        .position(|host| !matches!(JoinEntry::parse(host), Ok(JoinEntry::Host(_))))
    {
        return Err(format!(
            "word {} of the result is not a host or host:port",
            at + 1
        ));
    }
    hosts.sort();
    hosts.dedup();
    if hosts.is_empty() {
        Err("found no addresses".to_owned())
    } else {
        Ok(hosts)
    }
}

/// Resolves `host`, `host:port`, `[v6]` or `[v6]:port`.
pub async fn addresses_of<R: Runtime>(text: &str, port: u16) -> std::io::Result<Vec<SocketAddr>> {
    if let Ok(addr) = text.parse::<SocketAddr>() {
        return Ok(vec![addr]);
    }
    if let Ok(ip) = text
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>()
    {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, given)) => match given.parse() {
            Ok(given) => (host, given),
            Err(_) => {
                return Err(std::io::Error::new(
                    std::io::ErrorKind::InvalidInput,
                    format!("port {given:?} must be 0 to 65535"),
                ));
            }
        },
        None => (text, port),
    };
    let found = R::resolve(host).await?;
    Ok(found
        .into_iter()
        .map(|ip| SocketAddr::new(ip, port))
        .collect())
}

/// Runs a command line. One of plain words needs no shell, which the image does not have.
async fn run_line<R: Runtime>(line: &str, shell: &str) -> Result<String, String> {
    let assigns = line
        .split(' ')
        .next()
        .is_some_and(|word| word.contains('='));
    let is_plain = !assigns
        && line
            .chars()
            .all(|c| c.is_alphanumeric() || " -_./:,=@+".contains(c));
    let args = if is_plain {
        line.split_whitespace().collect()
    } else {
        vec![shell, "-c", line]
    };
    run::<R>(args.into_iter().map(str::to_owned).collect(), Vec::new()).await
}

/// The standard output of a command that succeeds.
async fn run<R: Runtime>(args: Vec<String>, env: Vec<(String, String)>) -> Result<String, String> {
    let program = args.first().cloned().unwrap_or_default();
    let command = ProgramSpec {
        args,
        env,
        input: Bytes::new(),
        timeout: COMMAND_TIMEOUT,
        output_limit: MAX_INPUT_BYTES,
    };
    let (outcome, errors) = R::capture_command(command)
        .await
        .map_err(|error| format!("cannot run {program}: {}", os_text(&error)))?;
    let failure = match outcome.ended {
        ProgramEnd::Exited(0) if outcome.output.is_cut() => {
            format!("printed more than {MAX_INPUT_BYTES} bytes")
        }
        ProgramEnd::Exited(0) => return Ok(outcome.output.text().into_owned()),
        ProgramEnd::Exited(code) => format!("exited with code {code}"),
        ProgramEnd::Signalled(signal) => format!("was killed by signal {signal}"),
        ProgramEnd::TimedOut => format!("did not end within {COMMAND_TIMEOUT:?}"),
    };
    let last: String = errors
        .text()
        .trim_end()
        .lines()
        .next_back()
        .unwrap_or_default()
        .chars()
        .take(300)
        .collect();
    Err(format!(
        "{program} {failure}{}{last}",
        if last.is_empty() { "" } else { ": " }
    ))
}

/// The text of a file; `None` if it does not exist.
async fn read_if_present<R: Runtime>(path: &Path) -> Result<Option<String>, String> {
    let text = match R::read_file(path, MAX_INPUT_BYTES).await {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => Err(os_text(&error)),
        Ok(bytes) => decode_text(bytes).map_err(|error| error.to_string()),
    };
    text.map(Some)
        .map_err(|why| format!("cannot read {}: {why}", path.display()))
}

async fn read<R: Runtime>(path: &Path) -> Result<String, String> {
    read_if_present::<R>(path)
        .await?
        .ok_or_else(|| format!("cannot read {}: no such file", path.display()))
}

/// The text of a tool's file at its default place below `HOME`. A service account may be unable to look there.
async fn read_in_home<R: Runtime>(
    name: &str,
) -> Result<Option<(std::path::PathBuf, String)>, String> {
    let Some(path) = R::variable("HOME").map(|home| Path::new(&home).join(name)) else {
        return Ok(None);
    };
    if R::read_file(&path, 0)
        .await
        .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    {
        tracing::warn!(path = %path.display(), "auto-join may not read this file, and looks for other credentials");
        return Ok(None);
    }
    Ok(read_if_present::<R>(&path).await?.map(|text| (path, text)))
}
