//! The services next to an agent: endpoints for its HTTP checks, and senders of TTL heartbeats.

use super::plan::{CatalogPlan, FIRST_PORT, SilentSpan};
use super::recorder::{CatalogRecorder, now};
use crate::harness::workload::{Connection, NoReply};
use bytes::Bytes;
use hyper::Method;
use muster_model::CheckStatus;
use muster_runtime::{Runtime, TcpListener, sleep};
use sim_plan::catalog::{EndpointBehavior, Probe};
use sim_record::{HostId, Outcome};
use sim_world::runtime::{Sim, tcp};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_REQUEST_BYTES: usize = 4_096;

/// Runs all services of a host until it dies.
pub async fn sidecar(host: HostId, plan: Arc<CatalogPlan>, recorder: CatalogRecorder) {
    for (number, instance) in plan
        .instances
        .iter()
        .enumerate()
        .filter(|(_, instance)| instance.agent == host)
    {
        match instance.probe {
            Probe::Http { .. } | Probe::TunedHttp { .. } => {
                drop(Sim::spawn(endpoint(number, recorder.clone())))
            }
            Probe::Ttl(ttl) => drop(Sim::spawn(send_heartbeats(
                host,
                number,
                ttl,
                plan.clone(),
                recorder.clone(),
            ))),
        }
    }
}

/// The port of an instance's endpoint.
pub fn port(number: usize) -> u16 {
    FIRST_PORT + number as u16
}

async fn endpoint(number: usize, recorder: CatalogRecorder) {
    let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, port(number)));
    let Ok(listener) = Sim::tcp_listen(addr).await else {
        return;
    };
    while let Ok((stream, _)) = listener.accept().await {
        drop(Sim::spawn(answer(stream, number, recorder.clone())));
    }
}

/// Serves one connection. Each request gets the behaviour that is current when it arrives.
async fn answer(mut stream: tcp::Stream, number: usize, recorder: CatalogRecorder) {
    let mut read = Vec::new();
    loop {
        let end = read.windows(4).position(|four| four == b"\r\n\r\n");
        let Some(end) = end else {
            let mut more = [0; 512];
            match stream.read(&mut more).await {
                Ok(1..) if read.len() > MAX_REQUEST_BYTES => return,
                Ok(n @ 1..) => read.extend_from_slice(&more[..n]),
                Ok(0) | Err(_) => return,
            }
            continue;
        };
        read.drain(..end + 4);
        let (status, body) = match recorder.answer(number) {
            EndpointBehavior::Well => ("200 OK", "well"),
            EndpointBehavior::Busy => ("429 Too Many Requests", "busy"),
            EndpointBehavior::Broken => ("500 Internal Server Error", "broken"),
            // Never responds, and waits for the client to leave.
            EndpointBehavior::Mute => {
                while stream.read(&mut [0; 64]).await.is_ok_and(|n| n > 0) {}
                return;
            }
        };
        let text = format!(
            "HTTP/1.1 {status}\r\nContent-Length: {}\r\nContent-Type: text/plain\r\n\r\n{body}",
            body.len()
        );
        if stream.write_all(text.as_bytes()).await.is_err() {
            return;
        }
    }
}

/// Sends about four heartbeats per TTL, except in the planned pauses.
async fn send_heartbeats(
    host: HostId,
    number: usize,
    ttl: Duration,
    plan: Arc<CatalogPlan>,
    recorder: CatalogRecorder,
) {
    let path = format!("/v1/agent/check/pass/service:{}", plan.instances[number].id);
    let mut connection = Connection::new(host);
    loop {
        sleep::<Sim>(ttl / 4).await;
        let passed = recorder.passed();
        if passed > plan.until {
            return;
        }
        if !plan.silences[number]
            .iter()
            .any(|silence| covers(silence, passed))
        {
            let written = recorder.heartbeat(
                number,
                CheckStatus::Passing,
                now() + TIMEOUT.as_nanos() as u64,
            );
            let outcome = match connection
                .ask(Method::PUT, &path, Bytes::new(), TIMEOUT)
                .await
            {
                Ok(reply) if reply.status == 200 => Outcome::Ok(()),
                Ok(_) | Err(NoReply::NotSent) => Outcome::Failed,
                Err(NoReply::Unknown) => Outcome::Unknown,
            };
            recorder.heartbeat_finished(written, outcome);
        }
    }
}

fn covers(silence: &SilentSpan, passed: Duration) -> bool {
    silence.from <= passed && passed < silence.to
}
