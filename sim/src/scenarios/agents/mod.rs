//! The `agents` scenario: an operator changes what agents hold outside Raft, in rounds with one fault each. After each
//! round, every interface of every agent must converge to the [`PoolModel`].

mod definitions;
mod observe;
mod operations;
mod redeploy;
mod repoint;
mod targets;

use crate::harness::real_agent::TOKEN;
use crate::harness::script::{configure, insist, plan, until};
use crate::harness::{Cluster, Findings, Inspected, RealAgent};
use hyper::Method;
use serde_json::json;
use sim_invariants::agent_model::{AgentModel, PoolModel};
use sim_record::fault::Traffic;
use sim_record::observation::Liveness;
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::time::Duration;

const SERVER: HostId = HostId(1);
const AGENTS: [HostId; 3] = [SERVER, HostId(11), HostId(12)];
/// The server of dc2.
const REMOTE: HostId = HostId(21);
/// A token that reads the catalog, and writes only the service `web`.
const WEB_TOKEN: &str = "bbbbbbbb-0000-0000-0000-000000000000";
/// The `agent` token of client agents. It writes no service, so each is synced with the token that registered it.
const NODE_TOKEN: &str = "bbbbbbbb-0000-0000-0000-000000000001";
const ROUNDS: u64 = 12;

/// A check's interval and timeout, with the syncs of its target and of an alias.
const PROMPTLY: Duration = Duration::from_secs(10);
/// A full anti-entropy sync, which comes at least every two minutes.
const EVENTUALLY: Duration = Duration::from_secs(150);

struct AgentOperator {
    cluster: Cluster<RealAgent>,
    model: PoolModel,
    rng: Prng,
    /// The fault of this round.
    fault: Option<Fault>,
}

/// Runs the rounds of a seed.
pub async fn agents() -> Findings {
    Findings::of_script("C14-agents-by-the-model", simulate().await)
}

async fn simulate() -> Result<u64, String> {
    let plan = plan(&[SERVER], &[AGENTS[1], AGENTS[2], REMOTE], &[]);
    let (mut rng, mut model) = (Prng::new(plan.seed, "agents", 0), PoolModel::default());
    world::with(|w| w.in_tls = false);
    super::everything::federate(&plan, &[REMOTE], TOKEN);
    configure(REMOTE, "translate_wan_addrs", json!(true));
    for host in AGENTS {
        model
            .agents
            .entry(host)
            .or_default()
            .reload(definitions::write_files(host, &mut rng));
    }
    for host in &AGENTS[1..] {
        world::with(|w| {
            w.settings
                .get_mut(host)?
                .get_mut("acl")
                .map(|acl| acl["tokens"]["agent"] = NODE_TOKEN.into())
        });
    }
    let mut operator = AgentOperator {
        cluster: Cluster::start(&plan),
        model,
        rng,
        fault: None,
    };
    targets::start().await?;
    if world::with(|w| w.with_acls) {
        let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" } service "web" { policy = "write" }"#;
        insist(
            SERVER,
            Method::PUT,
            "/v1/acl/policy",
            &json!({"Name": "web", "Rules": rules}),
        )
        .await?;
        insist(
            SERVER,
            Method::PUT,
            "/v1/acl/token",
            &json!({"SecretID": WEB_TOKEN, "Policies": [{"Name": "web"}]}),
        )
        .await?;
        let nodes = AGENTS.map(|host| json!({"NodeName": host.to_string(), "Datacenter": "dc1"}));
        insist(
            SERVER,
            Method::PUT,
            "/v1/acl/token",
            &json!({"SecretID": NODE_TOKEN, "NodeIdentities": nodes}),
        )
        .await?;
    }
    operator.converge(EVENTUALLY).await?;
    for round in (operator.rng.below(1_000)..).take(ROUNDS as usize) {
        operator.round(round as usize).await?;
        operator.check_filters().await?;
    }
    operator.bypass().await?;
    operator.converge(EVENTUALLY).await?;
    configure(AGENTS[1], "check_update_interval", json!("2s"));
    operator.persist_token(AGENTS[1]).await?;
    operator.restart(AGENTS[1]).await?;
    operator.redeploy(AGENTS[2]).await?;
    operator.repoint_alias(AGENTS[2]).await?;
    observe::outputs(AGENTS[1]).await.map(|()| ROUNDS)
}

impl AgentOperator {
    fn agent(&mut self, host: HostId) -> &mut AgentModel {
        self.model.agents.entry(host).or_default()
    }

    /// Only a restart shows whether what an agent has acknowledged is on its disk.
    async fn restart(&mut self, host: HostId) -> Result<(), String> {
        self.cluster.nodes.crash(host, Crash::Process);
        self.cluster.nodes.restart(host);
        self.agent(host).restart(false);
        self.converge(EVENTUALLY).await
    }

    /// Rounds take the faults in turn, so that every seed has all of them.
    async fn round(&mut self, number: usize) -> Result<(), String> {
        let victim = *self.rng.pick(&AGENTS);
        let at = FaultTarget::At(victim);
        let faults = [
            Fault::Crash(at, Crash::Process),
            Fault::Crash(at, Crash::Power),
            Fault::Stop(at),
            Fault::Freeze(at),
            Fault::Isolate(at),
            // A server would exit.
            if victim == SERVER {
                Fault::Freeze(at)
            } else {
                Fault::ReadOnly(at)
            },
            // No random errors, which could also fail a rollback: `put` fails one disk operation of each request.
            if victim == SERVER {
                Fault::Freeze(at)
            } else {
                Fault::WriteErrors(at, 0)
            },
            Fault::Block(at, Traffic::Udp),
            Fault::Unlink(SERVER, AGENTS[1]),
        ];
        self.operate(&AGENTS).await?;
        self.converge(PROMPTLY).await?;
        let fault = faults[number % faults.len()].clone();
        let active = self.cluster.faults.inject(&fault, None);
        self.fault = Some(fault.clone());
        let is_of_disk = matches!(fault, Fault::ReadOnly(_) | Fault::WriteErrors(..));
        let is_of_link = matches!(fault, Fault::Unlink(..) | Fault::Block(..));
        let responds = is_of_disk || is_of_link;
        self.operate(&Vec::from_iter(
            AGENTS
                .into_iter()
                .filter(|host| is_of_link || (*host == victim) == is_of_disk),
        ))
        .await?;
        let sees_failure = |agent: &RealAgent| {
            agent
                .view()
                .values()
                .any(|member| *member != Liveness::Alive)
        };
        let lasts = Duration::from_secs(if is_of_link {
            45
        } else {
            *self.rng.pick(&[0, 2, 10, 45])
        });
        if until(lasts, || {
            responds && self.cluster.agents().values().any(sees_failure)
        })
        .await
        {
            return Err(
                "a member is declared failed, although indirect probes or TCP reach it".to_owned(),
            );
        }
        if matches!(fault, Fault::Crash(..) | Fault::Stop(_)) {
            until(EVENTUALLY, || self.cluster.agent(victim).is_none()).await;
            self.agent(victim).restart(matches!(fault, Fault::Stop(_)));
        }
        self.agent(victim).may_repeat_events |=
            is_of_disk || fault == Fault::Crash(at, Crash::Power);
        self.cluster.faults.heal(active);
        self.fault = None;
        self.converge(EVENTUALLY).await?;
        if is_of_disk {
            // An agent stores a deregistration or a maintenance within 2 s after its disk works again.
            KernelWait::after(Duration::from_secs(3)).await;
            self.restart(victim).await
        } else {
            Ok(())
        }
    }
}
