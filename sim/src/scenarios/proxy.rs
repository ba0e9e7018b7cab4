//! A client connects through its agent's proxy to three instances, whose checks flap while links are cut.
//!
//! P1: while one instance passes, no connection fails or reaches one that has been critical for longer than its limit,
//! and every byte comes back in order. While the proxy's agent has no server, the last known instances go on serving.

use crate::harness::script::{configure, cut, heal, insist, plan};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use muster_runtime::{Runtime, TcpListener, timeout};
use serde_json::json;
use sim_record::{HostId, Prng};
use sim_world::now;
use sim_world::runtime::{KernelWait, Sim};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
const BACKENDS: [HostId; 3] = [HostId(11), HostId(12), HostId(13)];
const FRONT: HostId = HostId(14);
const USER: HostId = HostId(101);
const PORT: u16 = 5432;
/// From a check's result to the proxy: a write and a push.
const BOUND: Duration = Duration::from_secs(1);
/// The limit if an agent on the path must first detect a lost server, and a leader must be elected.
const BOUND_AFTER_CUT: Duration = Duration::from_secs(10);

/// Runs the scenario.
pub async fn proxy() -> Findings {
    let plan = plan(&SERVERS, &[&BACKENDS[..], &[FRONT]].concat(), &[USER]);
    configure(
        FRONT,
        "proxy",
        json!({"listen": FRONT.addr(PORT).to_string(), "service": "db", "token": crate::harness::real_agent::TOKEN}),
    );
    let cluster = Cluster::<RealAgent>::start(&plan);
    BACKENDS
        .into_iter()
        .for_each(|host| drop(cluster.nodes.spawn(host, echo(host))));
    let simulated = cluster
        .nodes
        .spawn(USER, flap_and_connect(Prng::new(plan.seed, "proxy", 0)))
        .await;
    Findings::of_script(
        "P1-healthy-instances",
        simulated.expect("users have no faults"),
    )
}

/// Reads a connection to its end, then answers with all of it and its own number.
async fn echo(host: HostId) {
    let listener = Sim::tcp_listen(host.addr(PORT))
        .await
        .expect("the port is free");
    while let Ok((mut stream, _)) = listener.accept().await {
        drop(Sim::spawn(async move {
            let mut bytes = Vec::new();
            stream.read_to_end(&mut bytes).await?;
            bytes.push(host.0 as u8);
            stream.write_all(&bytes).await
        }));
    }
}

async fn flap_and_connect(mut rng: Prng) -> Result<u64, String> {
    let db = json!({"Name": "db", "Port": PORT, "Check": {"TTL": "1h", "Status": "passing"}});
    for host in BACKENDS {
        insist(host, Method::PUT, "/v1/kv/ready", &db).await?;
        insist(host, Method::PUT, "/v1/agent/service/register", &db).await?;
    }
    KernelWait::after(BOUND_AFTER_CUT).await;
    // One instance always passes, though the proxy may not reach it.
    let (flapping, mut connections) = (&BACKENDS[1..], 0);
    let (mut critical, mut settled) = (BTreeMap::<HostId, u64>::new(), 0);
    for _ in 0..10 {
        let everybody = [&SERVERS[..], &BACKENDS, &[FRONT]].concat();
        let (one, others) = match rng.below(8) {
            0 => (FRONT, SERVERS.to_vec()),
            1 => (*rng.pick(&SERVERS), everybody),
            2 => (FRONT, vec![*rng.pick(flapping)]),
            _ => (FRONT, Vec::new()),
        };
        let (is_alone, lasts) = (
            others == SERVERS,
            rng.millis(200..if others.is_empty() { 3_000 } else { 14_000 })
                .as_nanos() as u64,
        );
        let disturbs = others.contains(&SERVERS[0]);
        cut(one, &others);
        if disturbs {
            settled = now() + BOUND_AFTER_CUT.as_nanos() as u64 + if is_alone { lasts } else { 0 };
        }
        let (host, end) = (*rng.pick(flapping), now() + lasts);
        let verb = if critical.remove(&host).is_some() {
            "pass"
        } else {
            "fail"
        };
        insist(
            host,
            Method::PUT,
            &format!("/v1/agent/check/{verb}/service:db"),
            &json!({}),
        )
        .await?;
        critical.extend((verb == "fail").then(|| (host, now() + BOUND.as_nanos() as u64)));
        // An update that was in flight may have been delayed.
        critical
            .values_mut()
            .filter(|due| **due + lasts >= end)
            .for_each(|due| *due = settled.max(*due));
        while now() < end {
            let (began, reached) = (
                now(),
                connect(&mut rng)
                    .await
                    .map_err(|error| format!("a connection failed: {error}"))?,
            );
            if let Some(due) = critical.get(&reached).filter(|due| began > **due) {
                return Err(format!(
                    "a connection reached {reached} {} ms after its bound",
                    (began - due) / 1_000_000
                ));
            }
            connections += 1;
            KernelWait::after(rng.millis(10..300)).await;
        }
        heal(one, &others);
    }
    Ok(connections)
}

/// Returns the instance that responded.
async fn connect(rng: &mut Prng) -> io::Result<HostId> {
    let length = if rng.chance(20_000) {
        300_000
    } else {
        rng.within(1..200)
    };
    let (sent, mut received): (Vec<u8>, _) =
        ((0..length).map(|at| (at % 251) as u8).collect(), Vec::new());
    let talk = async {
        let mut stream = Sim::tcp_connect(FRONT.addr(PORT)).await?;
        stream.write_all(&sent).await?;
        stream.shutdown().await?;
        stream.read_to_end(&mut received).await
    };
    timeout::<Sim, _>(Duration::from_secs(30), talk)
        .await
        .map_err(io::Error::other)??;
    received
        .pop()
        .filter(|_| received == sent)
        .map(|host| HostId(host.into()))
        .ok_or_else(|| io::Error::other(format!("{} of {length} bytes came back", received.len())))
}
