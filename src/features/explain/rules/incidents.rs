//! The findings about integrity incidents.

use super::words::span;
use super::{AgentEvidence, Inquiry, ServerEvidence};
use muster_acl::Resource;
use muster_api::explain::Severity;
use muster_model::{IncidentKind, IncidentReport};
use std::collections::BTreeMap;
use std::time::Duration;

/// An incident that is over remains a warning for this long, and then a note.
const WARNS_FOR: Duration = Duration::from_hours(1);
const NOTED_FOR: Duration = Duration::from_hours(7 * 24);

impl Inquiry {
    pub(super) fn judge_incidents(&mut self, servers: &[ServerEvidence], agents: &[AgentEvidence]) {
        if !self.rights.allows(Resource::Operator.read(), "") {
            return;
        }

        let mut by_node = BTreeMap::new();
        for agent in agents {
            by_node.insert(&agent.node, &agent.vitals.incidents);
        }
        // A server's RPC has room for the details, which gossip has not.
        for server in servers {
            if let Some(vitals) = &server.vitals {
                by_node.insert(&server.name, &vitals.incidents);
            }
        }

        for (node, reports) in by_node {
            for report in reports {
                self.report_incident(node, report);
            }
        }
    }

    fn report_incident(&mut self, node: &str, report: &IncidentReport) {
        let age = Duration::from_secs(report.age);
        // These files threaten nothing, and an operator ends the incident by deleting them.
        let is_housekeeping = report.code == IncidentKind::DataReplaced.code();
        let severity = if is_housekeeping {
            if !report.is_open {
                return;
            }
            Severity::Warning
        } else if report.is_open {
            Severity::Critical
        } else if age < WARNS_FOR {
            Severity::Warning
        } else if age < NOTED_FOR {
            Severity::Ok
        } else {
            return;
        };

        let kind = IncidentKind::ALL
            .iter()
            .find(|kind| kind.code() == report.code);
        let what = kind.map_or("reported an incident", |kind| kind.summary());
        let advice = kind.map_or("Read its log.", |kind| kind.advice());
        let when = match (report.is_open, report.count) {
            (true, _) => format!("unresolved for {}", span(age)),
            (false, 1) => format!("{} ago", span(age)),
            (false, count) => format!("{count} times, last {} ago", span(age)),
        };

        // The details may name any node.
        let summary = if report.detail.is_empty() || !self.rights.reads_all(Resource::Node) {
            format!("The agent on {node} {what} ({when}).")
        } else {
            format!("The agent on {node} {what} ({when}): {}.", report.detail)
        };
        self.add_unlisted(severity, &report.code, summary)
            .about(node, "")
            .advise(advice);
    }
}
