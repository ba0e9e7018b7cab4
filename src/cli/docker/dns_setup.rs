//! `docker dns-setup`: dockerd options that let containers resolve services by their bare names.
//!
//! The options replace what containers inherited until now, so they repeat all of it.

use super::bridge;
use super::resolvers::{self, DAEMON_FILE, InheritedDns};
use crate::args::{FlagSpec, value};
use crate::call::Invocation;
use crate::report::{CommandResult, Report};
use muster_dns::Domain;
use serde_json::json;
use std::net::IpAddr;

pub(crate) const FLAGS: &[FlagSpec] = &[
    value(
        "bridge",
        "ip",
        "Address of the Docker bridge, to which containers send DNS queries.",
    )
    .or("detected"),
    value("domain", "name", "DNS domain of the agents.").or("consul"),
    value(
        "format",
        "options|json",
        "Print flags for dockerd, or JSON for /etc/docker/daemon.json.",
    )
    .or("options"),
    value(
        "resolver",
        "ip",
        "DNS server for names outside of the domain. May be repeated.",
    )
    .or("those that containers have now"),
];

const NO_RESOLVER: &str = "Warning: this host has no DNS server that containers can reach: one on loopback does not count. With these \
    options they resolve no names outside of the cluster, and Docker no longer falls back to public servers. Give -resolver=ADDRESS, \
    or run the agent on the host with docker { dns = true }\n";

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let address = |flag, text: &str| {
        text.parse()
            .map_err(|_| format!("invalid value {text:?} for flag -{flag}: must be an ip address"))
    };
    let bridge: IpAddr = call
        .args
        .value("bridge")
        .map_or_else(bridge::find, |text| address("bridge", text))?;
    let domain =
        Domain::parse(call.args.value("domain").unwrap_or("consul")).map_err(|e| e.to_string())?;
    let given = call
        .args
        .values("resolver")
        .map(|text| address("resolver", text))
        .collect::<Result<Vec<IpAddr>, _>>()?;
    if let Some(local) = given.iter().find(|ip| ip.is_loopback()) {
        return Err(format!(
            "invalid value \"{local}\" for flag -resolver: containers cannot reach the host's loopback"
        ));
    }
    let InheritedDns {
        servers,
        search,
        is_in_daemon_file,
    } = resolvers::for_containers(bridge);
    // The other servers are the recursors of an agent in a container, and a fallback for when none is running.
    let others = if given.is_empty() { servers } else { given };
    let mut err = if others.is_empty() {
        NO_RESOLVER.to_owned()
    } else {
        String::new()
    };
    let servers: Vec<String> = [bridge]
        .into_iter()
        .chain(others)
        .map(|ip| ip.to_string())
        .collect();
    let own = format!(
        "service.{}",
        domain.name().to_string().trim_end_matches('.')
    );
    let search: Vec<&String> = [&own]
        .into_iter()
        .chain(search.iter().filter(|name| **name != own))
        .collect();
    let report = match call.args.value("format").unwrap_or("options") {
        "json" => Report::json(&json!({ "dns": servers, "dns-search": search })),
        "options" => {
            if is_in_daemon_file {
                err.push_str(&format!("Warning: {DAEMON_FILE} sets DNS, so dockerd refuses these options. Use -format=json\n"));
            }
            let servers = servers.iter().map(|server| format!("--dns {server}"));
            Report::line(
                servers
                    .chain(search.iter().map(|name| format!("--dns-search {name}")))
                    .collect::<Vec<_>>()
                    .join(" "),
            )
        }
        other => {
            return Err(format!(
                "invalid value {other:?} for flag -format: must be options or json"
            ));
        }
    };
    Ok(Report { err, ..report })
}
