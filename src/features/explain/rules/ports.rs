//! Whether a served instance accepts connections where clients are sent. Its checks may test something else.

use super::Inquiry;
use muster_api::explain::Severity;
use muster_query::Instance;
use muster_state::checks::Check;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// The addresses of instances to which this agent could not connect.
type PortFailures = BTreeMap<SocketAddr, PortFailure>;

/// The addresses of instances that this agent has dialled.
#[derive(Debug, Default)]
pub struct DialledPorts {
    /// Those that accepted a connection.
    pub open: BTreeSet<SocketAddr>,
    /// Those that did not, each with the reason.
    pub failures: PortFailures,
}

/// Why a connection to an instance failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortFailure {
    /// The host has refused the connection.
    Refused,
    /// A timeout, or no route.
    Unreachable,
}

/// Where clients connect, if that is an IP address with a port.
pub fn instance_address(instance: &Instance) -> Option<SocketAddr> {
    let own = Some(instance.service.address()).filter(|it| !it.is_empty());
    let ip = own.unwrap_or(&instance.node.spec.address).parse().ok()?;
    let port = u16::try_from(instance.service.port()).ok()?;
    (port != 0).then_some(SocketAddr::new(ip, port))
}

/// The checks of the instance that make a TCP connection.
fn tcp_checks(instance: &Instance) -> impl Iterator<Item = &Arc<Check>> {
    let own = instance
        .checks
        .iter()
        .filter(|it| !it.service_id().is_empty());
    own.filter(|check| matches!(check.kind(), "http" | "tcp" | "grpc" | "h2ping"))
}

/// Whether the output of every such check names a target, and none of them is `address`.
fn tests_elsewhere(instance: &Instance, address: SocketAddr) -> bool {
    let address = address.to_string();
    tcp_checks(instance)
        .all(|check| !check.output().is_empty() && !names_ip(check.output(), &address))
}

impl Inquiry {
    /// Returns whether a connection to it has failed.
    pub(super) fn judge_port(&mut self, instance: &Instance, failures: &PortFailures) -> bool {
        let Some(address) = instance_address(instance) else {
            return false;
        };
        let id = instance.service.id();
        let has_tcp_check = tcp_checks(instance).next().is_some();

        // Without such a check the service may use only UDP. A firewall may admit its clients, and not this agent.
        let (severity, code, summary, advice) = match failures.get(&address) {
            Some(PortFailure::Refused) if has_tcp_check && !tests_elsewhere(instance, address) => (
                Severity::Warning,
                "port-closed",
                format!(
                    "{id} is served, but {address} refuses connections from this agent, although its check has last passed."
                ),
                "If the program has just stopped, its check will fail next. Otherwise look for a firewall that rejects this host.",
            ),
            Some(PortFailure::Refused) if has_tcp_check => (
                Severity::Warning,
                "port-closed",
                format!(
                    "{id} is served, but {address} refuses connections: its check tests another address or port."
                ),
                "Correct its Address and Port, or the address that the program listens on. Let its check test them.",
            ),
            Some(PortFailure::Refused) => (
                Severity::Ok,
                "port-closed",
                format!("{id} is served, but {address} refuses TCP connections."),
                "Unless it uses only UDP, start the program or correct the registration, and add a check of that port.",
            ),
            Some(PortFailure::Unreachable) => (
                Severity::Ok,
                "port-unreachable",
                format!(
                    "{id} is served, but a TCP connection from this agent to {address} gets no response."
                ),
                "If clients on this host need it, open that port in the firewall.",
            ),
            None if has_tcp_check && self.is_untested(instance, address) => (
                Severity::Ok,
                "untested-address",
                format!(
                    "Nothing tests {address}, where clients of {id} are sent: it is no agent's host, and the check goes elsewhere."
                ),
                "Make sure that the address is right, and let the check test it.",
            ),
            None => return false,
        };

        self.add(severity, code, summary)
            .about(instance.service.node().as_str(), id)
            .advise(advice);
        failures.contains_key(&address)
    }

    /// Notes an instance that accepts connections, while its check fails at another address.
    pub(super) fn note_open_port(&mut self, instance: &Instance, ports: &DialledPorts) {
        let Some(address) = instance_address(instance).filter(|it| ports.open.contains(it)) else {
            return;
        };
        let has_failed = tcp_checks(instance).any(|check| check.status().is_critical());
        if !has_failed || !tests_elsewhere(instance, address) {
            return;
        }

        let id = instance.service.id();
        let summary = format!(
            "{id} accepts TCP connections at {address}, and its failing check does not name that address."
        );
        self.add(Severity::Ok, "port-open", summary)
            .about(instance.service.node().as_str(), id)
            .advise(format!(
                "If the program listens only on {address}, let the check test that address."
            ));
    }

    /// The catalog has no check's definition, but its output names the target.
    fn is_untested(&self, instance: &Instance, address: SocketAddr) -> bool {
        let ip = address.ip().to_string();
        let is_elsewhere =
            |check: &Arc<Check>| !check.output().is_empty() && !names_ip(check.output(), &ip);

        instance.node.spec.address != ip
            && tcp_checks(instance).all(is_elsewhere)
            && self
                .members
                .values()
                .all(|member| member.addr().ip() != address.ip())
    }
}

/// Whether `text` has `ip` as a whole, and not as a part of a longer address.
fn names_ip(text: &str, ip: &str) -> bool {
    text.match_indices(ip).any(|(start, _)| {
        let before = &text[..start];
        let after = &text[start + ip.len()..];
        let is_digit = |it: char| it.is_ascii_hexdigit();
        !before.ends_with(is_digit) && !after.starts_with(is_digit)
    })
}

#[cfg(test)]
mod tests {
    use super::names_ip;

    #[test]
    fn an_address_is_not_found_inside_a_longer_one() {
        assert!(names_ip("TCP connect 10.0.0.1:80: Success", "10.0.0.1"));
        assert!(names_ip("HTTP GET http://[fd00::1]/: 200 OK", "fd00::1"));

        assert!(!names_ip("TCP connect 10.0.0.12:80: Success", "10.0.0.1"));
        assert!(!names_ip("TCP connect 110.0.0.1:80: Success", "10.0.0.1"));
        assert!(!names_ip("HTTP GET http://[fd00::1a]/: 200 OK", "fd00::1"));
    }
}
