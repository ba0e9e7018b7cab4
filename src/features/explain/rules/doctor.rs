//! What endangers a datacenter: `muster doctor`.

use super::checks::revive;
use super::service::weakness;
use super::words::{argument, counted, excerpt, listed, span};
use super::{
    AgentEvidence, Exposure, Inquiry, OUTAGES, ServerEvidence, UnsyncedRow, impact_rank,
    release_of, sync_lock_of,
};
use muster_acl::Resource;
use muster_api::explain::{Finding, Severity};
use muster_gossip::MemberStatus;
use muster_model::IncidentKind;
use muster_model::PREVIOUS_RELEASE;
use muster_model::Timestamp;
use muster_node::antientropy::SyncObstacle;
use muster_query::WholeNode;
use muster_route::budget::BudgetStatus;
use muster_state::checks::SERF_HEALTH;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const EXPIRY_WARNING: Duration = Duration::from_hours(28 * 24);
const EXPIRY_CRITICAL: Duration = Duration::from_hours(7 * 24);
const MAX_SKEW: Duration = Duration::from_secs(1);
/// The least that a server needs for its log and two snapshots.
const MIN_FREE_BYTES: u64 = 100 << 20;
/// Large writes are refused before the state has used all of its budget.
const FULL_PERCENT: u64 = 95;

/// Each exposure with its code, its meaning and its remedy.
const EXPOSURES: [(Exposure, &str, &str, &str); 5] = [
    (
        Exposure::Scripts,
        "open-scripts",
        "Anyone who reaches the HTTP port can run programs",
        "Enable ACLs, or use enable_local_script_checks and disable_remote_exec.",
    ),
    (
        Exposure::Api,
        "open-api",
        "The HTTP API is open to the network, without ACLs that deny by default",
        "Enable ACLs with default_policy = \"deny\", or set client_addr = \"127.0.0.1\".",
    ),
    (
        Exposure::Http,
        "plaintext-http",
        "The HTTP port is open to the network without TLS",
        "Serve HTTPS, and keep addresses.http on loopback.",
    ),
    (
        Exposure::Rpc,
        "open-rpc",
        "The RPC port accepts any peer, without mTLS",
        "Set verify_incoming, as docs/secure/encryption.md describes.",
    ),
    (
        Exposure::Gossip,
        "open-gossip",
        "Gossip is not encrypted, so anyone can join",
        "Set encrypt, as docs/secure/encryption.md describes.",
    ),
];

impl Inquiry {
    /// Judges the whole datacenter by its servers, its agents and its catalog.
    pub fn explain_cluster(
        &mut self,
        servers: &[ServerEvidence],
        agents: &[AgentEvidence],
        catalog: &[WholeNode],
    ) {
        if self.explain_leader(servers, true) == Some(0) {
            let voters = self
                .diagnosis
                .servers
                .iter()
                .filter(|server| server.voter)
                .count();
            let summary = format!(
                "There is no failure tolerance with {}: the next server failure stops all writes.",
                counted(voters, "voter")
            );
            match voters < 3 {
                true => self
                    .add(Severity::Warning, "no-tolerance", summary)
                    .advise("Run 3 or 5 servers."),
                false => self
                    .add(Severity::Critical, "no-tolerance", summary)
                    .advise(
                        "Repair the servers that are down or lag before you restart any other.",
                    ),
            };
        }
        self.judge_incidents(servers, agents);
        self.judge_datacenters(servers);
        self.judge_releases(servers);
        self.judge_budget(servers);
        self.judge_identities(servers);
        self.judge_backups(servers);
        self.judge_agents(agents);
        self.judge_flapping_nodes();
        self.note_restores();
        self.report_mismatches();
        self.report_undecrypted_gossip(agents);
        self.judge_clocks(agents);
        self.judge_members(servers, catalog);
        self.note_upgrade(servers);
        self.judge_settings(agents);
        let services = self.judge_catalog(catalog);
        for resource in [Resource::Node, Resource::Service] {
            if !self.rights.reads_all(resource) {
                self.could_not_ask(format!(
                    "any {} on which the token lacks {}",
                    resource.as_str(),
                    resource.read()
                ));
            }
        }
        let status = self.worst().max(if self.diagnosis.not_asked.is_empty() {
            Severity::Ok
        } else {
            Severity::Unknown
        });
        let problems = self
            .diagnosis
            .findings
            .iter()
            .filter(|finding| finding.severity >= Severity::Warning);
        let down = problems
            .clone()
            .filter(|it| it.code == "service-down")
            .count();

        // What users feel comes before a risk, however severe. A dead node is felt least.
        let order = |finding: &&Finding| {
            let is_felt = impact_rank(finding) < OUTAGES.len() - 1;
            (!is_felt, Reverse(finding.severity), impact_rank(finding))
        };
        let verdict = match problems.clone().min_by_key(order) {
            Some(worst) if worst.code == "service-down" && down > 1 => format!(
                "{}. {down} services have no instance served. {}",
                counted(problems.count(), "problem"),
                worst.summary
            ),
            Some(worst) => format!(
                "{}. {}",
                counted(problems.count(), "problem"),
                worst.summary
            ),
            None if status == Severity::Unknown => {
                "No problem found, but not everything could be asked.".to_owned()
            }
            None => format!(
                "No problem found in {} and {}.",
                counted(agents.len(), "agent"),
                counted(services, "service")
            ),
        };
        self.conclude(status, verdict);
    }

    /// Notes an upgrade that is not finalized, and what it waits for.
    fn note_upgrade(&mut self, servers: &[ServerEvidence]) {
        // The leader's count of the delay applies. A server of an older release reports nothing, or its own
        // upgrade.
        let reports = servers
            .iter()
            .filter_map(|server| Some((server, server.vitals.as_ref()?.upgrade.as_ref()?)));
        let best = reports.max_by_key(|(server, status)| {
            let is_leader = server.leader() == Some(server.id);
            (status.newest_level, status.active_level, is_leader)
        });
        let Some((_, status)) = best else { return };
        // Servers that have never formed a cluster have no format level yet.
        let has_formed = |server: &ServerEvidence| {
            server
                .opinion
                .as_ref()
                .is_ok_and(|it| !it.voters.is_empty())
        };
        if status.finalized || !servers.iter().any(has_formed) {
            return;
        }

        let waits_for = if !status.outdated_servers.is_empty() {
            format!("the upgrade of {}", listed(status.outdated_servers.iter()))
        } else if !status.failed_servers.is_empty() {
            format!(
                "an operator, or for the return of {}",
                listed(status.failed_servers.iter())
            )
        } else {
            let left = Duration::from_secs(status.finalizes_in_seconds.unwrap_or_default());
            format!("an operator, or for another {}", span(left))
        };

        let summary = format!(
            "The upgrade is not finalized: format level {} waits for {waits_for}. Until then, servers can go back to {}.",
            status.newest_level, status.oldest_release
        );
        self.add(Severity::Ok, "upgrade-pending", summary)
.advise("When all servers are upgraded and you need no rollback, run 'muster operator upgrade finalize'.");
    }

    /// What is wrong with each agent by itself.
    pub(super) fn judge_agents(&mut self, agents: &[AgentEvidence]) {
        self.judge_reach(agents);
        self.judge_own_faults(agents);
        self.judge_timeouts(agents);
        self.judge_crashes(agents);
        self.note_logged_problems(agents);

        let is_operator = self.rights.allows(Resource::Operator.read(), "");
        if is_operator {
            self.judge_limits(agents);
        }
        for agent in agents {
            for row in agent
                .vitals
                .unsynced
                .iter()
                .filter(|row| row.obstacle != SyncObstacle::Pending)
            {
                // Which instances fit into the response depends on those of all services.
                if row.id.is_empty() || self.rights.reads_all(Resource::Service) {
                    self.report_unsynced(row);
                }
            }
            if self.rights.reads_all(Resource::Service) {
                self.note_truncation(agent);
            }
            if is_operator {
                self.judge_host(agent);
            }
        }
        if !agents.is_empty() && !self.rights.reads_all(Resource::Service) {
            self.could_not_ask("unsynced instances: without service:read on all, only 'muster explain service' shows them".to_owned());
        }
        for (kind, code, text, next_step) in EXPOSURES.into_iter().filter(|_| is_operator) {
            let nodes = listed(
                agents
                    .iter()
                    .filter(|agent| agent.vitals.exposures.contains(&kind))
                    .map(|agent| &agent.node),
            );
            if !nodes.is_empty() {
                let severity = if kind == Exposure::Scripts {
                    Severity::Critical
                } else {
                    Severity::Warning
                };
                self.add(severity, code, format!("{text}: {nodes}."))
                    .advise(next_step);
            }
        }
    }

    /// Notes the unsynced instances that did not fit into an agent's response.
    pub fn note_truncation(&mut self, AgentEvidence { node, vitals, .. }: &AgentEvidence) {
        if vitals.more_unsynced > 0 {
            let rest = counted(vitals.more_unsynced, "more unsynced instance");
            self.could_not_ask(format!(
                "{rest} on {node}: they do not fit into its response, and are not counted"
            ));
        }
    }

    pub(super) fn report_unsynced(&mut self, row: &UnsyncedRow) {
        let UnsyncedRow {
            node, id, service, ..
        } = row;
        let (subject, permission, remedy) = match (id.is_empty(), service.is_empty()) {
            (true, _) => (
                "the node or its checks".to_owned(),
                format!("node:write on {node}"),
                "Run 'muster acl set-agent-token agent TOKEN' there",
            ),
            (false, true) => (
                format!("the removal of {id}"),
                format!("node:write on {node}"),
                "Run 'muster acl set-agent-token agent TOKEN' there",
            ),
            (false, false) => (
                id.clone(),
                format!("service:write on {service}"),
                "Register it again",
            ),
        };
        let (code, state, next_step) = match &row.obstacle {
            SyncObstacle::Denied => (
                "sync-denied",
                format!(
                    "may not write {subject} to the catalog: its ACL token is invalid or lacks the permission {permission}"
                ),
                format!("{remedy}, with a token that has this permission."),
            ),
            SyncObstacle::Rejected(reason) => {
                // The reason is in that agent's log, and may name other nodes.
                let reason = if self.rights.allows(Resource::Agent.read(), node) {
                    excerpt(reason)
                } else {
                    String::new()
                };
                (
                    "sync-rejected",
                    format!("cannot write {subject} to the catalog: the servers reject it{reason}"),
                    format!("Read the log of {node}."),
                )
            }
            SyncObstacle::Unanswered => (
                "sync-failing",
                format!("cannot write {subject} to the catalog: no leader answers it"),
                format!("Run 'muster explain leader' on {node}."),
            ),
            SyncObstacle::Pending => (
                "sync-pending",
                format!("has not yet written {subject} to the catalog"),
                format!("If this lasts, run 'muster explain leader' on {node}."),
            ),
        };
        self.add(
            Severity::Warning,
            code,
            format!("The agent on {node} {state}."),
        )
        .about(node, id)
        .advise(next_step);
    }

    fn judge_host(&mut self, AgentEvidence { node, vitals, .. }: &AgentEvidence) {
        const REPLACE: &str = "Replace the file, and run 'muster reload'.";
        const RENEW: &str =
            "Its renewal is overdue. Check that the agent reaches a leader, and read its log.";
        let [own, ca] = vitals.expiry;
        for (end, what, next_step) in [
            (own, "certificate", REPLACE),
            (ca, "CA certificate", REPLACE),
            (vitals.overdue, "certificate", RENEW),
        ] {
            let Some(end) = end.filter(|end| end.since(self.now) < EXPIRY_WARNING) else {
                continue;
            };
            let severity = if end.since(self.now) < EXPIRY_CRITICAL {
                Severity::Critical
            } else {
                Severity::Warning
            };
            let when = if end > self.now {
                format!("expires in {}", span(end.since(self.now)))
            } else {
                format!("expired {} ago", span(self.now.since(end)))
            };
            self.add(
                severity,
                "certificate-expiry",
                format!("The {what} of {node} {when}."),
            )
            .about(node, "")
            .advise(next_step);
        }
        let is_low = |(free, total): &(u64, u64)| {
            *free < total / 10 || *free < MIN_FREE_BYTES.min(total / 4)
        };
        if let Some((free, total)) = vitals.disk.filter(is_low) {
            let severity = if free < total / 50 || free < MIN_FREE_BYTES {
                Severity::Critical
            } else {
                Severity::Warning
            };
            self.add(
                severity,
                "disk-full",
                format!(
                    "The disk with data_dir on {node} is nearly full: {} of {} MiB are free.",
                    free >> 20,
                    total >> 20
                ),
            )
            .about(node, "")
            .advise("Free space or grow the disk. A full disk rejects writes.");
        }
    }

    fn judge_identities(&mut self, servers: &[ServerEvidence]) {
        let identity = servers
            .iter()
            .find_map(|server| server.vitals.as_ref()?.identity.as_ref());
        let Some(identity) = identity.filter(|_| self.rights.reads_all(Resource::Node)) else {
            return;
        };

        if !identity.root_holders.is_empty() {
            let names = listed(&identity.root_holders);
            let summary = format!("The CA's key is on the disk of a revoked server: {names}.");
            self.add(Severity::Warning, "root-exposed", summary).advise(
                "Run 'muster tls rotate-ca'. If that disk may be in other hands, run 'muster node revoke -compromised NAME'.",
            );
        }
        for name in &identity.absent_servers {
            let summary = format!(
                "The server {name} is gone but not revoked, so it gets the CA's key if it returns."
            );
            let advice = format!(
                "Start it, or run 'muster force-leave -prune {}'.",
                argument(name)
            );
            self.add(Severity::Warning, "absent-server", summary)
                .about(name, "")
                .advise(advice);
        }
        if !identity.pending.is_empty() {
            let names = listed(&identity.pending);
            let summary = format!(
                "A CA rotation waits for {names}. Until it ends, the previous root is trusted too."
            );
            self.add(Severity::Warning, "rotation-pending", summary)
                .advise("Start those agents, or remove them with 'muster force-leave'.");
        }
    }

    fn judge_datacenters(&mut self, servers: &[ServerEvidence]) {
        let mut lost: BTreeMap<&str, (Vec<&str>, &str)> = BTreeMap::new();
        for server in servers {
            for (datacenter, why) in server.vitals.iter().flat_map(|it| &it.lost_datacenters) {
                let (names, _) = lost.entry(datacenter).or_insert((Vec::new(), why));
                names.push(&server.name);
            }
        }

        for (datacenter, (names, why)) in lost {
            let summary = format!(
                "Requests from {} to datacenter {datacenter} fail{}.",
                listed(names),
                excerpt(why)
            );
            self.add(Severity::Warning, "datacenter-unreachable", summary).advise(
                "Check that its servers run, their RPC port (8300 by default) and the TLS settings. If it is gone for good, remove them with 'muster force-leave -wan -prune'.",
            );
        }
    }

    fn judge_releases(&mut self, servers: &[ServerEvidence]) {
        let advice = format!(
            "Upgrade it to {PREVIOUS_RELEASE} or later, as docs/operate/upgrading.md describes."
        );

        let vitals = servers.iter().flat_map(|server| &server.vitals);
        for (datacenter, release) in
            BTreeMap::from_iter(vitals.flat_map(|it| &it.older_datacenters))
        {
            let summary = format!(
                "Datacenter {datacenter} runs release {release}, so requests to it and from it may fail."
            );
            self.add(Severity::Warning, "unsupported-release", summary)
                .advise(&advice);
        }

        let alive = self
            .members
            .values()
            .filter(|member| member.status == MemberStatus::Alive);
        let older = alive.filter(|member| member.profile.unsupported().is_some());
        let older = Vec::from_iter(older.map(|member| member.name().to_string()));
        if !older.is_empty() {
            let summary = format!(
                "The agent on {} is too old for this cluster, so its requests may fail.",
                listed(older)
            );
            self.add(Severity::Warning, "unsupported-release", summary)
                .advise(&advice);
        }
    }

    fn judge_budget(&mut self, servers: &[ServerEvidence]) {
        let budget = servers
            .iter()
            .find_map(|server| server.vitals.as_ref()?.budget);
        let Some(budget) = budget.filter(BudgetStatus::is_tight) else {
            return;
        };

        let percent = budget.percent().unwrap_or_default();
        let severity = if percent >= FULL_PERCENT && budget.is_enforced {
            Severity::Critical
        } else {
            Severity::Warning
        };
        let consequence = if budget.is_enforced {
            "At the limit, writes that grow it are refused."
        } else {
            "It is not enforced, so the servers may run out of memory."
        };

        let source = servers
            .iter()
            .find_map(|server| server.vitals.as_ref()?.budget_source.as_ref());
        let source = source.map_or_else(String::new, |it| format!(", which is {it}"));

        let summary = format!(
            "The state takes {:.1} MiB, {percent} % of its memory budget{source}. {consequence}",
            budget.used_bytes as f64 / f64::from(1 << 20)
        );
        self.add(severity, "state-budget", summary).advise(
            "Delete what 'muster operator usage state' shows, or give the servers more memory and set limits.state_max_bytes.",
        );
    }

    /// An agent read its clock at some time during the query, so its offset is known only as an interval. Each is
    /// compared with the median one, because the clock of the agent that asks may be the wrong one.
    fn judge_clocks(&mut self, agents: &[AgentEvidence]) {
        let nanos = |at: Timestamp| i128::from(at.as_unix_nanos());
        let offset = |agent: &AgentEvidence| {
            [1, 0].map(|end| nanos(agent.vitals.clock) - nanos(agent.between[end]))
        };
        let mut offsets: Vec<_> = agents
            .iter()
            .map(|agent| (offset(agent), &agent.node))
            .collect();
        offsets.sort();
        let Some(&([low, high], reference)) = offsets.get(offsets.len().saturating_sub(1) / 2)
        else {
            return;
        };
        for ([least, most], node) in offsets {
            if (least - high).max(low - most) > MAX_SKEW.as_nanos() as i128 {
                let skew = span(Duration::from_secs_f64(
                    ((least - low).abs() as f64 / 1e9).round(),
                ));
                let direction = if least > high { "ahead of" } else { "behind" };
                self.add(
                    Severity::Warning,
                    "clock-skew",
                    format!("Clock skew: {node} is {skew} {direction} {reference}, which has the median clock."),
                )
                .about(node, "")
                .advise("Run NTP on every host. Certificates and ACL tokens expire by these clocks.");
            }
        }
    }

    /// The nodes that only gossip has lost. The finding about the blocked port covers them.
    fn kept_nodes<'a>(&self, catalog: &'a [WholeNode]) -> BTreeSet<&'a str> {
        let code = IncidentKind::GossipBlocked.code();
        if self.diagnosis.findings.iter().all(|it| it.code != code) {
            return BTreeSet::new();
        }

        let checks = catalog.iter().flat_map(|rows| rows.checks.iter());
        checks
            .filter(|check| check.id() == SERF_HEALTH && check.status().is_passing())
            .map(|check| check.node().as_str())
            .collect()
    }

    fn judge_members(&mut self, servers: &[ServerEvidence], catalog: &[WholeNode]) {
        let mut stranded = BTreeSet::from_iter(self.lost_since_restore());
        let unknown = catalog.iter().filter(|rows| self.is_stranded(rows));
        stranded.extend(unknown.filter_map(|rows| Some(rows.checks.first()?.node().to_string())));
        self.report_stranded(&Vec::from_iter(stranded));

        let kept = self.kept_nodes(catalog);
        let members = self.members.clone();
        let with = |status| {
            members
                .values()
                .filter(move |member| member.status == status)
        };
        for node in with(MemberStatus::Failed)
            .map(|member| member.name().as_str())
            .filter(|node| !kept.contains(node) && servers.iter().all(|one| one.name != *node))
        {
            self.add(
                Severity::Warning,
                "node-dead",
                format!("Node {node} is dead or unreachable."),
            )
            .about(node, "")
            .advise(revive(node));
        }
        if let Some(releases) = differences(
            with(MemberStatus::Alive).map(|member| (release_of(member), member.name().as_str())),
        ) {
            self.add(
                Severity::Warning,
                "mixed-releases",
                format!("The agents run mixed releases: {releases}."),
            )
            .advise("Finish the upgrade, as docs/operate/upgrading.md describes.");
        }
    }

    fn judge_settings(&mut self, agents: &[AgentEvidence]) {
        let mut by_key: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
        for agent in agents {
            agent
                .vitals
                .settings
                .iter()
                .for_each(|(key, value)| by_key.entry(key).or_default().push((value, &agent.node)));
        }
        for (key, values) in by_key
            .into_iter()
            .filter_map(|(key, values)| Some((key, differences(values.into_iter())?)))
        {
            let (code, kind) = if key.starts_with("acl.") {
                ("mixed-acls", "ACL")
            } else {
                ("mixed-timers", "timer")
            };
            self.add(
                Severity::Warning,
                code,
                format!("The agents have mixed {kind} settings: {key} is {values}."),
            )
            .advise("Use one value everywhere.");
        }
    }

    /// Returns the number of services.
    fn judge_catalog(&mut self, catalog: &[WholeNode]) -> usize {
        let (mut services, mut weak) = (BTreeMap::<&str, (usize, usize)>::new(), Vec::new());
        for node in catalog {
            let mut checks: BTreeMap<&str, Vec<_>> = BTreeMap::new();
            node.checks
                .iter()
                .for_each(|check| checks.entry(check.service_id()).or_default().push(check));
            let of = |id: &str| checks.get(id).into_iter().flatten().copied();
            for service in &node.services {
                let (hidden, all) = services.entry(service.folded_name()).or_default();
                *hidden += usize::from(
                    of("")
                        .chain(of(service.id()))
                        .any(|check| self.is_hidden_by(check)),
                );
                *all += 1;

                // Nobody can add a check to a synced instance.
                if sync_lock_of(&node.node).is_none() {
                    let lint = weakness(service.name(), of(service.id()));
                    weak.extend(lint.map(|lint| (lint, &**service.name())));
                }
            }
        }
        self.report_weak_checks(weak.into_iter(), Severity::Warning);
        for (name, (hidden, all)) in services.iter().filter(|(name, (hidden, _))| {
            *hidden > 0 && **name != muster_leader::reconcile::SERVERS
        }) {
            // Single instances come and go with every deployment.
            let (severity, code) = if hidden == all {
                (Severity::Warning, "service-down")
            } else {
                (Severity::Ok, "service-degraded")
            };
            self.add(
                severity,
                code,
                format!(
                    "Service {name} has {} of {} served.",
                    all - hidden,
                    counted(*all, "instance")
                ),
            )
            .of_service(name)
            .advise(format!("Run 'muster explain service {}'.", argument(name)));
        }
        services.len()
    }
}

/// `1 on a, b; 2 on c`, if the nodes have different values.
fn differences<'a>(values: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    values.for_each(|(value, node)| nodes.entry(value).or_default().push(node));
    (nodes.len() > 1).then(|| {
        nodes
            .iter()
            .map(|(value, nodes)| format!("{value} on {}", listed(nodes)))
            .collect::<Vec<_>>()
            .join("; ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::AgentVitals;
    use muster_acl::Rights;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_unix_nanos(seconds * 1_000_000_000)
    }

    /// The nodes that are blamed, for a query at second 100 and each agent's clock and time of arrival.
    fn skewed(replies: &[(u64, u64)]) -> Vec<String> {
        let agents = replies
            .iter()
            .enumerate()
            .map(|(node, (clock, arrival))| AgentEvidence {
                node: format!("n{node}"),
                vitals: AgentVitals {
                    clock: at(*clock),
                    ..AgentVitals::default()
                },
                between: [at(100), at(*arrival)],
            });
        let mut inquiry = Inquiry::new(at(100), Rights::UNRESTRICTED, &[]);
        inquiry.judge_clocks(&agents.collect::<Vec<_>>());
        inquiry
            .finish()
            .findings
            .into_iter()
            .filter_map(|finding| finding.node)
            .collect()
    }

    #[test]
    fn skew_is_blamed_on_the_minority_and_never_follows_from_a_slow_reply() {
        assert_eq!(skewed(&[(100, 100), (100, 100), (103, 100)]), ["n2"]);
        assert_eq!(skewed(&[(100, 100), (40, 100), (40, 100)]), ["n0"]);
        assert!(skewed(&[(100, 100), (100, 105), (105, 105)]).is_empty());
    }

    #[test]
    fn disks_and_certificates_are_judged_at_their_thresholds() {
        let judged = |free: u64, days: u64| {
            let vitals = AgentVitals {
                disk: Some((free << 30, 100 << 30)),
                expiry: [None, Some(at(days * 86_400))],
                ..AgentVitals::default()
            };
            let mut inquiry = Inquiry::new(at(0), Rights::UNRESTRICTED, &[]);
            inquiry.judge_host(&AgentEvidence {
                vitals,
                ..AgentEvidence::default()
            });
            inquiry.worst()
        };
        let expected = [
            Severity::Ok,
            Severity::Warning,
            Severity::Warning,
            Severity::Critical,
        ];
        assert_eq!([10, 9, 2, 1].map(|free| judged(free, 99)), expected);
        assert_eq!([28, 27, 7, 6].map(|days| judged(99, days)), expected);
    }
}
