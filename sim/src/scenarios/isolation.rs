//! One bad link, client or disk must hurt nobody else.
//!
//! - U1: a node whose gossip port is blocked keeps its instance and its session, and is delisted when it really dies,
//!   or while it lacks its address.
//!   A leader whose gossip port is blocked hands over, so that a node that dies later is delisted.
//! - U2: beside a flood of large writes, a failed check is visible within the guarantee, and a bystander is served.
//! - U3: a node that died without a leader is delisted soon after the election.
//! - U4: the large reads of an agent on a slow link delay nobody else's.
//! - U5: an agent whose disk hangs for a minute stays a member, and answers DNS.
//! - U8: while the disks of any of the servers hang for a minute, only writes wait. Another server may be dead.

use crate::harness::dns::{self, DNS, DnsTransport};
use crate::harness::run::current_plan;
use crate::harness::script::{
    disable_buggify_point, eventually, insist, note, plan, request, until,
};
use crate::harness::workload::Connection;
use crate::harness::{Cluster, Findings, RealAgent};
use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};
use sim_record::fault::Traffic;
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::time::Duration;

const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
/// It runs the only instance of `web`.
const CLIENT: HostId = HostId(11);
const OTHER_CLIENT: HostId = HostId(12);
const NOISY: HostId = HostId(101);

/// Bytes per second on every link during the flood.
const BANDWIDTH: u32 = 1_000_000;
const FLOOD_WRITES: usize = 60;
const FLOOD_BYTES: usize = 100_000;

/// U1, in a variant that the seed selects.
pub(super) async fn lost_by_gossip() -> Findings {
    const BLOCKED: &str = "U1-blocked-gossip";

    match current_plan().seed % 6 {
        2 | 3 => findings(BLOCKED, lose_address(&start().0, CLIENT).await),
        5 => findings(BLOCKED, block_leaders_gossip(&start().0).await),
        4 => {
            let sole_server = Cluster::start(&plan(&SERVERS[..1], &[CLIENT], &[]));
            findings(BLOCKED, lose_address(&sole_server, SERVERS[0]).await)
        }
        _ => findings(BLOCKED, block_gossip(&start().0).await),
    }
}

/// U3.
pub(super) async fn leaderless_death() -> Findings {
    let outcome = die_without_leader(&start().0).await;
    findings("U3-death-without-leader", outcome)
}

/// U2.
pub(super) async fn noisy_neighbour() -> Findings {
    let (cluster, seed) = start();
    let mut rng = Prng::new(seed, "isolation", 0);

    findings("U2-noisy-neighbour", flood(&cluster, &mut rng).await)
}

/// U4.
pub(super) async fn slow_reader() -> Findings {
    findings("U4-slow-reader", read_slowly(&start().0).await)
}

/// U5.
pub(super) async fn hung_disk() -> Findings {
    let (cluster, seed) = start();
    let mut rng = Prng::new(seed, "isolation", 0);

    findings("U5-hung-disk", hang_disks(&cluster, &mut rng).await)
}

/// U8.
pub(super) async fn stalled_storage() -> Findings {
    let (cluster, seed) = start();
    let mut rng = Prng::new(seed, "isolation", 0);

    findings(
        "U8-stalled-storage",
        hang_servers(&cluster, seed, &mut rng).await,
    )
}

fn start() -> (Cluster<RealAgent>, u64) {
    let plan = plan(&SERVERS, &[CLIENT, OTHER_CLIENT], &[NOISY]);
    (Cluster::start(&plan), plan.seed)
}

fn findings(id: &'static str, outcome: Result<(), String>) -> Findings {
    Findings::of_script(id, outcome.map(|()| 1))
}

async fn register_instance(host: HostId) -> Result<(), String> {
    let web = json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}});
    insist(host, Method::PUT, "/v1/kv/ready", &Value::Null).await?;
    insist(host, Method::PUT, "/v1/agent/service/register", &web).await?;

    // Until then a server may be waiting to vote, and gossip to know all members.
    KernelWait::after(Duration::from_secs(15)).await;
    expect_passing(true).await
}

async fn expect_passing(expected: bool) -> Result<(), String> {
    let path = "health/service/web?passing&stale";
    let (status, instances) = request(SERVERS[0], Method::GET, path, &Value::Null).await?;

    if status == 200 && instances[0].is_object() == expected {
        Ok(())
    } else {
        Err(format!("the passing instances are {status} {instances}"))
    }
}

async fn write(agent: HostId) -> Result<(), String> {
    match request(agent, Method::PUT, "kv/small", &json!(1)).await? {
        (200, _) => Ok(()),
        (status, error) => Err(format!("a write at {agent} gets {status} {error}")),
    }
}

async fn block_gossip(cluster: &Cluster<RealAgent>) -> Result<(), String> {
    register_instance(CLIENT).await?;
    let session = insist(CLIENT, Method::PUT, "/v1/session/create", &json!({})).await?;
    let session = format!(
        "session/info/{}",
        session["ID"].as_str().unwrap_or_default()
    );

    note(format!("the gossip port of {CLIENT} is blocked"));
    let blocked = [(CLIENT, Traffic::Udp), (CLIENT, Traffic::Port(8301))];
    world::with(|w| w.network.config.blocked.extend(blocked));

    for _ in 0..60 {
        KernelWait::after(Duration::from_secs(1)).await;
        expect_passing(true).await?;
        write(CLIENT).await?;
    }

    let (_, found) = request(CLIENT, Method::GET, &session, &Value::Null).await?;
    if !found[0].is_object() {
        return Err("the node's session has ended".to_owned());
    }
    let (_, doctor) = request(SERVERS[0], Method::GET, "explain/cluster", &Value::Null).await?;
    if !doctor.to_string().contains(&CLIENT.addr(8301).to_string()) {
        return Err(format!("doctor does not name the port: {doctor}"));
    }
    if doctor.to_string().contains("node-dead") {
        return Err(format!("doctor calls the node dead: {doctor}"));
    }

    cluster.nodes.crash(CLIENT, Crash::Power);
    KernelWait::after(Duration::from_secs(7)).await;
    expect_passing(false).await
}

async fn block_leaders_gossip(cluster: &Cluster<RealAgent>) -> Result<(), String> {
    register_instance(CLIENT).await?;
    let (_, leader) = request(CLIENT, Method::GET, "status/leader", &Value::Null).await?;
    let is_leader = |host: &HostId| leader == host.addr(8300).to_string();
    let leader = SERVERS
        .into_iter()
        .find(is_leader)
        .ok_or("there is no leader")?;

    note(format!("the gossip port of the leader {leader} is blocked"));
    let blocked = [(leader, Traffic::Udp), (leader, Traffic::Port(8301))];
    world::with(|w| w.network.config.blocked.extend(blocked));

    for _ in 0..90 {
        KernelWait::after(Duration::from_secs(1)).await;
        expect_passing(true).await?;
        write(CLIENT).await?;
    }

    let (_, doctor) = request(CLIENT, Method::GET, "explain/cluster", &Value::Null).await?;
    if !doctor.to_string().contains(&leader.addr(8301).to_string()) {
        return Err(format!("doctor does not name the port: {doctor}"));
    }

    cluster.nodes.crash(CLIENT, Crash::Power);
    eventually(Duration::from_secs(30), async || {
        expect_passing(false).await
    })
    .await
}

async fn lose_address(cluster: &Cluster<RealAgent>, host: HostId) -> Result<(), String> {
    const NOTICED_WITHIN: Duration = Duration::from_secs(30);
    register_instance(host).await?;

    let loss = Fault::LoseAddress(FaultTarget::At(host));
    let loss = cluster.faults.inject(&loss, None);
    eventually(NOTICED_WITHIN, async || expect_passing(false).await).await?;
    for _ in 0..60 {
        KernelWait::after(Duration::from_secs(1)).await;
        expect_passing(false).await?;
    }

    cluster.faults.heal(loss);
    eventually(NOTICED_WITHIN * 2, async || expect_passing(true).await).await
}

async fn flood(cluster: &Cluster<RealAgent>, rng: &mut Prng) -> Result<(), String> {
    // No call could overtake a large frame in a buffer that is smaller than one of its parts.
    disable_buggify_point("call-buffer");
    register_instance(CLIENT).await?;

    // The flood enters over a fast link, and fills those behind it.
    let entry = *rng.pick(&[SERVERS[0], SERVERS[1], SERVERS[2], CLIENT]);
    let narrow = world::LinkConfig {
        round_trip: Duration::ZERO,
        bandwidth: BANDWIDTH,
        queue: Duration::from_millis(50),
    };
    for one in SERVERS {
        for other in SERVERS
            .into_iter()
            .chain([CLIENT])
            .filter(|other| one < *other)
        {
            world::with(|w| w.network.links.insert((one, other), narrow));
        }
    }

    note(format!("{NOISY} floods {entry} with large writes"));
    let writers: Vec<_> = (0..FLOOD_WRITES)
        .map(|_| cluster.nodes.spawn(NOISY, write_large_value(entry)))
        .collect();
    KernelWait::after(Duration::from_millis(1_500)).await;

    // The guarantee of a second, and one large value on each of three links.
    let bound = Duration::from_secs(1) + Duration::from_secs(3 * FLOOD_BYTES as u64) / BANDWIDTH;
    let failing = async {
        request(
            CLIENT,
            Method::PUT,
            "agent/check/fail/service:web",
            &json!({}),
        )
        .await?;
        Ok::<(), String>(())
    };
    let watching = async {
        KernelWait::after(bound).await;
        expect_passing(false).await
    };
    let bystanding = async {
        let began = world::now();
        write(entry).await?;
        match Duration::from_nanos(world::now() - began) {
            took if took > bound => Err(format!("a bystander's write took {took:?}")),
            _ => Ok(()),
        }
    };
    futures_util::future::try_join3(failing, watching, bystanding).await?;

    for writer in writers {
        writer.await.expect("users have no faults")?;
    }
    Ok(())
}

/// The flood fits into the queue, so it only waits.
async fn write_large_value(agent: HostId) -> Result<(), String> {
    let value = Bytes::from(vec![b'x'; FLOOD_BYTES]);
    let mut connection = Connection::new(agent);
    let reply = connection.ask(Method::PUT, "/v1/kv/large", value, Duration::from_secs(60));

    match reply.await.map(|reply| reply.status) {
        Ok(200) => Ok(()),
        other => Err(format!("a write of the flood gets {other:?}")),
    }
}

async fn die_without_leader(cluster: &Cluster<RealAgent>) -> Result<(), String> {
    register_instance(CLIENT).await?;

    for host in [SERVERS[1], SERVERS[2], CLIENT] {
        cluster.nodes.crash(host, Crash::Power);
    }
    KernelWait::after(Duration::from_secs(60)).await;
    expect_passing(true).await?;

    cluster.nodes.restart(SERVERS[1]);
    if !until(Duration::from_secs(30), || cluster.leader().is_some()).await {
        return Err("two servers elect no leader".to_owned());
    }
    eventually(Duration::from_secs(9), async || expect_passing(false).await).await
}

async fn read_slowly(cluster: &Cluster<RealAgent>) -> Result<(), String> {
    register_instance(CLIENT).await?;
    for batch in 0..10 {
        let value = "eHh4".repeat(700);
        let set =
            |n| json!({"KV": {"Verb": "set", "Key": format!("many/{batch}/{n}"), "Value": value}});
        insist(CLIENT, Method::PUT, "/v1/txn", &(0..60).map(set).collect()).await?;
    }

    note(format!("{OTHER_CLIENT} reads large lists over a slow link"));
    let slow = world::LinkConfig {
        round_trip: Duration::from_millis(20),
        bandwidth: 250_000,
        queue: Duration::from_millis(50),
    };
    for server in SERVERS {
        world::with(|w| w.network.links.insert((server, OTHER_CLIENT), slow));
    }
    // The prefixes differ, so that no two reads share their work.
    for length in (1..=5).cycle().take(15) {
        let path = format!("kv/{}?recurse", &"many/"[..length]);
        let reading = async move { request(OTHER_CLIENT, Method::GET, &path, &Value::Null).await };
        drop(cluster.nodes.spawn(NOISY, reading));
    }

    for agent in SERVERS.into_iter().chain([CLIENT]).cycle().take(8) {
        KernelWait::after(Duration::from_secs(1)).await;
        let began = world::now();
        let (status, _) = request(agent, Method::GET, "kv/many/?recurse", &Value::Null).await?;

        let took = Duration::from_nanos(world::now() - began);
        if status != 200 || took > Duration::from_secs(1) {
            return Err(format!("a list at {agent} gets {status} after {took:?}"));
        }
    }
    Ok(())
}

async fn hang_disks(cluster: &Cluster<RealAgent>, rng: &mut Prng) -> Result<(), String> {
    register_instance(CLIENT).await?;

    let hung = [CLIENT, *rng.pick(&SERVERS)];
    for host in hung {
        note(format!("the disk of {host} hangs"));
        world::with(|w| w.host(host).disk_state.hardware.is_hung = true);

        let late = json!({"Name": "late", "Check": {"TTL": "1s"}});
        let registering =
            async move { request(host, Method::PUT, "agent/service/register", &late).await };
        drop(cluster.nodes.spawn(NOISY, registering));
    }

    for _ in 0..60 {
        KernelWait::after(Duration::from_secs(1)).await;
        for host in hung {
            expect_dns_answer(host, rng).await?;
        }
        let (_, members) = request(OTHER_CLIENT, Method::GET, "agent/members", &json!({})).await?;
        let mut statuses = members.as_array().into_iter().flatten();
        if let Some(lost) = statuses.find(|member| member["Status"] != 1) {
            return Err(format!("gossip has lost {}", lost["Name"]));
        }
    }

    for host in hung {
        world::with(|w| w.host(host).disk_state.hardware.is_hung = false);
    }
    eventually(Duration::from_secs(10), async || write(hung[1]).await).await
}

/// Eight consecutive seeds hang each subset of the disks, and the leader's beside a dead follower.
async fn hang_servers(
    cluster: &Cluster<RealAgent>,
    seed: u64,
    rng: &mut Prng,
) -> Result<(), String> {
    register_instance(CLIENT).await?;

    let leader = cluster.leader().ok_or("there is no leader")?;
    let mut running = SERVERS.to_vec();
    running.sort_by_key(|host| *host != leader);

    let subset = seed % 8;
    let mut hung = Vec::from_iter(
        (0..3)
            .filter(|at| subset >> at & 1 == 1)
            .map(|at| running[at]),
    );
    if hung.is_empty() {
        hung.push(leader);
        cluster.nodes.crash(running.remove(2), Crash::Power);
        KernelWait::after(Duration::from_secs(15)).await;
    }

    let session = insist(
        CLIENT,
        Method::PUT,
        "/v1/session/create",
        &json!({"TTL": "10s"}),
    )
    .await?;
    let renew = format!(
        "session/renew/{}",
        session["ID"].as_str().unwrap_or_default()
    );

    note(format!("{leader} leads, and the disks of {hung:?} hang"));
    let set_hung = |is_hung| {
        for &host in &hung {
            world::with(|w| w.host(host).disk_state.hardware.is_hung = is_hung);
        }
    };
    set_hung(true);

    // Only then is there an election, after which the former leader needs a detour.
    if subset == 1 {
        eventually(Duration::from_secs(5), async || write(CLIENT).await).await?;
        KernelWait::after(Duration::from_secs(4)).await;
        expect_prompt(CLIENT, Method::PUT, &renew).await?;
    }

    // Enough to fill a segment of the log.
    let value = json!("x".repeat(rng.within(1..100_000) as usize));
    for _ in 0..60 {
        let value = value.clone();
        let writing = async move { request(OTHER_CLIENT, Method::PUT, "kv/waits", &value).await };
        drop(cluster.nodes.spawn(NOISY, writing));
        KernelWait::after(Duration::from_secs(1)).await;

        let agent = *rng.pick(&[&running[..], &[CLIENT]].concat());
        expect_dns_answer(agent, rng).await?;
        expect_prompt(agent, Method::GET, "kv/ready").await?;
        expect_prompt(agent, Method::GET, "kv/ready?consistent").await?;
        expect_prompt(agent, Method::PUT, &renew).await?;
    }

    set_hung(false);
    eventually(Duration::from_secs(10), async || write(CLIENT).await).await?;
    expect_prompt(CLIENT, Method::PUT, &renew).await
}

async fn expect_prompt(agent: HostId, method: Method, path: &str) -> Result<(), String> {
    let began = world::now();
    let (status, body) = request(agent, method, path, &Value::Null).await?;
    let took = Duration::from_nanos(world::now() - began);

    if status != 200 || took > Duration::from_secs(1) {
        return Err(format!(
            "{path} at {agent} gets {status} after {took:?}: {body}"
        ));
    }
    Ok(())
}

async fn expect_dns_answer(agent: HostId, rng: &mut Prng) -> Result<(), String> {
    let (name, timeout) = ("web.service.consul", Duration::from_secs(1));

    match dns::ask(agent.addr(DNS), name, DnsTransport::Udp, rng, timeout).await? {
        Some(response) if response.targets.len() == 1 => Ok(()),
        other => Err(format!("DNS at {agent} answers {other:?}")),
    }
}
