//! Building blocks for scripted scenarios, which inject their own faults depending on the cluster's state.

use crate::harness::run::current_plan;
use crate::harness::workload::Connection;
use hyper::Method;
use muster_model::simulation::switches;
use muster_runtime::Runtime;
use serde_json::Value;
use sim_plan::Plan;
use sim_record::{HostId, PlanSyntax, Prng};
use sim_world::runtime::{KernelWait, Sim};
use sim_world::{self as world, Topic, now};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The plan of this run, with the script's hosts.
pub fn plan(servers: &[HostId], clients: &[HostId], users: &[HostId]) -> Plan {
    Plan {
        servers: servers.to_vec(),
        clients: clients.to_vec(),
        users: users.to_vec(),
        ..Plan::clone(&current_plan())
    }
}

/// Like [`plan`], with hosts generated from the seed: at least two client agents and two users.
pub fn generated_plan() -> Plan {
    let mut plan = plan(&[], &[], &[]);
    let latency = plan.latency.clone();
    plan.generate_nodes(None, 2);
    Plan { latency, ..plan }
}

/// Turns a buggify point off for the rest of the run, because its tiny bound rules out what the script checks next.
pub(crate) fn disable_buggify_point(name: &'static str) {
    switches(|run| run.rare.remove(name));
}

/// Writes a file as an operator does, who meets no injected error.
pub(crate) fn put_file(host: HostId, directory: &str, name: &str, content: &[u8]) {
    world::with(|w| {
        let disk = &mut w.host(host).disk_state;
        let hardware = std::mem::take(&mut disk.hardware);
        let written = disk.put(directory, name, content);
        disk.hardware = hardware;
        written.expect("a healthy disk with free space");
    });
}

/// Writes a setting into the configuration that the agent of `host` starts with.
pub fn configure(host: HostId, key: &str, value: Value) {
    if let Some(name) = value.as_str().filter(|_| key == "node_name") {
        let renaming = (now(), host, name.to_owned());
        world::with(|w| w.seen.with(|record| record.names.push(renaming)));
    }

    world::with(|w| {
        w.settings
            .entry(host)
            .or_default()
            .insert(key.to_owned(), value)
    });
}

/// Polls until `condition` holds. Returns false on timeout.
pub async fn until(timeout: Duration, condition: impl Fn() -> bool) -> bool {
    poll_until(POLL_INTERVAL, timeout, condition).await
}

/// Like [`until`], at another interval.
pub(crate) async fn poll_until(
    interval: Duration,
    timeout: Duration,
    condition: impl Fn() -> bool,
) -> bool {
    let end = now() + timeout.as_nanos() as u64;
    while !condition() {
        if now() > end {
            return false;
        }
        KernelWait::after(interval).await;
    }
    true
}

/// A random delay. It is mostly short, so that faults also fall between the steps of one operation.
pub(crate) fn pause(rng: &mut Prng) -> Duration {
    let max = Duration::from_millis(*rng.pick(&[30, 300, 2_000, 6_000]));
    rng.duration(&(Duration::ZERO..max))
}

/// Partitions one host from the others, in both directions.
pub fn cut(one: HostId, others: &[HostId]) {
    relink(one, others, world::Network::cut, "is cut off from");
}

/// Undoes a [`cut`].
pub fn heal(one: HostId, others: &[HostId]) {
    relink(one, others, world::Network::heal, "is connected again to");
}

fn relink(
    one: HostId,
    others: &[HostId],
    change: fn(&mut world::Network, HostId, HostId),
    verb: &str,
) {
    let others: Vec<HostId> = others
        .iter()
        .copied()
        .filter(|other| *other != one)
        .collect();
    world::with(|w| {
        w.note(Topic::Script, format!("{one} {verb} {}", others.words()));
        for other in others {
            change(&mut w.network, one, other);
            change(&mut w.network, other, one);
        }
    });
}

/// Adds a line to the journal.
pub fn note(text: String) {
    world::with(|w| w.note(Topic::Script, sim_record::prose(&text)));
}

/// Retries a request for up to 30 s until it returns 200, and returns its JSON body.
pub async fn insist(
    agent: HostId,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<Value, String> {
    let end = now() + 30_000_000_000;
    loop {
        match Connection::new(agent)
            .ask(
                method.clone(),
                path,
                body.to_string().into(),
                Duration::from_secs(10),
            )
            .await
        {
            Ok(reply) if reply.status == 200 => {
                return Ok(serde_json::from_slice(&reply.body).unwrap_or_default());
            }
            other if now() > end => {
                return Err(format!(
                    "{agent} answers {method} {path} with {:?}",
                    other.map(|reply| reply.body)
                ));
            }
            _ => KernelWait::after(Duration::from_millis(200)).await,
        }
    }
}

/// Sends one request for a path below `/v1/`. Returns the status and the body, which is a string unless it is JSON.
pub async fn request(
    agent: HostId,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<(u16, Value), String> {
    let reply = Connection::new(agent)
        .ask(
            method.clone(),
            &format!("/v1/{path}"),
            body.to_string().into(),
            Duration::from_secs(20),
        )
        .await;
    let reply = reply.map_err(|_| format!("{agent} does not answer {method} {path}"))?;
    Ok((
        reply.status,
        serde_json::from_slice(&reply.body)
            .unwrap_or_else(|_| String::from_utf8_lossy(&reply.body).into()),
    ))
}

/// Repeats `check` every second until it passes. Returns its last error on timeout.
pub async fn eventually(
    timeout: Duration,
    mut check: impl AsyncFnMut() -> Result<(), String>,
) -> Result<(), String> {
    let end = now() + timeout.as_nanos() as u64;
    while let Err(why) = check().await {
        if now() > end {
            return Err(format!("after {timeout:?}, {why}"));
        }
        KernelWait::after(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// Answers one HTTP request in a new task. `body` gets the whole request, and returns JSON or a plain string.
/// The response announces `missing` bytes more than it has.
pub fn respond_once(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    status: u16,
    missing: usize,
    body: impl FnOnce(&str) -> Value + Send + 'static,
) {
    drop(Sim::spawn(muster_runtime::timeout::<Sim, _>(
        Duration::from_secs(180),
        async move {
            let (mut stream, mut request) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut request).await? > 2 {}
            let length = request
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
                .unwrap_or(0);
            (&mut stream)
                .take(length)
                .read_to_string(&mut request)
                .await?;
            let body = body(&request);
            let body = body.as_str().map_or(body.to_string(), str::to_owned);
            stream
                .write_all(
                    format!(
                        "HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{body}",
                        body.len() + missing
                    )
                    .as_bytes(),
                )
                .await
        },
    )));
}
