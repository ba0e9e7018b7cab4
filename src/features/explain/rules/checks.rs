//! What a check that does not pass means, and what to do about it.

use super::Inquiry;
use super::words::{argument, excerpt, since};
use muster_api::explain::{Finding, Severity};
use muster_model::Timestamp;
use muster_node::local::{CATALOG_MAINTENANCE, NODE_MAINTENANCE, is_maintenance};
use muster_query::browse::HealthGrade;
use muster_state::checks::{Check, SERF_HEALTH};
use muster_state::nodes::fold;
use std::sync::Arc;

const EXTERNAL_CHECK: &str = "external-check";
/// The type of a check that mirrors a pod's readiness. The kubelet runs it.
const POD_READINESS: &str = "kubernetes-readiness";
const RUN_EXTERNAL: &str = "An external node has no agent to run its checks. Register the service with an agent, or have a monitor \
    such as consul-esm update the check through /v1/catalog/register.";

impl Inquiry {
    pub(super) fn is_hidden_by(&self, check: &Check) -> bool {
        check.status().is_critical() || self.only_passing && !check.status().is_passing()
    }

    /// Remembers a node as external if `checks`, which include the node's own, have none of an agent.
    pub(super) fn note_external_node<'a>(
        &mut self,
        folded: &str,
        mut checks: impl Iterator<Item = &'a Arc<Check>>,
    ) {
        if !self.members.contains_key(folded) && checks.all(|check| check.id() != SERF_HEALTH) {
            self.external_nodes.insert(folded.to_owned());
        }
    }

    fn is_external(&self, check: &Check) -> bool {
        check.kind() != POD_READINESS && self.external_nodes.contains(&*fold(check.node().as_str()))
    }

    /// Notes the passing checks of an external node that look as if an agent ran them.
    pub(super) fn note_unrun_checks<'a>(&mut self, checks: impl Iterator<Item = &'a Arc<Check>>) {
        for check in checks {
            let is_untouched = check.create_index() == check.modify_index();
            if self.is_external(check)
                && !check.kind().is_empty()
                && check.status().is_passing()
                && is_untouched
            {
                let (id, node) = (check.id(), check.node().as_str());
                let summary =
                    format!("The check {id} on {node} has the status that it was registered with.");
                self.add(Severity::Ok, EXTERNAL_CHECK, summary)
                    .about(node, check.service_id())
                    .advise(RUN_EXTERNAL);
            }
        }
    }

    /// Adds the finding "`subject` is hidden: cause" for a check that has not passed since `began`.
    pub(super) fn blame(
        &mut self,
        check: &Check,
        subject: &str,
        began: Option<Timestamp>,
    ) -> &mut Finding {
        let (node, when) = (check.node().as_str(), since(began, self.now));
        let (code, cause, next_step) = match check.id() {
            SERF_HEALTH => (
                "node-dead",
                format!("node {node} is dead or unreachable{when}"),
                revive(node),
            ),
            NODE_MAINTENANCE => (
                "node-maintenance",
                format!(
                    "node {node} is in maintenance{}{when}",
                    excerpt(check.notes())
                ),
                format!("When the work is done, run 'muster maint -disable' on {node}."),
            ),
            id if id.starts_with(CATALOG_MAINTENANCE) => {
                let (code, what) = if id == CATALOG_MAINTENANCE {
                    ("node-maintenance", node)
                } else {
                    ("service-maintenance", "it")
                };
                let next_step = format!(
                    "When the work is done, end it in the web UI, or deregister the check {id} from the catalog."
                );
                (
                    code,
                    format!("{what} is in maintenance{}{when}", excerpt(check.notes())),
                    next_step,
                )
            }
            id if is_maintenance(id) => (
                "service-maintenance",
                format!("it is in maintenance{}{when}", excerpt(check.notes())),
                format!(
                    "When the work is done, run 'muster maint -disable -service={}' on {node}.",
                    argument(check.service_id())
                ),
            ),
            id => {
                let owner = if check.service_id().is_empty() {
                    "the node's"
                } else {
                    "its"
                };
                let is_untouched = check.create_index() == check.modify_index();
                let (code, state, next_step) =
                    if self.is_external(check) && !check.kind().is_empty() && is_untouched {
                        (
                            EXTERNAL_CHECK,
                            "is run by no agent, and has not passed",
                            RUN_EXTERNAL.to_owned(),
                        )
                    } else {
                        failure(check)
                    };
                (
                    code,
                    format!(
                        "{owner} {}check {id} {state}{when}{}",
                        kind(check),
                        excerpt(check.output())
                    ),
                    next_step,
                )
            }
        };
        let effect = match (check.status().is_critical(), self.only_passing) {
            (true, _) => "is hidden",
            (false, true) => "is hidden by dns_config.only_passing",
            (false, false) => "is in DNS, but not in ?passing queries",
        };
        let severity = if HealthGrade::of(check) == HealthGrade::Critical {
            Severity::Critical
        } else {
            Severity::Warning
        };
        self.add(severity, code, format!("{subject} {effect}: {cause}."))
            .about(node, check.service_id())
            .began(began)
            .advise(next_step)
    }
}

/// How the output of a TTL check begins when its heartbeat is late.
pub(super) const TTL_EXPIRED: &str = "TTL expired";

pub(super) fn revive(node: &str) -> String {
    format!(
        "Start the agent on {node}, or check its gossip port. If it is gone for good, run 'muster force-leave {}'.",
        argument(node)
    )
}

fn failure(check: &Check) -> (&'static str, &'static str, String) {
    let heartbeat = || {
        format!(
            "Check that the program on {} runs, and calls /v1/agent/check/pass/ within the TTL, at the agent there.",
            check.node()
        )
    };
    let repair = || {
        format!(
            "Fix what the check reports on {}, or correct its definition.",
            check.node()
        )
    };
    let is_untouched = check.output().is_empty() && check.create_index() == check.modify_index();
    match check.kind() {
        _ if !check.status().is_critical() => ("check-warning", "has warned", repair()),
        "ttl" if check.output().starts_with(TTL_EXPIRED) => {
            ("ttl-expired", "has been expired", heartbeat())
        }
        "ttl" if is_untouched => (
            "check-pending",
            "has waited for its first heartbeat",
            heartbeat(),
        ),
        POD_READINESS => (
            "check-failing",
            "has failed",
            "Its pod is not ready. Run 'kubectl describe pod' on the one in the instance's external-k8s-ref-name.".to_owned(),
        ),
        "" => (
            "check-failing",
            "has failed",
            "No agent runs this check. Update it through /v1/catalog/register.".to_owned(),
        ),
        _ if is_untouched => (
            "check-pending",
            "has waited for its first run",
            format!("Its first result is due within one interval. If that has passed, read the log of {}.", check.node()),
        ),
        "alias" => (
            "check-failing",
            "has failed",
            "It follows the instance whose ID is in AliasService, on the node in AliasNode. A service's name does not \
             match there. If the ID is right, repair that instance.".to_owned(),
        ),
        _ => ("check-failing", "has failed", repair()),
    }
}

fn kind(check: &Check) -> String {
    match check.kind() {
        "" => String::new(),
        "grpc" => "gRPC ".to_owned(),
        kind @ ("http" | "tcp" | "udp" | "ttl" | "dns" | "smtp") => kind.to_uppercase() + " ",
        kind => format!("{kind} "),
    }
}
