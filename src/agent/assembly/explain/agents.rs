//! The gossip query for the vitals of agents. Client agents have no other port that an agent can ask.

use crate::agent::assembly::handle::Agent;
use crate::agent::gossip::QueryReply;
use crate::agent::node::events::VITALS_QUERY;
use crate::gossip::{MAX_SAID, MemberStatus, QuestionReply, QuestionSpec, Scope};
use crate::logic::explain::{AgentEvidence, AgentVitals, Inquiry, UnsyncedRow, listed};
use crate::runtime::{Runtime, sleep, timeout};
use crate::state::nodes::fold;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Surveys at once on one agent. They share gossip's queue with user events, and any reader can start them.
pub(in crate::agent::assembly) const MAX_SURVEYS: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Gossip may miss a member, and UDP may lose its response.
const ATTEMPTS: usize = 2;
/// An attempt lasts this many gossip intervals for each digit of the pool's size, and a round trip.
const TIMEOUT_INTERVALS: u32 = 6;
/// For TCP, TLS and the handshake.
const DIAL_ROUND_TRIPS: u32 = 3;
/// More never fit into a response.
const MAX_ROWS: usize = 24;
const MAX_INCIDENTS: usize = 3;
const RECENT_START: Duration = Duration::from_secs(60);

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
}

impl<R: Runtime> Agent<R> {
    /// Asks the live agents that the token may read.
    pub(super) async fn survey_agents(
        &self,
        inquiry: &mut Inquiry,
        query: VitalsQuery,
    ) -> Vec<AgentEvidence> {
        let agents = self.ask_agents(inquiry, &query).await;
        if !agents.iter().any(|agent| agent.vitals.lacks_rpc) {
            return agents;
        }

        // The question has made those agents dial their servers.
        sleep::<R>(self.config().raft.max_round_trip() * DIAL_ROUND_TRIPS).await;
        self.ask_agents(inquiry, &query).await
    }

    async fn ask_agents(&self, inquiry: &mut Inquiry, query: &VitalsQuery) -> Vec<AgentEvidence> {
        let only = query.node.as_deref().map(fold);
        let asked = inquiry.members.iter().filter(|(name, one)| {
            one.status == MemberStatus::Alive && only.as_ref().is_none_or(|only| only == *name)
        });
        let mut silent: BTreeSet<_> = asked.map(|(_, member)| member.name().to_string()).collect();
        let (payload, mut agents, mut older) = (
            serde_json::to_vec(&query).unwrap_or_default(),
            Vec::new(),
            BTreeSet::new(),
        );
        if payload.len() > MAX_SAID {
            inquiry.could_not_ask(format!(
                "the agents: the name does not fit into a gossip query of {MAX_SAID} bytes"
            ));
            return agents;
        }
        let Ok(_permit) = timeout::<R, _>(QUEUE_TIMEOUT, self.0.surveys.acquire()).await else {
            inquiry.could_not_ask(format!(
                "the agents: {MAX_SURVEYS} other requests are asking them, the limit; try again"
            ));
            return agents;
        };
        let spec = self.vitals_question(payload);
        for _ in 0..ATTEMPTS {
            if silent.is_empty() {
                break;
            }
            let (sent, mut replies) = (R::wall(), self.lan().question(spec.clone()).await);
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
                match (silent.take(by.as_str()), vitals) {
                    (Some(node), Some(mut vitals)) => {
                        vitals
                            .unsynced
                            .iter_mut()
                            .for_each(|row| row.node.clone_from(&node));
                        agents.push(AgentEvidence {
                            node,
                            vitals,
                            between: [sent, R::wall()],
                        });
                    }
                    (node, _) => older.extend(node),
                }
            }
        }

        // An explanation of a service is not about the links of all agents.
        if query.service.is_none() {
            let own = self.config().node_name.as_str();
            let others = agents.iter().filter(|agent| agent.node != own).count();
            inquiry.hears_no_udp = others + older.len() == 0 && silent.len() > 1;
            self.dial_members(inquiry, &silent, &agents).await;
        }

        for (nodes, why) in [
            (silent, "no response to a gossip query"),
            (older, "that release does not report its state"),
        ] {
            if !nodes.is_empty() {
                inquiry.could_not_ask(format!("the agent on {}: {why}", listed(nodes)));
            }
        }
        agents.sort_by(|one, other| one.node.cmp(&other.node));
        agents
    }

    fn vitals_question(&self, payload: Vec<u8>) -> QuestionSpec {
        let digits = self.lan().members().len().max(1).ilog10() + 1;
        let limit = self.config().gossip_lan.gossip_interval * TIMEOUT_INTERVALS * digits
            + self.config().raft.max_round_trip();
        QuestionSpec {
            name: VITALS_QUERY.to_owned(),
            payload: payload.into(),
            scope: Scope::default(),
            patience: Some(limit),
            relays: 0,
            until: 100,
        }
    }

    /// Tells the agent on `node` to read the catalog's requests for maintenance. The query grants nothing, so it needs
    /// no token. If it is lost, the agent finds them at its next full sync.
    pub(in crate::agent::assembly) async fn announce_maintenance_request(&self, node: &str) {
        let is_node = |name: &str| name.eq_ignore_ascii_case(node);
        let is_alive =
            self.lan().members().iter().any(|member| {
                member.status == MemberStatus::Alive && is_node(member.name().as_str())
            });
        let query = VitalsQuery {
            node: Some(node.to_owned()),
            service: None,
            maintenance: true,
        };
        let payload = serde_json::to_vec(&query).unwrap_or_default();
        if !is_alive || payload.len() > MAX_SAID {
            return;
        }
        let Ok(_permit) = timeout::<R, _>(QUEUE_TIMEOUT, self.0.surveys.acquire()).await else {
            return;
        };

        let spec = self.vitals_question(payload);
        for _ in 0..ATTEMPTS {
            let mut replies = self.lan().question(spec.clone()).await;
            while let Some(QueryReply::Word { by, .. }) = replies.next().await {
                if is_node(by.as_str()) {
                    return;
                }
            }
        }
    }

    pub(in crate::agent::assembly) fn answer_vitals_query(&self, payload: &[u8]) -> QuestionReply {
        let is_asked = |query: &VitalsQuery| {
            query
                .node
                .as_deref()
                .is_none_or(|node| fold(node) == fold(self.config().node_name.as_str()))
        };
        let Some(query) = serde_json::from_slice(payload).ok().filter(is_asked) else {
            return QuestionReply::Nothing;
        };
        if query.maintenance {
            self.local().check_maintenance_requests();
            return QuestionReply::Nothing;
        }
        let mut vitals = if query.service.is_some() {
            AgentVitals::default()
        } else {
            self.host_vitals()
        };
        vitals.unsynced = self.unsynced_rows(query.service.as_deref());
        let registered =
            |rows: &[UnsyncedRow]| rows.iter().filter(|row| !row.service.is_empty()).count();
        let all = registered(&vitals.unsynced);
        vitals.unsynced.truncate(MAX_ROWS);
        loop {
            vitals.more_unsynced = all - registered(&vitals.unsynced);
            match serde_json::to_vec(&vitals) {
                Ok(json) if json.len() <= MAX_SAID => return QuestionReply::Answer(json.into()),
                _ if vitals.unsynced.pop().is_none() => return QuestionReply::Nothing,
                _ => {}
            }
        }
    }

    /// This agent's unsynced rows that may belong to `service`. Those that the asker is sure to see come first, so that
    /// no hidden row displaces them.
    pub(super) fn unsynced_rows(&self, service: Option<&str>) -> Vec<UnsyncedRow> {
        let (view, node) = (self.local().view(), self.config().node_name.as_str());
        let rows = self
            .local()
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
        let (mut config, tls) = (self.config().clone(), &self.0.tls);
        config.tls = self.0.reloaded.load().tls.clone();
        let encrypts_gossip =
            self.lan().encryption().keyring().is_some() && config.encryption.verify_incoming;
        let disk = config
            .data_dir
            .as_ref()
            .and_then(|_| (self.0.hooks.host)().disk);

        let mut incidents = self.0.incidents.reports();
        incidents.truncate(MAX_INCIDENTS);
        for incident in &mut incidents {
            incident.detail.clear();
        }

        let uptime = R::now().since(self.0.started);
        AgentVitals {
            incidents,
            uptime: (uptime < RECENT_START).then_some(uptime.as_secs()),
            lacks_rpc: self.lacks_rpc(),
            refutations: self.lan().stats().refutations,
            expiry: [tls.expires(), tls.ca_expires()],
            overdue: self
                .0
                .identity
                .as_ref()
                .and_then(|identity| identity.overdue_expiry()),
            disk: disk.map(|disk| (disk.free, disk.free + disk.used)),
            clock: R::wall(),
            ..AgentVitals::configured(&config, &self.router().access().settings(), encrypts_gossip)
        }
    }
}
