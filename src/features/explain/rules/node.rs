//! The health of one node, from gossip, the catalog and its own agent.

use super::checks::revive;
use super::words::{counted, span, suggestion};
use super::{AgentEvidence, Inquiry};
use muster_acl::Resource;
use muster_api::explain::Severity;
use muster_gossip::MemberStatus;
use muster_model::Timestamp;
use muster_node::local::{CATALOG_MAINTENANCE, NODE_MAINTENANCE};
use muster_query::WholeNode;
use muster_state::checks::SERF_HEALTH;
use muster_state::nodes::fold;
use std::collections::{BTreeMap, BTreeSet};

impl Inquiry {
    /// `changed` has the time of each check's last status change, and `others` the names of all nodes.
    pub fn explain_node(
        &mut self,
        name: &str,
        rows: Option<&WholeNode>,
        changed: &BTreeMap<String, Timestamp>,
        agents: &[AgentEvidence],
        others: &[String],
    ) {
        let gossip = self.members.get(&fold(name)).map(|member| member.status);
        self.judge_agents(agents);
        self.judge_flapping_nodes();
        self.note_recent_start(agents);
        let Some(rows) = rows else {
            return self.explain_unlisted_node(name, gossip, others);
        };
        self.report_mismatches();
        self.note_external_node(&fold(name), rows.checks.iter());
        self.note_unrun_checks(rows.checks.iter());

        let failed = || {
            rows.checks
                .iter()
                .filter(|check| check.status().is_critical())
        };
        let (is_dead, hidden) = (
            failed().any(|check| check.id() == SERF_HEALTH),
            rows.checks
                .iter()
                .filter(|check| self.is_hidden_by(check))
                .map(|check| check.service_id())
                .collect::<BTreeSet<_>>(),
        );
        for check in rows
            .checks
            .iter()
            .filter(|check| !check.status().is_passing() && (!is_dead || check.id() == SERF_HEALTH))
        {
            let subject = if check.service_id().is_empty() {
                "Every instance"
            } else {
                check.service_id()
            };
            self.blame(check, subject, changed.get(check.id()).copied());
        }
        let state = match gossip {
            _ if is_dead => "is dead or unreachable",
            Some(MemberStatus::Failed) => {
                self.add(
                    Severity::Critical,
                    "node-dead",
                    format!(
                        "Gossip shows that {name} has failed, but no leader has recorded that. Either it has just failed, \
                         or its RPCs arrive while its gossip port or advertise_addr cannot be reached."
                    ),
                )
                .about(name, "")
                .advise(revive(name));
                "is dead or unreachable"
            }
            _ if failed()
                .any(|check| matches!(check.id(), NODE_MAINTENANCE | CATALOG_MAINTENANCE)) =>
            {
                "is in maintenance"
            }
            Some(MemberStatus::Leaving | MemberStatus::Left) => "is leaving",
            None if rows.checks.iter().all(|check| check.id() != SERF_HEALTH) => {
                "is an external node without an agent"
            }
            _ if self.is_stranded(rows) => {
                self.report_stranded(&[name.to_owned()]);
                "is in the catalog, but no member of the cluster"
            }
            Some(_) => "is alive",
            None => "was alive when the catalog last heard of it",
        };
        self.hint_at_hidden(
            Resource::Service,
            "instances of other services are not counted",
        );
        let served = rows
            .services
            .iter()
            .filter(|service| !hidden.contains("") && !hidden.contains(service.id()))
            .count();
        self.report_removals(|_, id| rows.services.iter().any(|service| service.id() == id));

        let has_asked_all = self.diagnosis.not_asked.is_empty() || gossip.is_none();
        let least = if has_asked_all {
            Severity::Ok
        } else {
            Severity::Unknown
        };
        self.conclude(
            self.worst().max(least),
            format!(
                "{name} {state}, with {served} of {} served.",
                counted(rows.services.len(), "instance")
            ),
        );
    }

    fn note_recent_start(&mut self, agents: &[AgentEvidence]) {
        for AgentEvidence { node, vitals, .. } in agents {
            if let Some(seconds) = vitals.uptime {
                let cause = if vitals.crashes.is_some() {
                    ", after a crash or a kill"
                } else {
                    ""
                };
                let summary = format!("The agent on {node} started {seconds} s ago{cause}.");
                self.add(Severity::Ok, "recent-start", summary)
                    .about(node, "")
                    .advise("If nobody has restarted it, read its log: it may be in a crash loop.");
            }
        }
    }

    fn explain_unlisted_node(
        &mut self,
        name: &str,
        gossip: Option<MemberStatus>,
        others: &[String],
    ) {
        let (code, verdict, next_step) = match gossip {
            Some(MemberStatus::Alive) => (
                "not-in-catalog",
                format!("{name} is alive, but not in the catalog."),
                "The leader adds it. Run 'muster explain leader', and look for a conflict of node IDs in the leader's log.".to_owned(),
            ),
            Some(MemberStatus::Failed) => ("node-dead", format!("{name} is dead or unreachable."), revive(name)),
            Some(MemberStatus::Leaving | MemberStatus::Left) => {
                ("node-left", format!("{name} has left the cluster."), "To bring it back, start its agent with retry_join.".to_owned())
            }
            Some(MemberStatus::None) | None if let Some(at) = self.last_node_removal() => (
                "node-left",
                format!("{name} left or was removed from the cluster {} ago.", span(self.now.since(at))),
                "To bring it back, start its agent with retry_join.".to_owned(),
            ),
            Some(MemberStatus::None) | None => (
                "not-registered",
                format!("No node is named {name}.{}", suggestion(name, others)),
                "Check the name, and the retry_join and log of its agent.".to_owned(),
            ),
        };
        self.add(Severity::Critical, code, verdict.clone())
            .advise(next_step);
        self.conclude(Severity::Critical, verdict);
    }
}
