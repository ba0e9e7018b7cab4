//! Notes about what agents have logged lately.

use super::words::{argument, counted, listed, span};
use super::{AgentEvidence, Inquiry};
use muster_acl::Resource;
use muster_api::explain::Severity;

const MAX_SHOWN: usize = 5;

impl Inquiry {
    /// Gossip has no ACLs, so only a number travels in it. The text is known for the asked agent alone.
    pub(super) fn note_logged_problems(&mut self, agents: &[AgentEvidence]) {
        let mut others = Vec::new();
        for AgentEvidence { node, vitals, .. } in agents {
            if !self.rights.allows(Resource::Agent.read(), node) {
                continue;
            }
            if *node == self.own_node {
                self.quote_own_log();
            } else if vitals.logged_problems > 0 {
                others.push(node);
            }
        }

        let Some(first) = others.first() else { return };
        let summary = format!(
            "Errors or repeated warnings were logged in the last 2 min on {}.",
            listed(&others)
        );
        self.add(Severity::Ok, "log-warnings", summary)
            .advise(format!(
                "To see them, run 'muster explain node {}' on that node.",
                argument(first)
            ));
    }

    pub(super) fn quote_own_log(&mut self) {
        let node = self.own_node.clone();

        for problem in std::mem::take(&mut self.own_log).iter().take(MAX_SHOWN) {
            let summary = format!(
                "The agent on {node} has logged this {}, last {} ago: {}",
                counted(problem.count as usize, "time"),
                span(self.now.since(problem.last)),
                Vec::from_iter(problem.text.split_whitespace()).join(" ")
            );
            self.add(Severity::Ok, "log-warnings", summary)
                .about(&node, "");
        }
    }
}
