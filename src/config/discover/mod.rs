//! The entries of `retry_join` and `start_join`: hosts, SRV names, commands and queries to cloud providers.

mod pairs;
mod providers;
#[cfg(test)]
mod tests;

pub use providers::{CloudProvider, CloudQuery};

use std::net::{IpAddr, SocketAddr};

/// One entry of a list of agents to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinEntry {
    /// `host` or `host:port`.
    Host(String),
    /// `_service._proto.domain`: the targets of this name's SRV records.
    Srv {
        /// The name to look up.
        name: String,
        /// The server to ask instead of the system's resolvers.
        nameserver: Option<SocketAddr>,
    },
    /// `exec=COMMAND`: the hosts that a command prints.
    Exec(String),
    /// `provider=NAME key=value ...`.
    Cloud(CloudQuery),
}

impl JoinEntry {
    /// Parses an entry whose templates are expanded.
    ///
    /// # Errors
    /// The rule that it breaks, without any value that may be a secret.
    pub fn parse(text: &str) -> Result<JoinEntry, String> {
        if let Some(command) = text.strip_prefix("exec=").map(str::trim) {
            return if command.is_empty() {
                Err("must have a command after exec=".to_owned())
            } else {
                Ok(JoinEntry::Exec(command.into()))
            };
        }
        if text.contains('=') {
            return providers::entry(pairs::parse(text)?);
        }
        check_host_and_port(text)?;
        let is_srv = matches!(text.split('.').collect::<Vec<_>>()[..], [service, "_tcp" | "_udp", _, ..] if service.starts_with('_'));
        match is_srv {
            true if text.contains(':') => {
                Err("is an SRV name, whose records have the ports: remove the port".to_owned())
            }
            true => Ok(JoinEntry::Srv {
                name: text.to_owned(),
                nameserver: None,
            }),
            false => Ok(JoinEntry::Host(text.to_owned())),
        }
    }

    /// The entry's name in logs. It has no credentials, and no arguments of a command.
    pub fn label(&self) -> String {
        match self {
            JoinEntry::Host(name) | JoinEntry::Srv { name, .. } => name.clone(),
            JoinEntry::Exec(command) => {
                // A command line may begin with `TOKEN=secret`.
                format!(
                    "exec={}",
                    command
                        .split_whitespace()
                        .next()
                        .filter(|word| !word.contains('='))
                        .unwrap_or("...")
                )
            }
            JoinEntry::Cloud(query) => format!("provider={}", query.provider.name()),
        }
    }
}

/// `host`, `host:port`, `::1`, `[::1]` or `[::1]:port`.
fn check_host_and_port(text: &str) -> Result<(), &'static str> {
    let rule = "must be a host or host:port";
    if text.parse::<IpAddr>().is_ok() || text.parse::<SocketAddr>().is_ok() {
        return Ok(());
    }
    if let Some(inner) = text.strip_prefix('[') {
        let ip = inner
            .strip_suffix(']')
            .and_then(|ip| ip.parse::<IpAddr>().ok());
        return ip.map(|_| ()).ok_or(rule);
    }
    let (host, port) = text
        .split_once(':')
        .map_or((text, None), |(host, port)| (host, Some(port)));
    let in_host = |c: char| c.is_alphanumeric() || c == '-' || c == '.' || c == '_';
    match port.map(str::parse::<u16>) {
        None | Some(Ok(1..)) if !host.is_empty() && host.chars().all(in_host) => Ok(()),
        Some(Ok(0) | Err(_)) => Err("must have a port from 1 to 65535, or none"),
        None | Some(Ok(_)) => Err(rule),
    }
}
