//! The faults that an agent finds by testing itself, because no other agent can see them.

use super::reach::{CHECK_RECURSORS, OPEN_DNS_PORT};
use super::words::listed;
use super::{AgentEvidence, Inquiry};
use muster_acl::Resource;
use muster_api::explain::Severity;
use muster_join::server_tags::ServerTags;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// So many crashes within [`FLAP_WINDOW`](super::FLAP_WINDOW) are a crash loop.
const MIN_CRASHES: usize = 3;

pub(super) const CHECK_WAN_JOIN: &str = "Check retry_join_wan, the gossip key and the WAN gossip port (8302 by default). The log has the error.";

pub(super) const CHECK_HUNG_DISK: &str = "Check that the volume with data_dir is attached, not frozen and not full, and read the kernel's log.";

/// A result of an agent's self-test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OwnFault {
    /// The servers do not know its agent token.
    AgentToken,
    /// Its DNS token is unknown or expired.
    DnsToken,
    /// Its DNS port does not respond over UDP.
    DnsUdp,
    /// Its DNS port does not respond over TCP.
    DnsTcp,
    /// Its DNS port responds with an error to a query in its domain.
    DnsError,
    /// Its recursors fail.
    Recursors,
    /// They fail, and one of them is the DNS port of a member.
    RecursorLoop,
    /// It cannot create a file in its data directory.
    ReadOnlyDisk,
    /// Its last reload has failed.
    Reload,
    /// Its configuration directory has files that are not read.
    UnreadFiles,
    /// A reload has found changes that need a restart.
    RestartPending,
    /// Its audit log has dropped lines.
    AuditDrops,
    /// Its last join of `retry_join_wan` has failed.
    WanJoin,
    /// It leads a secondary datacenter, and its last attempt to replicate ACLs has failed.
    AclReplication,
    /// No RPC reaches the server at this address.
    NoRpc(SocketAddr),
    /// Small RPCs do, and large ones do not.
    NoLargeRpc(SocketAddr),
}

impl OwnFault {
    fn severity(self) -> Severity {
        match self {
            // Both may be intended.
            OwnFault::UnreadFiles | OwnFault::RestartPending => Severity::Ok,
            _ => Severity::Warning,
        }
    }
}

impl Inquiry {
    /// Notes that the self-tests were skipped, because there are more than `max` agents.
    pub fn note_skipped_self_tests(&mut self, max: usize) {
        let summary = format!(
            "With more than {max} agents, their tokens, DNS ports and paths to each server are not tested."
        );
        self.add(Severity::Ok, "no-self-tests", summary)
            .advise("To test one, run 'muster explain node NAME'.");
    }

    /// One finding for each fault, with all agents that have it.
    pub(super) fn judge_own_faults(&mut self, agents: &[AgentEvidence]) {
        let mut nodes: BTreeMap<OwnFault, Vec<&str>> = BTreeMap::new();
        for agent in agents {
            // `rpc-unreachable` says it for all servers.
            let is_new = |fault: &&OwnFault| {
                !(agent.vitals.lacks_rpc && matches!(fault, OwnFault::NoRpc(_)))
            };
            for fault in agent.vitals.faults.iter().filter(is_new) {
                nodes.entry(*fault).or_default().push(&agent.node);
            }
        }

        for (fault, nodes) in nodes {
            let Some((code, summary, advice)) = self.describe_fault(fault, &listed(&nodes)) else {
                continue;
            };
            let finding = self.add(fault.severity(), code, summary).advise(advice);
            if let [node] = nodes[..] {
                finding.about(node, "");
            }
        }
    }

    /// A test that has timed out has not passed.
    pub(super) fn judge_timeouts(&mut self, agents: &[AgentEvidence]) {
        for AgentEvidence { node, vitals, .. } in agents {
            if vitals.is_disk_hung {
                let summary = format!(
                    "The disk of {node} hangs: creating a file in its data_dir does not return."
                );
                self.add(Severity::Warning, "disk-hung", summary)
                    .about(node, "")
                    .advise(CHECK_HUNG_DISK);
            }
        }

        // Without a leader or a link no token can be tested, and that has its own finding.
        let has_cause = self
            .diagnosis
            .findings
            .iter()
            .any(|it| it.severity != Severity::Ok);
        let testing = agents.iter().filter(|agent| {
            agent.vitals.is_testing || agent.vitals.has_untested_token && !has_cause
        });
        let testing = listed(testing.map(|agent| &agent.node));
        if !testing.is_empty() {
            let summary = format!(
                "The self-test of {testing} has timed out, so a fault there may be missing here."
            );
            self.add(Severity::Warning, "self-test-timeout", summary)
                .advise("Check its CPU, its log and its link to the servers, and ask again.");
        }
    }

    /// The code, the summary and the advice. `None` if the token may not know, or another finding has the cause.
    fn describe_fault(
        &self,
        fault: OwnFault,
        nodes: &str,
    ) -> Option<(&'static str, String, &'static str)> {
        Some(match fault {
            OwnFault::AgentToken => (
                "agent-token",
                format!(
                    "The agent token of {nodes} is unknown or expired, so the catalog gets no changes of that node."
                ),
                "Run 'muster acl set-agent-token agent TOKEN' there, with a token that has node:write on the node.",
            ),
            OwnFault::DnsToken => (
                "dns-token",
                format!("DNS on {nodes} answers SERVFAIL: its token is unknown or expired."),
                super::dns::SET_TOKEN,
            ),
            OwnFault::DnsUdp => (
                "dns-failing",
                format!(
                    "A DNS query over UDP to {nodes} gets no response, even from that host itself."
                ),
                OPEN_DNS_PORT,
            ),
            OwnFault::DnsTcp => (
                "dns-tcp-failing",
                format!(
                    "A DNS query over TCP to {nodes} gets no response, so truncated answers cannot be fetched."
                ),
                OPEN_DNS_PORT,
            ),
            OwnFault::DnsError => (
                "dns-failing",
                format!("A DNS query to {nodes} gets SERVFAIL."),
                "Run 'muster explain leader' there, and read that agent's log.",
            ),
            OwnFault::Recursors | OwnFault::RecursorLoop
                if !self.rights.allows(Resource::Operator.read(), "") =>
            {
                return None;
            }
            OwnFault::Recursors => (
                "recursors-failing",
                format!(
                    "No recursor of {nodes} answers, so names outside the domain do not resolve there."
                ),
                CHECK_RECURSORS,
            ),
            OwnFault::RecursorLoop => (
                "recursors-failing",
                format!(
                    "No recursor of {nodes} answers, and one is the DNS port of an agent: queries may go round in a loop."
                ),
                "Set recursors to resolvers that do not forward to an agent.",
            ),
            OwnFault::UnreadFiles => (
                "unread-files",
                format!(
                    "The configuration directory on {nodes} has files that are not read: only *.json and *.hcl are, and no subdirectory."
                ),
                "Run 'muster validate DIRECTORY' there to see their names.",
            ),
            OwnFault::RestartPending => (
                "restart-pending",
                format!("The configuration on {nodes} has changes that a reload does not apply."),
                "Run 'muster reload' there to see the keys, and restart the agent.",
            ),
            OwnFault::AuditDrops => (
                "audit-dropping",
                format!(
                    "The audit log on {nodes} has dropped lines: its file cannot be written, or not fast enough."
                ),
                "Check the space and the permissions at the sink's path. The agent's log has the error.",
            ),
            OwnFault::ReadOnlyDisk => (
                "disk-unwritable",
                format!(
                    "The agent on {nodes} cannot write to its data_dir, so registrations there fail."
                ),
                "Check that the file system is writable and not full, and that the agent's user owns the directory.",
            ),
            OwnFault::Reload => (
                "reload-failed",
                format!(
                    "The last reload on {nodes} has failed, so the previous configuration is still in effect."
                ),
                "Run 'muster reload' there to see the error. A restart may fail for the same reason.",
            ),
            OwnFault::WanJoin => (
                "wan-join-failing",
                format!(
                    "The WAN join of {nodes} fails, so other datacenters may be unknown there."
                ),
                CHECK_WAN_JOIN,
            ),
            OwnFault::AclReplication => (
                "acl-replication-failing",
                format!(
                    "ACL replication from the primary datacenter fails on {nodes}, so tokens and policies here are stale."
                ),
                "GET /v1/acl/replication has the error. The replication token needs acl:write in the primary datacenter.",
            ),
            OwnFault::NoRpc(address) => (
                "link-down",
                format!(
                    "RPCs from {nodes} do not reach server {}, which gossip lists as alive.",
                    self.sound_server_at(address)?
                ),
                "Unless it has just stopped, open its RPC port for them, and check their TLS settings.",
            ),
            OwnFault::NoLargeRpc(address) => (
                "large-packets-dropped",
                format!(
                    "Small RPCs pass between {nodes} and server {}, and large ones do not: the path drops large packets.",
                    self.sound_server_at(address)?
                ),
                "Lower the MTU of those hosts to that of the path, or let ICMP pass so that it is discovered.",
            ),
        })
    }

    /// The name of the server with this RPC address, unless it is already reported as unreachable.
    fn sound_server_at(&self, address: SocketAddr) -> Option<&str> {
        let mut members = self.members.values();
        let server = members.find(|member| {
            let tags = member
                .profile
                .datacenter()
                .and_then(|dc| ServerTags::of(member, &dc));
            tags.is_some_and(|tags| SocketAddr::new(member.addr().ip(), tags.port) == address)
        })?;

        let name = server.name().as_str();
        let mut findings = self.diagnosis.findings.iter();
        let is_known =
            findings.any(|it| it.code == "server-unreachable" && it.node.as_deref() == Some(name));
        (!is_known).then_some(name)
    }

    pub(super) fn judge_crashes(&mut self, agents: &[AgentEvidence]) {
        for AgentEvidence { node, vitals, .. } in agents {
            if let Some(crashes) = vitals.crashes.filter(|count| *count >= MIN_CRASHES) {
                let summary = format!(
                    "The agent on {node} is in a crash loop: it has ended {crashes} times in 10 min without a graceful shutdown."
                );
                self.add(Severity::Warning, "crash-loop", summary)
                    .about(node, "")
                    .advise("Read its log, and look for the OOM killer in the kernel's log and for a liveness probe that kills it.");
            }
        }
    }
}
