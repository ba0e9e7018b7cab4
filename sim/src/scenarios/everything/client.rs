//! A client that sends the requests of its plan. It knows nothing of their meaning.

use super::placeholders;
use crate::harness::dns::{self, DnsResponse, DnsTransport};
use crate::harness::real_agent::TOKEN;
use crate::harness::workload::{Connection, NextChunk, calls};
use bytes::Bytes;
use hyper::header::HeaderValue;
use serde_json::{Value, json};
use sim_invariants::api::{ApiCall, ApiResponse, DNS, Url, datacenter_of};
use sim_plan::{Op, Schedule};
use sim_record::Prng;
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longer than an agent holds a request while there is no leader.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a blocking query that has failed is sent again.
const BACKOFF: Duration = Duration::from_millis(400);

/// A request for it stands for a login at the web UI, and the logout.
pub(super) const LOGIN_PAGE: &str = "/ui/@login";

/// The last archive of each datacenter.
pub(super) type SharedArchives = Arc<Mutex<BTreeMap<String, Bytes>>>;

pub(super) struct ApiClient {
    connection: Connection,
    archives: SharedArchives,
}

impl ApiClient {
    pub async fn run(mut schedule: Schedule, archives: SharedArchives) {
        let mut client = ApiClient {
            connection: Connection::new(schedule.plan.servers[0]),
            archives,
        };
        while let Some((step, mut rng)) = schedule.next().await {
            client.connection.turn_to(step.agent);
            let datacenter = |path: &str| {
                Url::parse(path)
                    .param("dc")
                    .unwrap_or(datacenter_of(step.agent))
                    .to_owned()
            };
            match &step.op {
                Op::Request(method, path, body) if path.0.starts_with("/v1/snapshot") => {
                    client
                        .snapshot(&method.0, &path.0, &body.0, datacenter(&path.0))
                        .await;
                }
                Op::Request(_, path, _) if &*path.0 == LOGIN_PAGE => client.log_in_and_out().await,
                // The model knows no HTML. The laws on states check the queries behind the page.
                Op::Request(_, path, _) if path.0.starts_with("/ui/") => {
                    _ = client
                        .connection
                        .ask(hyper::Method::GET, &path.0, Bytes::new(), TIMEOUT)
                        .await;
                }
                Op::Request(method, path, body) => {
                    let state = placeholders::recent_state(&datacenter(&path.0), &mut rng);
                    let body = if &*body.0 == "-" {
                        String::new()
                    } else {
                        placeholders::fill(&body.0, &state)
                    };
                    client
                        .send(
                            &method.0,
                            &placeholders::fill(&path.0, &state),
                            body,
                            TIMEOUT,
                        )
                        .await;
                }
                Op::Follow(path, lasts) => {
                    let path = placeholders::fill(
                        &path.0,
                        &placeholders::recent_state(&datacenter(&path.0), &mut rng),
                    );
                    let end = now() + lasts.as_nanos() as u64;
                    if Url::parse(&path).has("stream") {
                        client.stream(&path, end).await
                    } else {
                        client.watch(&path, end).await
                    }
                }
                Op::Resolve(name) => client.resolve(&name.0, &mut rng).await,
                _ => unreachable!("plans are checked for the operations of their programs"),
            }
        }
    }

    /// A call that begins now.
    fn call(&self, method: &str, path: &str) -> ApiCall {
        calls::begin(self.connection.to(), method, path)
    }

    async fn send(
        &mut self,
        method: &str,
        path: &str,
        body: String,
        timeout: Duration,
    ) -> Option<ApiResponse> {
        // Its requests may then be required to succeed.
        if self.connection.may_be_broken() {
            self.connection.close();
        }

        let method = method.parse().ok()?;
        let reply = self.connection.ask(method, path, body.into(), timeout);
        reply.await.ok().as_ref().map(calls::response_of)
    }

    /// The laws on states check what this does to the replicas.
    async fn log_in_and_out(&mut self) {
        let mut headers = hyper::HeaderMap::new();
        headers.insert("sec-fetch-site", HeaderValue::from_static("same-origin"));

        let logout = format!("{LOGIN_PAGE}?do=logout");
        for (path, form) in [
            (LOGIN_PAGE, format!("token={TOKEN}")),
            (&logout, String::new()),
        ] {
            let posted = self.connection.ask_with(
                hyper::Method::POST,
                path,
                headers.clone(),
                form.into(),
                TIMEOUT,
            );
            let cookie = posted
                .await
                .ok()
                .and_then(|reply| reply.headers.get("set-cookie").cloned());
            let Some(cookie) = cookie else { return };
            headers.insert("cookie", cookie);
        }
    }

    /// Saves an archive, or restores `$archive(DC)` or `$damaged(DC)`. The log shows the effect.
    async fn snapshot(&mut self, method: &str, path: &str, body: &str, datacenter: String) {
        let (kind, source) = body
            .trim_end_matches(')')
            .split_once('(')
            .unwrap_or_default();
        let mut archive = self
            .archives
            .lock()
            .expect("no panic while held")
            .get(source)
            .map(|archive| archive.to_vec())
            .unwrap_or_default();
        if kind == "$damaged" {
            archive.truncate(archive.len().saturating_sub(9));
        }
        let Ok(method) = method.parse() else { return };
        match self
            .connection
            .ask(method, path, archive.into(), TIMEOUT)
            .await
        {
            Ok(reply) if reply.status == 200 && source.is_empty() => {
                let mut archives = self.archives.lock().expect("no panic while held");
                archives.insert(datacenter, reply.body);
            }
            Ok(_) | Err(_) => {}
        }
    }

    async fn watch(&mut self, path: &str, end: u64) {
        let mut known: Option<ApiResponse> = None;
        while let Some(wait) = end
            .checked_sub(now())
            .map(Duration::from_nanos)
            .filter(|wait| wait.as_millis() > 0)
        {
            let separator = if path.contains('?') { '&' } else { '?' };
            let blocking = known.as_ref().map(|known| {
                format!(
                    "{path}{separator}index={}&wait={}ms",
                    known.index,
                    wait.as_millis()
                )
            });
            let path = blocking.as_deref().unwrap_or(path);
            let response = self.send("GET", path, String::new(), wait + TIMEOUT).await;
            match response {
                Some(response) if response.index > 0 && matches!(response.status, 200 | 404) => {
                    known = Some(response)
                }
                // After an error, a client reads again without an index.
                _ => {
                    known = None;
                    KernelWait::after(BACKOFF).await;
                }
            }
        }
    }

    /// Records each event as the read that must give the same rows.
    async fn stream(&mut self, path: &str, end: u64) {
        let (opened, mut text) = (self.call("GET", path), String::new());
        let Ok(mut stream) = Connection::follow(opened.agent, path, &[], TIMEOUT).await else {
            return;
        };
        let mut is_marked = false;
        while let NextChunk::Bytes(bytes) = stream
            .more(Duration::from_nanos(end.saturating_sub(now())))
            .await
        {
            text.push_str(&String::from_utf8_lossy(&bytes));
            while let Some(length) = text.find("\n\n") {
                let block: String = text.drain(..length + 2).collect();
                let has_own_checks =
                    std::mem::replace(&mut is_marked, block.starts_with(": own checks"));
                let event = block
                    .split_once("data: ")
                    .filter(|_| block.contains("event: change"));
                let Some(event) =
                    event.and_then(|(_, json)| serde_json::from_str::<Value>(json).ok())
                else {
                    continue;
                };
                let index = event["Index"].as_u64().unwrap_or(0);
                for change in event["Changes"].as_array().into_iter().flatten() {
                    let mut read = opened.clone();
                    read.url.path = format!("kv/{}", change["Key"].as_str().unwrap_or_default());
                    read.url.params.push(("at".to_owned(), index.to_string()));
                    let status = if change["Deleted"] == true { 404 } else { 200 };
                    record(
                        read,
                        Some(ApiResponse {
                            status,
                            body: json!([change["Entry"]]),
                            ..ApiResponse::default()
                        }),
                    );
                }
                if let Some(rows) = event.get("Instances").or(event.get("Services")) {
                    record(
                        opened.clone(),
                        Some(ApiResponse {
                            status: 200,
                            index,
                            body: rows.clone(),
                            has_own_checks,
                            ..ApiResponse::default()
                        }),
                    );
                }
            }
        }
    }

    async fn resolve(&mut self, name: &str, rng: &mut Prng) {
        let (call, is_node) = (self.call(DNS, name), name.contains(".node."));
        let kind = if name.ends_with(".arpa") {
            dns::PTR
        } else if is_node {
            dns::A
        } else {
            dns::SRV
        };
        let (question, over) = (
            (name, kind),
            *rng.pick(&[DnsTransport::Udp, DnsTransport::Tcp]),
        );
        match dns::lookup(
            call.agent.addr(dns::DNS),
            question,
            over,
            rng.below(65_536) as u16,
            DNS_TIMEOUT,
        )
        .await
        {
            // A bit that flips in a datagram is no fault of the agent.
            Ok(response) if over == DnsTransport::Tcp || !corrupts() => {
                record(call, response.map(|it| records(&it, kind)));
            }
            Err(message) if over == DnsTransport::Tcp || !corrupts() => {
                world::with(|w| w.fail("A1-answer-shape", message))
            }
            Ok(_) | Err(_) => {}
        }
    }
}

/// Records an event of a stream or a DNS query, which no [`Connection`] sees as a request.
fn record(call: ApiCall, response: Option<ApiResponse>) {
    calls::end(call, response.map(Arc::new));
}

fn corrupts() -> bool {
    world::with(|w| {
        w.injected
            .iter()
            .any(|injected| injected.fault.word() == "corrupt")
    })
}

fn records(response: &DnsResponse, kind: u16) -> ApiResponse {
    let address = |name: &str| {
        response
            .addresses
            .iter()
            .find(|(owner, ..)| owner.eq_ignore_ascii_case(name))
            .map(|(_, ip, _)| ip.to_string())
            .or_else(|| {
                let mut all = response.ipv6_addresses.iter();
                let (_, ip) = all.find(|(owner, _)| owner.eq_ignore_ascii_case(name))?;
                Some(ip.to_string())
            })
    };
    let body = match kind {
        dns::A | dns::PTR => response
            .answers
            .iter()
            .filter_map(|record| Some(record.split_once(' ')?.1.to_lowercase()))
            .collect(),
        _ => response
            .services
            .iter()
            .map(|(target, port, _)| format!("{}:{port}", address(target).unwrap_or_default()))
            .collect(),
    };
    ApiResponse {
        status: response.rcode.into(),
        body,
        ..ApiResponse::default()
    }
}
