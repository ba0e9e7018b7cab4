//! Evidence that must be probed for: a member's gossip port, an instance's port, and this agent's own DNS.

use super::Explainer;
use crate::rules::{
    AgentEvidence, DialledAgent, DialledPorts, DnsProbe, Inquiry, PortFailure, SrvCounts,
    instance_address,
};
use futures_util::future::join_all;
use muster_checks::query_dns;
use muster_dns::Transport;
use muster_gossip::MemberStatus;
use muster_query::Instance;
use muster_runtime::{Runtime, timeout};
use muster_state::nodes::fold;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// Of more members, only the most suspicious are dialled, and of more instances the first.
const MAX_DIALLED: usize = 32;
/// After a timeout, so many connections at once tell packet loss from a blocked port.
const REDIALS: usize = 8;
const MIN_DNS_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_DNS_TIMEOUT: Duration = Duration::from_secs(10);

impl<R: Runtime> Explainer<'_, R> {
    /// Dials the addresses that members advertise. That tells a blocked UDP port from an address that leads nowhere,
    /// and finds a wrong address of an agent that answers all the same.
    pub(super) async fn dial_members(
        &self,
        inquiry: &mut Inquiry,
        silent: &BTreeSet<String>,
        answered: &[AgentEvidence],
    ) {
        let limit = self.config.raft.max_round_trip() * 2;

        // Others suspect a member that they cannot reach, so it refutes often.
        let mut answered = Vec::from_iter(
            answered
                .iter()
                .filter(|it| it.node != self.config.node_name.as_str()),
        );
        answered.sort_by_key(|agent| Reverse(agent.vitals.refutations));
        let nodes = silent
            .iter()
            .chain(answered.iter().map(|agent| &agent.node));
        let members =
            nodes.filter_map(|node| Some((node, inquiry.members.get(&fold(node))?.addr())));

        let dials = members.take(MAX_DIALLED).map(|(node, address)| async move {
            let dial = || timeout::<R, _>(limit, R::tcp_connect(address));
            let mut outcome = dial().await;

            let mut is_lossy = false;
            if outcome.is_err() {
                let redials = join_all([(); REDIALS].map(|()| dial())).await;
                if let Some(connected) = redials.into_iter().find(|it| matches!(it, Ok(Ok(_)))) {
                    (outcome, is_lossy) = (connected, true);
                }
            }

            let dialled = match outcome {
                Ok(connected) => connected.map(drop).map_err(|error| error.to_string()),
                Err(_) => Err(format!("no TCP connection within {limit:?}")),
            };
            DialledAgent {
                node: node.clone(),
                address,
                is_silent: silent.contains(node),
                dialled,
                is_lossy,
            }
        });
        let dialled = join_all(Vec::from_iter(dials)).await;
        inquiry.dialled = dialled;
    }

    /// Dials the instances on the hosts of members, the healthy ones first. Anyone who registers a service chooses its
    /// address, so no other host is dialled.
    pub(super) async fn dial_instances(
        &self,
        inquiry: &Inquiry,
        instances: &[Instance],
    ) -> DialledPorts {
        let limit = self.config.raft.max_round_trip() * 2;
        let hosts = BTreeSet::from_iter(inquiry.members.values().map(|member| member.addr().ip()));

        let (healthy, failing): (Vec<_>, Vec<_>) = instances
            .iter()
            .partition(|it| it.checks.iter().all(|check| !check.status().is_critical()));
        // A dead host would only delay the answer.
        let failing = failing.into_iter().filter(|it| {
            let member = inquiry.members.get(it.service.folded_node());
            member.is_some_and(|member| member.status == MemberStatus::Alive)
        });
        let addresses = healthy
            .into_iter()
            .chain(failing)
            .filter_map(instance_address)
            .filter(|it| hosts.contains(&it.ip()));
        let addresses = BTreeSet::from_iter(addresses.take(MAX_DIALLED));

        let dials = addresses.into_iter().map(|address| async move {
            let failure = match timeout::<R, _>(limit, R::tcp_connect(address)).await {
                Ok(Ok(_)) => None,
                Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                    Some(PortFailure::Refused)
                }
                Ok(Err(_)) | Err(_) => Some(PortFailure::Unreachable),
            };
            (address, failure)
        });

        let mut ports = DialledPorts::default();
        for (address, failure) in join_all(Vec::from_iter(dials)).await {
            match failure {
                Some(failure) => _ = ports.failures.insert(address, failure),
                None => _ = ports.open.insert(address),
            }
        }
        ports
    }

    /// Whether this is a client agent without a working connection to any server. It then dials a few, so that the
    /// answer to the next question is not just that it was idle.
    pub(super) fn lacks_rpc(&self) -> bool {
        const MAX_SERVERS: usize = 5;

        let servers = self.router.directory().all();
        let alive = || {
            servers
                .iter()
                .filter(|server| server.is_alive())
                .map(|server| server.addr)
        };
        let pool = self.router.rpc_pool();
        let is_reached = |addr| pool.is_connected(addr) && !pool.is_unresponsive(addr);
        if self.router.raft().is_some() || alive().next().is_none() || alive().any(is_reached) {
            return false;
        }

        alive()
            .take(MAX_SERVERS)
            .for_each(|addr| pool.connect(addr));
        true
    }

    pub(super) fn has_recursors(&self) -> bool {
        !self.reloaded.load().dns.recursors.is_empty()
    }

    /// Long enough for the agent to try each of its recursors.
    fn dns_timeout(&self) -> Duration {
        let config = self.reloaded.load();
        let recursors = config.dns.recursors.len() as u32;
        let all = config.dns.recursor_timeout.saturating_mul(recursors);
        all.saturating_add(Duration::from_secs(1))
            .clamp(MIN_DNS_TIMEOUT, MAX_DNS_TIMEOUT)
    }

    /// Asks this agent's DNS port for each of `types` in turn, until one has records. `None` without such a port.
    pub(super) async fn probe_dns(
        &self,
        name: &str,
        types: &[&str],
        transport: Transport,
    ) -> Option<DnsProbe> {
        let address = self.dns_address()?;
        let limit = self.dns_timeout();
        let mut probe = None;
        for kind in types {
            let asked = Box::pin(query_dns::<R>((address, transport), name, kind, limit));
            let answer = match timeout::<R, _>(limit, asked).await {
                Ok(Ok(summary)) => DnsProbe::Answered {
                    code: summary.code,
                    has_records: summary.records > 0 || summary.is_truncated,
                },
                Ok(Err(why)) => DnsProbe::Silent(why),
                Err(_) => DnsProbe::Silent(format!("within {limit:?}")),
            };

            let is_empty = answer
                == DnsProbe::Answered {
                    code: 0,
                    has_records: false,
                };
            probe = Some(answer);
            if !is_empty {
                break;
            }
        }
        probe
    }

    /// Counts the SRV records of `name` that clients get from this agent. `None` if a query fails.
    pub(super) async fn probe_srv(&self, name: &str) -> Option<SrvCounts> {
        let (address, limit) = (self.dns_address()?, self.dns_timeout());
        let ask = async |transport| {
            let asked = Box::pin(query_dns::<R>((address, transport), name, "SRV", limit));
            timeout::<R, _>(limit, asked).await.ok()?.ok()
        };
        let (udp, tcp) = tokio::join!(biased; ask(Transport::Udp), ask(Transport::Tcp));
        let (udp, tcp) = udp.zip(tcp)?;

        let settings = self.dns.settings();
        Some(SrvCounts {
            max_plain: settings.max_plain_answers(),
            over_udp: udp.records,
            over_tcp: tcp.records,
            is_tcp_cut: tcp.is_truncated,
            sets_tc: settings.enable_truncate != Some(false),
        })
    }

    fn dns_address(&self) -> Option<SocketAddr> {
        let mut address = *self.config.listen.dns.first()?;
        match address.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        Some(address)
    }
}
