//! Agents with wrong and missing ACL settings, and T9: no agent allows what the cluster denies.

use crate::harness::script::{configure, eventually, insist, request};
use crate::harness::{Cluster, RealAgent};
use hyper::Method;
use serde_json::{Value, json};
use sim_plan::Plan;
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Prng};
use sim_world::runtime::KernelWait;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) const INVARIANT: &str = "T9-cluster-owns-acl-mode";

/// The time that a change of the mode has to reach every agent.
const SPREAD: Duration = Duration::from_secs(20);
/// How long the agents are watched after a change that must have no effect.
const WATCH_ROUNDS: usize = 4;

/// Requests that an agent authorizes by itself. Without a token, a closed cluster answers neither with 200 or 404.
const PROBES: [&str; 2] = ["agent/self", "kv/k?stale"];

/// What an agent's file says about the mode.
#[derive(Clone, Copy)]
enum ModeFile {
    Denying,
    Silent,
    Allowing,
    Disabled,
}

const CARELESS: [ModeFile; 4] = [
    ModeFile::Silent,
    ModeFile::Silent,
    ModeFile::Allowing,
    ModeFile::Disabled,
];

impl ModeFile {
    fn write(self, plan: &Plan, host: HostId) {
        let mut acl = plan.settings["acl"]
            .as_object()
            .cloned()
            .unwrap_or_default();
        acl.retain(|key, _| key != "enabled" && key != "default_policy");

        let stated = match self {
            ModeFile::Denying => json!({"enabled": true, "default_policy": "deny"}),
            ModeFile::Silent => json!({}),
            ModeFile::Allowing => json!({"enabled": true, "default_policy": "allow"}),
            ModeFile::Disabled => json!({"enabled": false}),
        };
        acl.extend(stated.as_object().cloned().unwrap_or_default());
        configure(host, "acl", acl.into());
    }
}

/// Gives careless files to some client agents and to a minority of the servers, and returns those hosts.
pub(super) fn draw_careless(plan: &Plan) -> BTreeSet<HostId> {
    let mut rng = Prng::new(plan.seed, "careless files", 0);
    let mut careless = BTreeSet::new();
    for _ in 0..(plan.servers.len() - 1) / 2 {
        careless.insert(*rng.pick(&plan.servers));
    }
    careless.extend(&plan.clients);
    careless.retain(|_| rng.chance(600_000));

    for host in &careless {
        rng.pick(&CARELESS).write(plan, *host);
    }
    careless
}

/// The documented rollback opens every agent, and a majority's files close them again. Then all files lose their
/// keys, and a minority states the opposite: neither opens any agent.
pub(super) async fn change_files(plan: &Plan, manager: &str) -> Result<(), String> {
    let agents = plan.agents();
    let (majority, minority) = plan.servers.split_at(plan.servers.len() / 2 + 1);
    let reload = async |hosts: &[HostId], file: ModeFile| {
        for host in hosts {
            file.write(plan, *host);
            let path = format!("/v1/agent/reload?token={manager}");
            insist(*host, Method::PUT, &path, &Value::Null).await?;
        }
        Ok::<(), String>(())
    };

    reload(&agents, ModeFile::Allowing).await?;
    eventually(SPREAD, async || expect(&agents, true).await).await?;

    reload(majority, ModeFile::Denying).await?;
    eventually(SPREAD, async || expect(&agents, false).await).await?;

    reload(&agents, ModeFile::Silent).await?;
    reload(minority, ModeFile::Disabled).await?;
    for _ in 0..WATCH_ROUNDS {
        KernelWait::after(Duration::from_secs(1)).await;
        expect(&agents, false).await?;
    }
    Ok(())
}

/// Every agent loses power while it is cut off from all others, and must start closed.
pub(super) async fn restart_alone(cluster: &Cluster<RealAgent>, plan: &Plan) -> Result<(), String> {
    let agents = plan.agents();
    for host in &agents {
        cluster.nodes.crash(*host, Crash::Power);
        cluster.nodes.restart(*host);
    }

    for host in &agents {
        let listens = async || {
            let answer = request(*host, Method::GET, PROBES[0], &Value::Null).await;
            answer.map(drop)
        };
        eventually(SPREAD, listens).await?;
    }
    expect(&agents, false).await
}

/// Whether all `agents` serve a caller without a token, or none does.
async fn expect(agents: &[HostId], is_open: bool) -> Result<(), String> {
    let probe = async |agent: &HostId| {
        for path in PROBES {
            let (status, _) = request(*agent, Method::GET, path, &Value::Null).await?;

            judged(INVARIANT, 1);
            if matches!(status, 200 | 404) != is_open {
                let mode = if is_open { "allows" } else { "denies" };
                return Err(format!(
                    "the cluster {mode} by default, and {agent} answers {path} without a token with {status}"
                ));
            }
        }
        Ok(())
    };
    futures_util::future::try_join_all(agents.iter().map(probe))
        .await
        .map(drop)
}
