//! Abusive clients. They get no guarantees, but those of the other clients must still hold.

use super::reading_crowd;
use crate::harness::dns::{self, DNS, DnsTransport};
use crate::harness::real_agent::{HTTP, TOKEN};
use crate::harness::workload::Connection;
use hyper::Method;
use muster_runtime::Runtime;
use serde_json::json;
use sim_record::fault::Crowd;
use sim_record::{HostId, Prng};
use sim_world::runtime::{KernelWait, Sim};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_secs(10);
/// The largest value that a key may have.
const HUGE: usize = 512 * 1024;
const FLOOD_BYTES: usize = 100_000;
/// Bytes per second on each link during a flood, except those of the crowd itself.
pub(super) const FLOOD_BANDWIDTH: u32 = 1_000_000;

/// Runs client `number` of the crowd until its task is aborted.
pub(super) async fn member(crowd: Crowd, number: u32, agent: HostId) {
    let (mut rng, mut index) = (Prng::new(0, "crowd", number.into()), "0".to_owned());
    let ask = |method, path: String, body: String| async move {
        Connection::new(agent)
            .ask(method, &path, body.into(), TIMEOUT)
            .await
            .ok()
    };
    loop {
        match crowd {
            Crowd::Watchers if number > 0 => {
                let reply = ask(
                    Method::GET,
                    format!("/v1/health/service/crowd?index={index}"),
                    String::new(),
                )
                .await;
                if let Some(next) = reply.and_then(|reply| {
                    Some(
                        reply
                            .headers
                            .get("x-consul-index")?
                            .to_str()
                            .ok()?
                            .to_owned(),
                    )
                }) {
                    index = next;
                    continue;
                }
            }
            Crowd::Watchers | Crowd::Churn => {
                let id = format!("crowd-{number}");
                ask(
                    Method::PUT,
                    "/v1/agent/service/register".to_owned(),
                    json!({"ID": id, "Name": "crowd"}).to_string(),
                )
                .await;
                ask(
                    Method::PUT,
                    format!("/v1/agent/service/deregister/{id}"),
                    String::new(),
                )
                .await;
            }
            Crowd::Sessions => drop(
                ask(
                    Method::PUT,
                    "/v1/session/create".to_owned(),
                    json!({"TTL": "1s"}).to_string(),
                )
                .await,
            ),
            Crowd::Reconnects => {
                drop(ask(Method::GET, "/v1/status/leader".to_owned(), String::new()).await)
            }
            Crowd::Dns => drop(
                dns::ask(
                    agent.addr(DNS),
                    "consul.service.consul",
                    DnsTransport::Udp,
                    &mut rng,
                    TIMEOUT,
                )
                .await,
            ),
            Crowd::HugeValues => {
                let (path, mark) = (format!("/v1/kv/crowd/{number}"), Sim::random().to_string());
                ask(
                    Method::PUT,
                    path.clone(),
                    "x".repeat(HUGE - mark.len()) + &mark,
                )
                .await;
                ask(Method::DELETE, path, String::new()).await;
            }
            Crowd::Flood => {
                let path = "/v1/kv/crowd/flood".to_owned();
                let reply = ask(Method::PUT, path, "x".repeat(FLOOD_BYTES)).await;
                if reply.is_some_and(|reply| reply.status == 200) {
                    continue;
                }
            }
            Crowd::Tokens => reading_crowd::with_token(number, agent).await,
            Crowd::Filters => reading_crowd::with_filter(number, agent).await,
            Crowd::SlowReaders | Crowd::DeafReaders => {
                drop(dawdle(agent, crowd == Crowd::SlowReaders).await)
            }
        }
        KernelWait::after(Duration::from_secs(1)).await;
    }
}

async fn dawdle(agent: HostId, reads: bool) -> std::io::Result<()> {
    let mut stream = Sim::tcp_connect(agent.addr(HTTP)).await?;
    let request =
        format!("GET /v1/agent/self HTTP/1.1\r\nHost: agent\r\nX-Consul-Token: {TOKEN}\r\n\r\n");
    stream.write_all(request.repeat(500).as_bytes()).await?;
    while !reads || stream.read(&mut [0; 64]).await? > 0 {
        KernelWait::after(Duration::from_millis(100)).await;
    }
    Ok(())
}
