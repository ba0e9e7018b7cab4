//! The gossip query for the vitals of agents. Client agents have no other port that an agent can ask.

use super::Explainer;
use super::self_test::SelfTestStep;
use crate::rules::{
    AgentEvidence, AgentVitals, FLAP_WINDOW, Inquiry, OwnInstances, UnsyncedRow, listed,
};
use muster_agent::gossip::{QueryReplies, QueryReply};
use muster_agent::node::events::VITALS_QUERY;
use muster_gossip::{MAX_SAID, MemberStatus, QuestionReply, QuestionSpec, Scope, time_to_ask};
use muster_model::NodeName;
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::nodes::fold;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Surveys at once on one agent. They share gossip's queue with user events, and any reader can start them.
pub(super) const MAX_SURVEYS: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// UDP may lose a response.
const ATTEMPTS: usize = 2;
/// An attempt lasts this many gossip intervals for each digit of the pool's size, and a round trip.
const TIMEOUT_INTERVALS: u32 = 6;
/// For TCP, TLS and the handshake.
const DIAL_ROUND_TRIPS: u32 = 3;
/// More never fit into a response.
const MAX_ROWS: usize = 24;
const MAX_INCIDENTS: usize = 3;
const RECENT_START: Duration = Duration::from_secs(60);

/// A self-test dials every server and queries the recursors, so only so many agents are asked for one at once.
pub(super) const MAX_SELF_TESTS: usize = 256;
/// The pause before the results are first collected. It doubles up to the maximum.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Longer than a self-test in which everything times out.
const SELF_TEST_TIMEOUT: Duration = Duration::from_secs(12);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct VitalsQuery {
    /// Only this agent answers.
    pub node: Option<String>,
    /// Asks only for the unsynced instances of this service.
    pub service: Option<String>,
    /// Asks for nothing, but tells the agent that the catalog has a request for maintenance.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub maintenance: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub self_test: Option<SelfTestStep>,
}

/// The responses to the rounds of one survey. An agent's newest one counts.
#[derive(Default)]
struct AgentResponses {
    agents: BTreeMap<String, AgentEvidence>,
    /// The agents of a release without this query.
    older: BTreeSet<String>,
}

impl AgentResponses {
    fn nodes_where(&self, holds: impl Fn(&AgentVitals) -> bool) -> BTreeSet<String> {
        let agents = self.agents.values().filter(|it| holds(&it.vitals));
        agents.map(|it| it.node.clone()).collect()
    }
}

impl<R: Runtime> Explainer<'_, R> {
    /// Asks the live agents that the token may read.
    pub(super) async fn survey_agents(
        &self,
        inquiry: &mut Inquiry,
        mut query: VitalsQuery,
    ) -> Vec<AgentEvidence> {
        let only = query.node.as_deref().map(fold);
        let asked = inquiry.members.iter().filter(|(name, one)| {
            one.status == MemberStatus::Alive && only.as_ref().is_none_or(|only| only == *name)
        });
        let asked = BTreeSet::from_iter(asked.map(|(_, member)| member.name().to_string()));

        // An explanation of a service is not about the health of all agents.
        let is_about_hosts = query.service.is_none();
        if is_about_hosts && asked.len() <= MAX_SELF_TESTS {
            query.self_test = Some(SelfTestStep::Start);
        } else if is_about_hosts {
            inquiry.note_skipped_self_tests(MAX_SELF_TESTS);
        }

        if serde_json::to_vec(&query).unwrap_or_default().len() > MAX_SAID - "Collect".len() {
            inquiry.could_not_ask(format!(
                "the agents: the name does not fit into a gossip query of {MAX_SAID} bytes"
            ));
            return Vec::new();
        }
        let Ok(_permit) = timeout::<R, _>(QUEUE_TIMEOUT, self.state.surveys.acquire()).await else {
            inquiry.could_not_ask(format!(
                "the agents: {MAX_SURVEYS} other requests are asking them, the limit; try again"
            ));
            return Vec::new();
        };

        let mut responses = AgentResponses::default();
        let silent = self.ask_agents(&query, asked, &mut responses).await;
        self.await_late_evidence(query, &mut responses).await;

        let agents = Vec::from_iter(responses.agents.into_values());
        if is_about_hosts {
            let own = self.config.node_name.as_str();
            let others = agents.iter().filter(|agent| agent.node != own).count();
            inquiry.hears_no_udp = others + responses.older.len() == 0 && silent.len() > 1;
            self.dial_members(inquiry, &silent, &agents).await;
        }

        for (nodes, why) in [
            (silent, "no response to a gossip query"),
            (responses.older, "that release does not report its state"),
        ] {
            if !nodes.is_empty() {
                inquiry.could_not_ask(format!("the agent on {}: {why}", listed(nodes)));
            }
        }
        agents
    }

    /// Asks again for the self-tests, and for the connections that the first query has made agents dial.
    async fn await_late_evidence(&self, mut query: VitalsQuery, responses: &mut AgentResponses) {
        query.self_test = query.self_test.map(|_| SelfTestStep::Collect);
        let began = R::now();
        let dial_time = self.config.raft.max_round_trip() * DIAL_ROUND_TRIPS;
        let mut is_dialling = true;
        let mut pause = INITIAL_BACKOFF;

        while R::now().since(began) < SELF_TEST_TIMEOUT {
            let pending = responses.nodes_where(|it| it.is_testing || it.lacks_rpc && is_dialling);
            if pending.is_empty() {
                return;
            }

            sleep::<R>(pause).await;
            pause = MAX_BACKOFF.min(pause * 2);
            is_dialling = R::now().since(began) < dial_time;
            self.ask_agents(&query, pending, responses).await;
        }
    }

    /// Asks `nodes`, and returns those that do not respond.
    async fn ask_agents(
        &self,
        query: &VitalsQuery,
        nodes: BTreeSet<String>,
        responses: &mut AgentResponses,
    ) -> BTreeSet<String> {
        let mut silent = nodes;

        for _ in 0..ATTEMPTS {
            if silent.is_empty() {
                break;
            }

            let sent = R::wall();
            let mut replies = self.send_vitals_query(query, &silent).await;
            while !silent.is_empty()
                && let Some(QueryReply::Word { by, word }) = replies.next().await
            {
                let vitals = match word {
                    QuestionReply::Heard => continue,
                    QuestionReply::Nothing => None,
                    QuestionReply::Answer(json) => {
                        serde_json::from_slice::<AgentVitals>(&json).ok()
                    }
                };
                let Some(node) = silent.take(by.as_str()) else {
                    continue;
                };
                let Some(mut vitals) = vitals else {
                    responses.older.insert(node);
                    continue;
                };

                for row in &mut vitals.unsynced {
                    row.node.clone_from(&node);
                }
                let between = [sent, R::wall()];
                responses.agents.insert(
                    node.clone(),
                    AgentEvidence {
                        node,
                        vitals,
                        between,
                    },
                );
            }
        }
        silent
    }

    async fn send_vitals_query(
        &self,
        query: &VitalsQuery,
        nodes: &BTreeSet<String>,
    ) -> QueryReplies {
        let digits = self.lan.member_list().count().max(1).ilog10() + 1;
        let limit = self.config.gossip_lan.gossip_interval * TIMEOUT_INTERVALS * digits
            + self.config.raft.max_round_trip()
            + time_to_ask(nodes.len());
        let spec = QuestionSpec {
            name: VITALS_QUERY.to_owned(),
            payload: serde_json::to_vec(query).unwrap_or_default().into(),
            scope: Scope::default(),
            patience: Some(limit),
            relays: 0,
            until: 100,
        };

        let nodes = nodes.iter().filter_map(|node| NodeName::parse(node).ok());
        self.lan.query_members(spec, Some(nodes.collect())).await
    }

    /// Tells the agent on `node` to read the catalog's requests for maintenance. The query grants nothing, so it needs
    /// no token. If it is lost, the agent finds them at its next full sync.
    pub async fn announce_maintenance_request(&self, node: &str) {
        let members = self.lan.members();
        let alive = members.iter().filter(|it| it.status == MemberStatus::Alive);
        let names = alive
            .map(|it| it.name().as_str())
            .filter(|it| it.eq_ignore_ascii_case(node));
        let nodes = BTreeSet::from_iter(names.map(str::to_owned));

        let query = VitalsQuery {
            node: Some(node.to_owned()),
            maintenance: true,
            ..VitalsQuery::default()
        };
        if nodes.is_empty() || serde_json::to_vec(&query).unwrap_or_default().len() > MAX_SAID {
            return;
        }

        if let Ok(_permit) = timeout::<R, _>(QUEUE_TIMEOUT, self.state.surveys.acquire()).await {
            self.ask_agents(&query, nodes, &mut AgentResponses::default())
                .await;
        }
    }

    /// Answers another agent's gossip query for this agent's vitals.
    pub fn answer_vitals_query(&self, payload: &[u8]) -> QuestionReply {
        let is_asked = |query: &VitalsQuery| {
            query
                .node
                .as_deref()
                .is_none_or(|node| fold(node) == fold(self.config.node_name.as_str()))
        };
        let Some(query) = serde_json::from_slice(payload).ok().filter(is_asked) else {
            return QuestionReply::Nothing;
        };
        if query.maintenance {
            self.local.check_maintenance_requests();
            return QuestionReply::Nothing;
        }
        let mut vitals = if query.service.is_some() {
            AgentVitals {
                faults: self.configuration_faults(),
                ..AgentVitals::default()
            }
        } else {
            self.host_vitals()
        };
        if let Some(step) = query.self_test {
            let result = self.state.self_tests.step(R::now(), step);
            vitals.is_testing = result.is_none();

            let result = result.unwrap_or_default();
            vitals.faults = result.faults;
            vitals.is_disk_hung = result.is_disk_hung;
            vitals.has_untested_token = result.has_untested_token;
        }

        vitals.instances = Some(self.own_instances(query.service.as_deref()));
        vitals.unsynced = self.unsynced_rows(query.service.as_deref());
        let registered =
            |rows: &[UnsyncedRow]| rows.iter().filter(|row| !row.service.is_empty()).count();
        let all = registered(&vitals.unsynced);
        vitals.unsynced.truncate(MAX_ROWS);
        loop {
            vitals.more_unsynced = all - registered(&vitals.unsynced);
            match serde_json::to_vec(&vitals) {
                Ok(json) if json.len() <= MAX_SAID => return QuestionReply::Answer(json.into()),
                _ if vitals
                    .instances
                    .as_mut()
                    .and_then(|it| it.each.take())
                    .is_some() => {}
                _ if vitals.unsynced.pop().is_some() => {}
                _ if vitals.incidents.pop().is_some() => {}
                _ if vitals.limits.pop().is_some() => {}
                _ if vitals.faults.pop().is_some() => {}
                _ => return QuestionReply::Nothing,
            }
        }
    }

    /// Those of `service`, or all.
    fn own_instances(&self, service: Option<&str>) -> OwnInstances {
        let view = self.local.view();
        let wanted = service.map(fold);

        let checks = view.checks.values();
        let critical = checks.filter(|it| it.status == muster_model::CheckStatus::Critical);
        let critical = critical
            .map(|it| it.definition.service_id.as_str())
            .collect();

        let specs = view.services.values().map(|it| &it.spec);
        OwnInstances::of(
            specs.filter(|spec| wanted.as_ref().is_none_or(|it| *it == fold(&spec.name))),
            &critical,
        )
    }

    /// Asks `nodes` once more, without a self-test. Those that do not respond are left out.
    pub(super) async fn ask_again(
        &self,
        query: &VitalsQuery,
        nodes: BTreeSet<String>,
    ) -> Vec<AgentEvidence> {
        let mut responses = AgentResponses::default();
        if let Ok(_permit) = timeout::<R, _>(QUEUE_TIMEOUT, self.state.surveys.acquire()).await {
            self.ask_agents(query, nodes, &mut responses).await;
        }
        responses.agents.into_values().collect()
    }

    /// This agent's unsynced rows that may belong to `service`. Those that the asker is sure to see come first, so that
    /// no hidden row displaces them.
    pub(super) fn unsynced_rows(&self, service: Option<&str>) -> Vec<UnsyncedRow> {
        let (view, node) = (self.local.view(), self.config.node_name.as_str());
        let rows = self
            .local
            .sync_obstacles()
            .into_iter()
            .map(|(id, obstacle)| {
                let service = view
                    .services
                    .get(&id)
                    .map(|service| service.spec.name.clone())
                    .unwrap_or_default();
                UnsyncedRow {
                    obstacle,
                    node: node.to_owned(),
                    id: id.to_string(),
                    service,
                }
            });
        let may_belong = |row: &UnsyncedRow, name| {
            !row.id.is_empty() && (row.service.is_empty() || fold(&row.service) == fold(name))
        };
        let mut rows: Vec<_> = rows
            .filter(|row| service.is_none_or(|name| may_belong(row, name)))
            .collect();
        rows.sort_by_cached_key(|row| {
            (
                !row.id.is_empty(),
                row.service.is_empty(),
                row.obstacle.clone(),
            )
        });
        rows
    }

    fn host_vitals(&self) -> AgentVitals {
        let (mut config, tls) = (self.config.clone(), self.tls);
        config.tls = self.reloaded.load().tls.clone();
        let encrypts_gossip =
            self.lan.encryption().keyring().is_some() && config.encryption.verify_incoming;
        let disk = config
            .data_dir
            .as_ref()
            .and_then(|_| (self.hooks.host)().disk);

        let mut incidents = self.incidents.reports();
        incidents.truncate(MAX_INCIDENTS);
        for incident in &mut incidents {
            incident.detail.clear();
        }

        let uptime = R::now().since(self.started);
        AgentVitals {
            incidents,
            uptime: (uptime < RECENT_START).then_some(uptime.as_secs()),
            crashes: Some(self.crashes.count_within(FLAP_WINDOW)).filter(|count| *count > 0),
            limits: self.backend.alarming_limits(),
            logged_problems: self.hooks.log.problems(R::wall()).len(),
            lacks_rpc: self.lacks_rpc(),
            has_undecrypted: self.lan.encryption().has_recent_unopened(),
            refutations: self.lan.stats().refutations,
            expiry: [tls.expires(), tls.ca_expires()],
            overdue: self.identity.and_then(|identity| identity.overdue_expiry()),
            disk: disk.map(|disk| (disk.free, disk.free + disk.used)),
            clock: R::wall(),
            ..AgentVitals::configured(&config, &self.router.access().settings(), encrypts_gossip)
        }
    }
}
