//! Whether agents reach each other, and whether DNS really answers. This evidence comes from probes.

use super::words::{excerpt, listed};
use super::{AgentEvidence, Inquiry};
use muster_api::explain::Severity;
use std::net::{IpAddr, SocketAddr};

const NO_ERROR: u8 = 0;
const NAME_ERROR: u8 = 3;

/// A live member whose gossip address was dialled.
#[derive(Debug, Clone)]
pub struct DialledAgent {
    /// Its node name.
    pub node: String,
    /// Its gossip address.
    pub address: SocketAddr,
    /// Whether it has not answered the gossip query, which travels over UDP.
    pub is_silent: bool,
    /// Of a TCP connection to that address.
    pub dialled: Result<(), String>,
    /// Whether the first connection has timed out, and another has not.
    pub is_lossy: bool,
}

/// What this agent's own DNS port has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DnsProbe {
    /// A response has arrived.
    Answered {
        /// The DNS response code.
        code: u8,
        /// Whether the response has any records.
        has_records: bool,
    },
    /// No response has arrived. The text has the error or the timeout.
    Silent(String),
}

impl DnsProbe {
    /// `None` if the server has made up its mind, with or without records.
    pub fn failure(&self) -> Option<String> {
        match self {
            DnsProbe::Answered {
                code: NO_ERROR | NAME_ERROR,
                ..
            } => None,
            DnsProbe::Answered { code: 2, .. } => Some("gets SERVFAIL".to_owned()),
            DnsProbe::Answered { code: 5, .. } => Some("is REFUSED".to_owned()),
            DnsProbe::Answered { code, .. } => Some(format!("gets the response code {code}")),
            DnsProbe::Silent(why) => Some(format!("gets no response{}", excerpt(why))),
        }
    }

    /// Whether a response with records has arrived.
    pub fn has_records(&self) -> bool {
        matches!(
            self,
            DnsProbe::Answered {
                has_records: true,
                ..
            }
        )
    }
}

/// Why `address` cannot be in an A record or a CNAME.
pub(super) fn address_fault(address: &str) -> Option<&'static str> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };

    if address.parse::<IpAddr>().is_ok() || address.trim_end_matches('.').split('.').all(is_label) {
        None
    } else if address.contains("://") {
        Some("a URL")
    } else if address
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    {
        Some("an address with a port")
    } else {
        Some("neither an IP address nor a host name")
    }
}

impl Inquiry {
    /// `agents` are those that have answered.
    pub(super) fn judge_reach(&mut self, agents: &[AgentEvidence]) {
        for node in agents
            .iter()
            .filter(|it| it.vitals.lacks_rpc)
            .map(|it| &it.node)
        {
            let summary = format!(
                "The agent on {node} gossips, but reaches no server's RPC port. Its API and DNS fail, and its checks \
                 are not updated."
            );
            self.add(Severity::Warning, "rpc-unreachable", summary)
                .about(node, "")
                .advise(format!("Open the servers' RPC port (8300 by default) for it, or run 'muster explain leader' on {node} for TLS errors."));
        }

        let dialled = std::mem::take(&mut self.dialled);
        let over_tcp = Vec::from_iter(
            dialled
                .iter()
                .filter(|it| it.is_silent && it.dialled.is_ok() && !it.is_lossy),
        );

        for DialledAgent { node, .. } in dialled.iter().filter(|it| it.is_lossy) {
            let summary = format!(
                "Packets are lost between this agent and {node}: some TCP connections time out, and others do not."
            );
            self.add(Severity::Warning, "lossy-link", summary)
                .about(node, "")
                .advise("Check that host's link for drops and saturation. Ask at a third agent to see which side it is.");
        }

        if self.hears_no_udp && !over_tcp.is_empty() {
            let summary = format!(
                "UDP does not pass between this agent and {}, although TCP does. The cause may be on either side.",
                listed(over_tcp.iter().map(|it| &it.node))
            );
            self.add(Severity::Warning, "gossip-udp-blocked", summary)
                .advise("Check that this agent's advertise_addr is an address of its host, and open the gossip port for UDP in both directions. Ask at a third agent to see which side it is.");
        } else {
            let doubt = if self.members.len() == 2 {
                " No third agent can confirm that, so this agent's own firewall or advertise_addr may be the cause."
            } else {
                ""
            };
            for DialledAgent { node, address, .. } in over_tcp {
                let summary = format!(
                    "The agent on {node} accepts TCP at {address}, but does not answer over UDP: that port is blocked \
                     for UDP, or the process is stalled.{doubt}"
                );
                self.add(Severity::Warning, "gossip-udp-blocked", summary)
                    .about(node, "")
                    .advise("Open the gossip port for UDP in both directions. Without it, failures are detected late and events are lost.");
            }
        }

        for DialledAgent {
            node,
            address,
            dialled,
            ..
        } in dialled.iter().filter(|it| it.dialled.is_err())
        {
            let why = excerpt(dialled.as_ref().err().map_or("", String::as_str));
            let summary = format!(
                "The agent on {node} cannot be reached at {address}, the address that it advertises{why}. Gossip still lists it as alive."
            );
            self.add(Severity::Warning, "agent-unreachable", summary)
                .about(node, "")
                .advise("Unless it has just stopped, correct its advertise_addr, or open its gossip port for TCP and UDP.");
        }
    }

    /// Notes an address that is a host name, which DNS serves as a CNAME.
    pub(super) fn note_alias(&mut self, address: &str) {
        if address.parse::<IpAddr>().is_err() {
            let name = address.trim_end_matches('.').to_ascii_lowercase();
            self.has_foreign_alias |= !name.ends_with(&format!(".{}", self.domain));
            self.aliases.insert(name);
        }
    }

    /// Corrects a verdict that `name` resolves, if a real query says otherwise.
    pub fn judge_lookup(&mut self, name: &str, probe: &DnsProbe, has_recursors: bool) {
        if self.diagnosis.status == Severity::Critical || probe.has_records() {
            return;
        }
        let has_bad_address = self
            .diagnosis
            .findings
            .iter()
            .any(|it| it.code == "bad-address");
        let aliases = listed(&self.aliases);

        let (severity, code, outcome, advice) = match probe.failure() {
            Some(failure) if matches!(probe, DnsProbe::Silent(_)) && aliases.is_empty() => (
                Severity::Critical,
                "dns-failing",
                format!("over UDP {failure}"),
                OPEN_DNS_PORT,
            ),
            Some(failure) if aliases.is_empty() && !has_bad_address => (
                Severity::Critical,
                "dns-failing",
                failure,
                "Run 'muster explain leader' here, and read this agent's log.",
            ),
            _ if has_bad_address => (
                Severity::Critical,
                "dns-no-address",
                "gets no address, because DNS cannot express that of its instances".to_owned(),
                "",
            ),
            _ if aliases.is_empty() && self.diagnosis.status == Severity::Unknown => return,
            _ if aliases.is_empty() => (
                Severity::Warning,
                "dns-no-address",
                "gets no address, although the catalog has one".to_owned(),
                "Ask again. If it lasts, this agent's cache is stale: run 'muster explain leader' here.",
            ),
            _ if self.has_foreign_alias && !has_recursors => (
                Severity::Unknown,
                "dns-alias",
                format!(
                    "gets only an alias for {aliases}, which this agent has no recursors to look up"
                ),
                "Clients must resolve that name themselves. To have it resolved here, set recursors.",
            ),
            _ => (
                Severity::Critical,
                "dns-no-address",
                format!("gets only an alias for {aliases}, which leads to no address"),
                "Register an IP address, or a name that resolves. For a name outside the domain, check the recursors.",
            ),
        };

        let verdict = format!("A query for {name} {outcome}.");
        self.add(severity, code, verdict.clone()).advise(advice);
        self.conclude(severity.max(self.diagnosis.status), verdict);
    }

    /// The verdict on a name outside the domain.
    pub fn explain_recursed_name(&mut self, name: &str, probe: &DnsProbe) {
        let (finding, outcome) = match probe.failure() {
            Some(failure) => (
                (Severity::Critical, "recursors-failing"),
                format!("{failure}: no recursor answers for it."),
            ),
            None if probe.has_records() => (
                (Severity::Ok, "recursed"),
                "resolves through the recursors.".to_owned(),
            ),
            None => (
                (Severity::Critical, "recursed"),
                "does not resolve: the recursors know no address for it.".to_owned(),
            ),
        };
        self.explain_settled_name(name, finding, &outcome);
    }

    /// Corrects a verdict that `name` resolves, if the same query fails over TCP.
    pub fn judge_lookup_over_tcp(&mut self, name: &str, probe: &DnsProbe) {
        if !matches!(probe, DnsProbe::Silent(_)) || self.diagnosis.status == Severity::Critical {
            return;
        }

        let failure = probe.failure().unwrap_or_default();
        let verdict = format!(
            "{name} resolves over UDP, but a query over TCP {failure}. Truncated answers cannot be fetched."
        );
        self.add(Severity::Warning, "dns-tcp-failing", verdict.clone())
            .advise(OPEN_DNS_PORT);
        self.conclude(Severity::Warning, verdict);
    }
}

pub(super) const OPEN_DNS_PORT: &str = "Open the DNS port (8600 by default) for UDP and TCP in that host's firewall, and read the agent's log.";
pub(super) const CHECK_RECURSORS: &str = "Check that the addresses in recursors run a resolver that this agent may use, and that does not forward to an agent: \
     a loop looks the same.";

#[cfg(test)]
mod tests {
    use super::{DnsProbe, Inquiry, NO_ERROR, Severity, address_fault};
    use muster_acl::Rights;
    use muster_model::Timestamp;

    #[test]
    fn a_real_query_corrects_the_verdict_on_a_name() {
        use Severity::{Critical, Ok, Unknown, Warning};
        let answered = |code, has_records| DnsProbe::Answered { code, has_records };

        // The verdict so far, the probe, an alias; and the verdict and the finding that follow.
        let cases = [
            (Ok, answered(NO_ERROR, true), None, Ok, None),
            (
                Ok,
                answered(NO_ERROR, false),
                None,
                Warning,
                Some("dns-no-address"),
            ),
            (Unknown, answered(NO_ERROR, false), None, Unknown, None),
            (Ok, answered(2, false), None, Critical, Some("dns-failing")),
            (
                Ok,
                DnsProbe::Silent(String::new()),
                None,
                Critical,
                Some("dns-failing"),
            ),
            (
                Ok,
                answered(NO_ERROR, false),
                Some("db.example.com"),
                Critical,
                Some("dns-no-address"),
            ),
            (Critical, answered(2, false), None, Critical, None),
        ];
        for (before, probe, alias, after, code) in cases {
            let mut inquiry = Inquiry::new(Timestamp::default(), Rights::UNRESTRICTED, &[]);
            inquiry.diagnosis.status = before;
            inquiry.aliases.extend(alias.map(str::to_owned));
            inquiry.judge_lookup("web.service.consul", &probe, true);

            let found = inquiry.diagnosis.findings.first().map(|it| &*it.code);
            assert_eq!(
                (inquiry.diagnosis.status, found),
                (after, code),
                "{probe:?}"
            );
        }
    }

    #[test]
    fn an_address_is_an_ip_address_or_a_host_name() {
        for sound in [
            "192.0.2.1",
            "2001:db8::1",
            "db.example.com.",
            "_x.service.consul",
        ] {
            assert_eq!(address_fault(sound), None, "{sound}");
        }
        for (address, fault) in [
            ("192.0.2.1:8080", "with a port"),
            ("[2001:db8::1]:80", "with a port"),
            ("http://192.0.2.1/", "a URL"),
            ("two words", "neither"),
        ] {
            assert!(address_fault(address).unwrap().contains(fault), "{address}");
        }
    }
}
