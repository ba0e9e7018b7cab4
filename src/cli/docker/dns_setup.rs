//! `docker dns-setup`: dockerd options that let containers resolve services by their bare names.

use super::{bridge, resolvers};
use crate::cli::args::{FlagSpec, value};
use crate::cli::call::Invocation;
use crate::cli::report::{CommandResult, Report};
use crate::dns::Domain;
use serde_json::json;
use std::net::IpAddr;

pub(in crate::cli) const FLAGS: &[FlagSpec] = &[
    value("bridge", "ip", "Address of the Docker bridge, to which containers send DNS queries.").or("detected"),
    value("domain", "name", "DNS domain of the agents.").or("consul"),
    value("format", "options|json", "Print flags for dockerd, or JSON for /etc/docker/daemon.json.").or("options"),
];

pub(in crate::cli) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let bridge: IpAddr = match call.args.value("bridge") {
        Some(text) => text.parse().map_err(|_| format!("invalid value {text:?} for flag -bridge: must be an ip address"))?,
        None => bridge::find()?,
    };
    let domain = Domain::parse(call.args.value("domain").unwrap_or("consul")).map_err(|e| e.to_string())?;
    // The second server is a fallback for when no agent is running.
    let servers: Vec<String> = [bridge].into_iter().chain(resolvers::for_containers(bridge)).map(|ip| ip.to_string()).collect();
    let search = format!("service.{}", domain.name().to_string().trim_end_matches('.'));
    match call.args.value("format").unwrap_or("options") {
        "json" => Ok(Report::json(&json!({ "dns": servers, "dns-search": [search] }))),
        "options" => {
            let servers: String = servers.iter().map(|server| format!("--dns {server} ")).collect();
            Ok(Report::line(format!("{servers}--dns-search {search}")))
        }
        other => Err(format!("invalid value {other:?} for flag -format: must be options or json")),
    }
}
