//! The real agent on a simulated host.

use crate::harness::cluster::{Member, Role};
use crate::harness::operator::{provisioning, releases};
use crate::harness::recovery::RaftStatus;
use crate::harness::run::current_plan;
use crate::harness::{
    Agent, Cluster, Inspected, audit_log, certificates, identities, secure_start,
};
use muster_agent::support::hooks::AgentHooks;
use muster_agent::support::log_stream::LogStream;
use muster_agent::support::start_error::StartError;
use muster_api::agent::{HostFacts, HostShape as HostReport, MemoryShape};
use muster_assembly::ShutdownMode;
use muster_config::{self as config, Config, ConfigError};
use muster_gossip::MemberStatus;
use muster_raft::Observer;
use muster_runtime::Runtime;
use muster_state::State;
use serde_json::json;
use sim_invariants::state_model::StateModel;
use sim_invariants::{FinalState, ServerObserver};
use sim_plan::agent_config::load;
use sim_plan::outsiders::ABANDONED_SERVER;
use sim_record::HostId;
use sim_record::observation::Liveness;
use sim_record::trace::digest;
use sim_world as world;
use sim_world::runtime::Sim;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Port of the HTTP interface.
pub const HTTP: u16 = 8500;

/// The token of agents and users in runs with ACLs.
pub const TOKEN: &str = "simulated-token";

tokio::task_local! {
    /// The token that this task's requests have in place of [`TOKEN`].
    pub(crate) static OWN_TOKEN: String;
}

/// A request builder with the ACL token, if the run has ACLs.
pub fn user_request() -> hyper::http::request::Builder {
    let request = hyper::Request::builder();
    if let Ok(token) = OWN_TOKEN.try_with(String::clone) {
        request.header("x-consul-token", token)
    } else if world::with(|w| w.with_acls) {
        request.header("x-consul-token", TOKEN)
    } else {
        request
    }
}

/// [`muster_assembly::Agent`] in a run.
#[derive(Clone)]
pub struct RealAgent(pub muster_assembly::Agent<Sim>);

/// Why an agent did not start.
#[derive(Debug, thiserror::Error)]
pub enum RealAgentError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Startup failed.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl Agent for RealAgent {
    type Error = RealAgentError;

    async fn start(member: Member) -> Result<RealAgent, RealAgentError> {
        let host = member.host;
        provisioning::await_credentials(host).await;
        releases::start_process(host);

        let records = world::with(|w| w.seen_elsewhere.get(&host).unwrap_or(&w.seen).clone());
        let (dying, reloading) = (member.clone(), member.clone());
        let observer = ServerObserver::take(host, &records);
        let hook = observer.clone();

        // Raft's invariants compare the servers of one history.
        let has_own_history = host == ABANDONED_SERVER && current_plan().abandons_recovery();
        let is_served = world::with(|w| w.real_dial.is_some());
        let is_observed = !is_served && !has_own_history;

        let mut env = AgentHooks {
            on_fatal: Arc::new(move |why| fatal(&dying, why)),
            host: Arc::new(unknown_host),
            process: muster_agent::support::hooks::ResourceUsage::default,
            certificates: Arc::new(certificates::read),
            reread: Arc::new(move || configure(&reloading).map_err(|e| e.to_string())),
            notify: Arc::new(|_| ()),
            docker: None,
            shell: "/bin/sh".to_owned(),
            log: LogStream::new(),
            observer: Some(Arc::new(move |id| {
                Arc::new(hook.clone().of_server(id)) as Arc<dyn Observer>
            })),
        };
        if !is_observed {
            env.observer = None;
        }
        if is_served {
            world::with(|w| w.logs.insert(host, env.log.clone()));
        }

        if current_plan().settings.contains_key("audit") {
            env.log.audit_to(audit_log::sink(host));
        }

        let agent = sim_agent::start(configure(&member)?, env)
            .await
            .inspect_err(|error| provisioning::note_refusal(host, &error.to_string()))?;

        provisioning::note_start(host, agent.invitations());
        secure_start::check(host, &agent);
        if let Some(raft) = agent.raft().filter(|_| is_observed) {
            drop(Sim::spawn(observer.follow(raft.clone())));
        }
        Ok(RealAgent(agent))
    }

    async fn stopped(&self) {
        self.0.stopped().await;
    }

    async fn stop(&self, mode: ShutdownMode) {
        self.0.shutdown(mode).await;
    }

    fn leads(&self) -> Option<u64> {
        let leadership = self.0.raft()?.leadership();
        leadership.is_us().then_some(leadership.term)
    }
}

const GOSSIP_KEY: &str = "c2ltdWxhdGVkIGdvc3NpcA==";

/// The configuration that an operator would write for this agent.
fn configure(member: &Member) -> Result<Config, ConfigError> {
    let host = member.host;
    let others: Vec<String> = member
        .servers
        .iter()
        .filter(|server| **server != host)
        .map(|server| server.ip().to_string())
        .collect();
    let mut text = json!({
        "node_name": host.to_string(),
        "data_dir": "/data",
        "bind_addr": host.ip().to_string(),
        "client_addr": host.ip().to_string(),
        "retry_join": others,
        "retry_interval": "1s",
        "session_ttl_min": "1s",
    });
    if member.role == Role::Server {
        text["server"] = json!(true);
        text["bootstrap_expect"] = json!(member.servers.len());
    }
    if current_plan().has(sim_plan::Feature::DualStack) {
        // The network does not route it, so an agent that advertised it would be unreachable.
        let [high, low] = host.0.to_be_bytes();
        if host.ip().is_ipv4() {
            text["advertise_addr_ipv6"] = json!(format!("fd01::{:x}", host.0));
        } else {
            text["advertise_addr_ipv4"] = json!(format!("10.1.{high}.{low}"));
        }
    }
    if world::with(|w| w.encrypted) {
        text["encrypt"] = json!(GOSSIP_KEY);
    }
    if world::with(|w| w.in_tls) {
        let identity = if member.role == Role::Server {
            certificates::SERVER
        } else {
            certificates::CLIENT
        };
        text["ca_file"] = json!(certificates::CA);
        (text["cert_file"], text["key_file"]) = (json!(identity), json!(identity));
        (text["verify_incoming"], text["verify_server_hostname"]) = (json!(true), json!(true));
    }
    if world::with(|w| w.with_acls) {
        let tokens = json!({"initial_management": TOKEN, "agent": TOKEN,  "dns": TOKEN});
        text["acl"] = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    }
    let settings = world::with(|w| {
        [
            current_plan().settings.clone(),
            w.settings.get(&host).cloned().unwrap_or_default(),
        ]
    });
    settings
        .into_iter()
        .flatten()
        .for_each(|(key, value)| text[key] = value);
    if current_plan().has_lease(releases::is_older(host)) {
        text["performance"]["read_lease"] = json!(true);
    }
    identities::configure(&current_plan(), host, &mut text);

    let config = load(host, &text)?;
    Ok(match world::with(|w| w.tuned.get(&host).cloned()) {
        Some(users) => tune(config, &users),
        None => config,
    })
}

/// A simulated host reports no hardware facts.
fn unknown_host() -> HostReport {
    let (memory, host) = (MemoryShape::default(), HostFacts::default());
    HostReport {
        memory,
        cpu: Vec::new(),
        host,
        disk: None,
        collection_time: 0,
        errors: None,
    }
}

/// Exits after a failure of the Raft log. That is a violation unless the disk did fail.
pub(crate) fn fatal(member: &Member, why: &str) {
    world::with(|w| {
        if !w.host(member.host).has_met_failure {
            w.fail("M2-no-errors", format!("{} gave up: {why}", member.host));
        }
    });
    member.exit(&format!("gave up: {why}"));
}

impl Inspected for RealAgent {
    fn raft_status(&self) -> Option<RaftStatus> {
        let stats = self.0.raft()?.stats();
        Some(RaftStatus {
            term: stats.term,
            leads: self.leads().is_some(),
            logged: stats.last_log_index,
            applied: stats.applied_index,
        })
    }

    fn state_digest(&self) -> Option<u128> {
        Some(digest(&self.0.raft()?.view().state.encode()))
    }

    fn view(&self) -> BTreeMap<HostId, Liveness> {
        let members = self.0.lan().members();
        let seen = members.iter().filter_map(|member| {
            Some((
                HostId::behind(member.addr().ip(), sim_record::SUPERVISOR)?,
                liveness(member.status),
            ))
        });
        // A renamed member appears twice under one address. The live entry wins.
        let mut seen: Vec<(HostId, Liveness)> = seen.collect();
        seen.sort();
        seen.into_iter().rev().collect()
    }
}

fn liveness(status: MemberStatus) -> Liveness {
    match status {
        MemberStatus::Alive | MemberStatus::Leaving => Liveness::Alive,
        MemberStatus::Failed => Liveness::Failed,
        MemberStatus::Left | MemberStatus::None => Liveness::Left,
    }
}

/// The configuration of a simulated agent with the timing, limits and caches of the user's.
fn tune(simulated: Config, users: &Config) -> Config {
    let users = users.clone();
    let dns = config::DnsTuning {
        domain: simulated.dns.domain.clone(),
        recursors: Vec::new(),
        ..users.dns
    };
    let acl = config::AclSettings {
        down_policy: users.acl.down_policy,
        token_ttl: users.acl.token_ttl,
        ..simulated.acl.clone()
    };
    Config {
        gossip_lan: users.gossip_lan,
        raft: users.raft,
        autopilot: users.autopilot,
        cache: users.cache,
        limits: users.limits,
        sessions: users.sessions,
        reconnect_timeout: users.reconnect_timeout,
        rejoin_after_leave: users.rejoin_after_leave,
        leave_on_terminate: users.leave_on_terminate,
        leave_drain_time: users.leave_drain_time,
        rpc_hold_timeout: users.rpc_hold_timeout,
        discovery_max_stale: users.discovery_max_stale,
        disable_coordinates: users.disable_coordinates,
        dns,
        acl,
        ..simulated
    }
}

/// The state of every running server.
pub fn final_states(cluster: &Cluster<RealAgent>) -> Vec<FinalState> {
    let end = |(server, agent): (HostId, RealAgent)| {
        let view = agent.0.raft()?.view();
        Some(FinalState {
            server,
            log: view.log,
            model: StateModel::of(&view.state),
        })
    };
    cluster.agents().into_iter().filter_map(end).collect()
}

/// The state of the leader of the highest term.
pub fn leader_state(cluster: &Cluster<RealAgent>) -> Option<State> {
    Some(
        cluster
            .agent(cluster.leader()?)?
            .0
            .raft()?
            .view()
            .state
            .clone(),
    )
}
