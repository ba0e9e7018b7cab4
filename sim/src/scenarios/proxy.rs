//! A program connects through its agent's proxy to three instances, whose checks flap while links are cut.
//!
//! P1: while one instance passes, no connection fails or reaches one that has been critical for longer than its bound,
//! and every byte comes back in order. While the proxy's agent has no server, the last known instances go on serving.

use crate::harness::cluster::Cluster;
use crate::harness::findings::Findings;
use crate::harness::real_agent::WholeAgent;
use crate::harness::script::{configure, cut, insist, mend, plan};
use crate::record::Who;
use crate::record::prng::Draws;
use crate::world::now;
use crate::world::runtime::{KernelWait, Sim};
use hyper::Method;
use muster::runtime::{Runtime, TcpListener, timeout};
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SERVERS: [Who; 3] = [Who(1), Who(2), Who(3)];
const BACKENDS: [Who; 3] = [Who(11), Who(12), Who(13)];
const FRONT: Who = Who(14);
const USER: Who = Who(101);
const PORT: u16 = 5432;
/// From a check's verdict to the proxy: a write and a push.
const BOUND: Duration = Duration::from_secs(1);
/// The same if an agent on the way first has to notice that its server is gone, and a leader has to be elected.
const BOUND_AFTER_CUT: Duration = Duration::from_secs(10);

/// Plays one run.
pub async fn proxy() -> Findings {
    let plan = plan(&SERVERS, &[&BACKENDS[..], &[FRONT]].concat(), &[USER]);
    configure(FRONT, "proxy", json!({"listen": FRONT.addr(PORT).to_string(), "service": "db", "token": crate::harness::real_agent::TOKEN}));
    let cluster = Cluster::<WholeAgent>::start(&plan);
    BACKENDS.into_iter().for_each(|who| drop(cluster.nodes.spawn(who, echo(who))));
    let played = cluster.nodes.spawn(USER, flap_and_connect(Draws::new(plan.seed, "proxy", 0))).await;
    Findings::of_script("P1-healthy-instances", played.expect("users have no faults"))
}

/// Reads a connection to its end, then answers with all of it and its own number.
async fn echo(who: Who) {
    let listener = Sim::tcp_listen(who.addr(PORT)).await.expect("the port is free");
    while let Ok((mut stream, _)) = listener.accept().await {
        drop(Sim::spawn(async move {
            let mut bytes = Vec::new();
            stream.read_to_end(&mut bytes).await?;
            bytes.push(who.0);
            stream.write_all(&bytes).await
        }));
    }
}

async fn flap_and_connect(mut draws: Draws) -> Result<u64, String> {
    let db = json!({"Name": "db", "Port": PORT, "Check": {"TTL": "1h", "Status": "passing"}});
    for who in BACKENDS {
        insist(who, Method::PUT, "/v1/kv/ready", &db).await?;
        insist(who, Method::PUT, "/v1/agent/service/register", &db).await?;
    }
    KernelWait::after(BOUND_AFTER_CUT).await;
    // One always passes, though the proxy may not reach it.
    let (flapping, mut connections) = (&BACKENDS[1..], 0);
    let (mut critical, mut settled) = (BTreeMap::<Who, u64>::new(), 0);
    for _ in 0..10 {
        let everybody = [&SERVERS[..], &BACKENDS, &[FRONT]].concat();
        let (one, others) = match draws.below(8) {
            0 => (FRONT, SERVERS.to_vec()),
            1 => (*draws.pick(&SERVERS), everybody),
            2 => (FRONT, vec![*draws.pick(flapping)]),
            _ => (FRONT, Vec::new()),
        };
        let (is_alone, lasts) = (others == SERVERS, draws.millis(200..if others.is_empty() { 3_000 } else { 14_000 }).as_nanos() as u64);
        let disturbs = others.contains(&SERVERS[0]);
        cut(one, &others);
        if disturbs {
            settled = now() + BOUND_AFTER_CUT.as_nanos() as u64 + if is_alone { lasts } else { 0 };
        }
        let (who, end) = (*draws.pick(flapping), now() + lasts);
        let verb = if critical.remove(&who).is_some() { "pass" } else { "fail" };
        insist(who, Method::PUT, &format!("/v1/agent/check/{verb}/service:db"), &json!({})).await?;
        critical.extend((verb == "fail").then(|| (who, now() + BOUND.as_nanos() as u64)));
        // News that was still on its way may have been held up.
        critical.values_mut().filter(|due| **due + lasts >= end).for_each(|due| *due = settled.max(*due));
        while now() < end {
            let (began, reached) = (now(), connect(&mut draws).await.map_err(|error| format!("a connection failed: {error}"))?);
            if let Some(due) = critical.get(&reached).filter(|due| began > **due) {
                return Err(format!("a connection reached {reached} {} ms after its bound", (began - due) / 1_000_000));
            }
            connections += 1;
            KernelWait::after(draws.millis(10..300)).await;
        }
        mend(one, &others);
    }
    Ok(connections)
}

/// Says which instance answered.
async fn connect(draws: &mut Draws) -> io::Result<Who> {
    let length = if draws.chance(20_000) { 300_000 } else { draws.within(1..200) };
    let (sent, mut received): (Vec<u8>, _) = ((0..length).map(|at| (at % 251) as u8).collect(), Vec::new());
    let talk = async {
        let mut stream = Sim::tcp_connect(FRONT.addr(PORT)).await?;
        stream.write_all(&sent).await?;
        stream.shutdown().await?;
        stream.read_to_end(&mut received).await
    };
    timeout::<Sim, _>(Duration::from_secs(30), talk).await.map_err(io::Error::other)??;
    received
        .pop()
        .filter(|_| received == sent)
        .map(Who)
        .ok_or_else(|| io::Error::other(format!("{} of {length} bytes came back", received.len())))
}
