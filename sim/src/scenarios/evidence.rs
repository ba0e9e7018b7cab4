//! U11: a node's health follows the evidence, in both directions.

use crate::harness::script::{eventually, insist, note, plan, request, until};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use muster_gossip::{Member, MemberStatus};
use muster_model::NodeName;
use muster_state::checks::SERF_HEALTH;
use serde_json::{Value, json};
use sim_record::fault::Traffic;
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Prng};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::time::Duration;

const ID: &str = "U11-health-by-evidence";

const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
const CLIENTS: [HostId; 4] = [HostId(11), HostId(12), HostId(13), HostId(14)];
/// The node whose health is in question. It shares `web` with the other client agents, and runs `db` alone.
const SUBJECT: HostId = CLIENTS[0];

/// How long after the last fault `serfHealth` must agree with the evidence.
const AGREES_WITHIN: Duration = Duration::from_secs(5);

/// For the recovery phase of a generated plan, once gossip has converged: no live member stays critical.
pub(super) async fn await_healthy_members(cluster: &Cluster<RealAgent>) {
    judged(ID, 1);
    until(AGREES_WITHIN, || critical_member(cluster).is_none()).await;

    if let Some(name) = critical_member(cluster) {
        let message = format!("{name} is alive, and still critical after {AGREES_WITHIN:?}");
        world::with(|w| w.fail(ID, message));
    }
}

/// A member that is alive in the leader's gossip, and critical in its state.
fn critical_member(cluster: &Cluster<RealAgent>) -> Option<NodeName> {
    let leader = cluster.agent(cluster.leader()?)?.0;
    let view = leader.raft()?.view();
    let is_critical = |member: &&Member| {
        let check = view.state.checks().get(member.name().as_str(), SERF_HEALTH);
        check.is_some_and(|it| it.status().is_critical())
    };

    let members = leader.lan().members();
    let mut alive = members.iter().filter(|it| it.status == MemberStatus::Alive);
    alive.find(is_critical).map(|it| it.name().clone())
}

pub(super) async fn return_in_stall() -> Findings {
    let (cluster, mut rng) = start(&SERVERS);
    findings(return_during_stall(&cluster, &mut rng).await)
}

pub(super) async fn paused_leader() -> Findings {
    let (cluster, mut rng) = start(&SERVERS[..1]);
    findings(pause_leader(&cluster, &mut rng).await)
}

pub(super) async fn death_in_outage() -> Findings {
    findings(die_in_outage(&start(&SERVERS).0).await)
}

fn start(servers: &[HostId]) -> (Cluster<RealAgent>, Prng) {
    let plan = plan(servers, &CLIENTS, &[]);
    (Cluster::start(&plan), Prng::new(plan.seed, "evidence", 0))
}

fn findings(outcome: Result<(), String>) -> Findings {
    Findings::of_script(ID, outcome.map(|()| 1))
}

/// Returns the path of a session of [`SUBJECT`].
async fn register() -> Result<String, String> {
    let path = "/v1/agent/service/register";
    insist(SUBJECT, Method::PUT, "/v1/kv/ready", &Value::Null).await?;
    insist(SUBJECT, Method::PUT, path, &json!({"Name": "db"})).await?;
    for host in CLIENTS {
        insist(host, Method::PUT, path, &json!({"Name": "web"})).await?;
    }

    // Until then a server may be waiting to vote, and the leader does not trust its gossip.
    KernelWait::after(Duration::from_secs(30)).await;
    let session = insist(SUBJECT, Method::PUT, "/v1/session/create", &json!({})).await?;
    Ok(format!(
        "session/info/{}",
        session["ID"].as_str().unwrap_or_default()
    ))
}

async fn expect_passing(agent: HostId, service: &str, count: usize) -> Result<(), String> {
    let path = format!("health/service/{service}?passing&stale");
    let (status, instances) = request(agent, Method::GET, &path, &Value::Null).await?;

    match instances.as_array() {
        Some(rows) if rows.len() == count => Ok(()),
        Some(rows) => Err(format!(
            "{agent} serves {} instances of {service}, not {count}",
            rows.len()
        )),
        None => Err(format!("{path} at {agent} gets {status} {instances}")),
    }
}

async fn expect_never_failed(session: &str) -> Result<(), String> {
    KernelWait::after(AGREES_WITHIN).await;
    expect_passing(SERVERS[0], "db", 1).await?;

    match request(SERVERS[0], Method::GET, session, &Value::Null).await? {
        (_, found) if found[0].is_object() => Ok(()),
        _ => Err(format!("{SUBJECT} is alive, and has lost its session")),
    }
}

async fn return_during_stall(cluster: &Cluster<RealAgent>, rng: &mut Prng) -> Result<(), String> {
    let session = register().await?;
    let set_hung = |is_hung| {
        for host in SERVERS {
            world::with(|w| w.host(host).disk_state.hardware.is_hung = is_hung);
        }
    };

    note(format!(
        "the disks of all servers hang, and {SUBJECT} is paused"
    ));
    set_hung(true);
    cluster.nodes.freeze(SUBJECT);
    KernelWait::after(rng.millis(15_000..40_000)).await;

    cluster.nodes.thaw(SUBJECT);
    KernelWait::after(rng.millis(10_000..40_000)).await;
    set_hung(false);
    expect_never_failed(&session).await
}

async fn pause_leader(cluster: &Cluster<RealAgent>, rng: &mut Prng) -> Result<(), String> {
    let session = register().await?;

    note(format!("the gossip port of {SUBJECT} is blocked"));
    let blocked = [(SUBJECT, Traffic::Udp), (SUBJECT, Traffic::Port(8301))];
    world::with(|w| w.network.config.blocked.extend(blocked));
    KernelWait::after(Duration::from_secs(30)).await;

    for _ in 0..4 {
        cluster.nodes.freeze(SERVERS[0]);
        KernelWait::after(rng.millis(6_000..12_000)).await;
        cluster.nodes.thaw(SERVERS[0]);

        expect_never_failed(&session).await?;
        KernelWait::after(rng.millis(20_000..25_000)).await;
    }
    Ok(())
}

async fn die_in_outage(cluster: &Cluster<RealAgent>) -> Result<(), String> {
    register().await?;
    let readers = [SERVERS[0], CLIENTS[1]];

    // A client agent notices an outage by its views.
    let cached = "health/service/web?cached";
    request(CLIENTS[1], Method::GET, cached, &Value::Null).await?;

    note(format!("two servers die, and then {SUBJECT}"));
    cluster.nodes.crash(SERVERS[1], Crash::Power);
    cluster.nodes.crash(SERVERS[2], Crash::Power);
    KernelWait::after(Duration::from_secs(3)).await;
    cluster.nodes.crash(SUBJECT, Crash::Power);

    for agent in readers {
        let is_left_out = async || expect_passing(agent, "web", CLIENTS.len() - 1).await;
        eventually(Duration::from_secs(30), is_left_out).await?;
        expect_passing(agent, "db", 1).await?;
    }
    Ok(())
}
