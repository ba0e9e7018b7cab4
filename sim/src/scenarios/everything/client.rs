//! A client that sends the requests of its plan and records them. It knows nothing of their meaning.

use super::placeholders;
use crate::harness::dns::{self, DnsResponse, DnsTransport};
use crate::harness::real_agent::TOKEN;
use crate::harness::workload::{Connection, NextChunk, NoReply, Reply};
use bytes::Bytes;
use hyper::header::HeaderValue;
use serde_json::{Value, json};
use sim_invariants::api::{ApiCall, ApiResponse, DNS, Url, datacenter_of};
use sim_plan::{Op, Schedule};
use sim_record::{HostId, ImpairedSpan, Impairment, Prng};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Longer than an agent holds a request while there is no leader.
const TIMEOUT: Duration = Duration::from_secs(10);
const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a blocking query that has failed is sent again.
const BACKOFF: Duration = Duration::from_millis(400);

/// A request for it stands for a login at the web UI, and the logout.
pub(super) const LOGIN_PAGE: &str = "/ui/@login";

#[derive(Default)]
struct ClientLog {
    calls: Vec<ApiCall>,
    /// The last archive of each datacenter.
    archives: BTreeMap<String, Bytes>,
}

/// The requests of all clients.
#[derive(Clone, Default)]
pub(super) struct SharedLog(Arc<Mutex<ClientLog>>);

impl SharedLog {
    pub fn take_calls(&self) -> Vec<ApiCall> {
        std::mem::take(&mut self.lock().calls)
    }

    fn lock(&self) -> MutexGuard<'_, ClientLog> {
        self.0.lock().expect("no panic while held")
    }
}

pub(super) struct ApiClient {
    connection: Connection,
    /// When it last sent a request over that connection.
    last_used: u64,
    log: SharedLog,
}

impl ApiClient {
    pub fn new(agent: HostId, log: SharedLog) -> ApiClient {
        ApiClient {
            connection: Connection::new(agent),
            last_used: now(),
            log,
        }
    }

    pub async fn run(mut schedule: Schedule, log: SharedLog) {
        let mut client = ApiClient::new(schedule.plan.servers[0], log);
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
                        .send(&method.0, &placeholders::fill(&path.0, &state), body)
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
        let (agent, url, time) = (self.connection.to(), Url::parse(path), now()..now());
        let process = world::with(|w| w.host(agent).process);
        ApiCall {
            agent,
            process,
            method: method.to_owned(),
            url,
            body: String::new(),
            time,
            response: None,
            known: None,
        }
    }

    fn record(&self, call: ApiCall, response: Option<ApiResponse>) -> Option<Arc<ApiResponse>> {
        let response = response.map(Arc::new);
        self.log.lock().calls.push(ApiCall {
            time: call.time.start..now(),
            response: response.clone(),
            ..call
        });
        response
    }

    pub async fn send(
        &mut self,
        method: &str,
        path: &str,
        body: String,
    ) -> Option<Arc<ApiResponse>> {
        self.exchange(
            ApiCall {
                body,
                ..self.call(method, path)
            },
            path,
            TIMEOUT,
        )
        .await
    }

    async fn exchange(
        &mut self,
        call: ApiCall,
        path: &str,
        timeout: Duration,
    ) -> Option<Arc<ApiResponse>> {
        self.replace_broken_connection();

        match self
            .connection
            .ask(
                call.method.parse().ok()?,
                path,
                call.body.clone().into(),
                timeout,
            )
            .await
        {
            Err(NoReply::NotSent) => None,
            reply => self.record(call, reply.ok().map(response)),
        }
    }

    /// A request on a connection that broke while it was idle would fail, however long ago the fault was. That says
    /// nothing about the agent.
    fn replace_broken_connection(&mut self) {
        let agent = self.connection.to();
        let last_used = std::mem::replace(&mut self.last_used, now());
        let breaks_it = |span: &ImpairedSpan| {
            let breaking = [
                Impairment::Down(agent),
                Impairment::Unreachable(agent),
                Impairment::BrokenConnections(agent),
            ];
            span.time.end >= last_used && breaking.contains(&span.what)
        };

        if world::with(|w| w.impairments.iter().any(breaks_it)) {
            self.connection = Connection::new(agent);
        }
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
            .log
            .lock()
            .archives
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
                drop(self.log.lock().archives.insert(datacenter, reply.body))
            }
            Ok(_) | Err(_) => {}
        }
    }

    async fn watch(&mut self, path: &str, end: u64) {
        let mut known: Option<Arc<ApiResponse>> = None;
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
            let response = self
                .exchange(
                    ApiCall {
                        known: known.clone(),
                        ..self.call("GET", path)
                    },
                    path,
                    wait + TIMEOUT,
                )
                .await;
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
        while let NextChunk::Bytes(bytes) = stream
            .more(Duration::from_nanos(end.saturating_sub(now())))
            .await
        {
            text.push_str(&String::from_utf8_lossy(&bytes));
            while let Some(length) = text.find("\n\n") {
                let block: String = text.drain(..length + 2).collect();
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
                    self.record(
                        read,
                        Some(ApiResponse {
                            status,
                            body: json!([change["Entry"]]),
                            ..ApiResponse::default()
                        }),
                    );
                }
                if let Some(rows) = event.get("Instances").or(event.get("Services")) {
                    self.record(
                        opened.clone(),
                        Some(ApiResponse {
                            status: 200,
                            index,
                            body: rows.clone(),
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
                drop(self.record(call, response.map(|it| records(&it, kind))))
            }
            Err(message) if over == DnsTransport::Tcp || !corrupts() => {
                world::with(|w| w.fail("A1-answer-shape", message))
            }
            Ok(_) | Err(_) => {}
        }
    }
}

fn corrupts() -> bool {
    world::with(|w| {
        w.injected
            .iter()
            .any(|injected| injected.fault.word() == "corrupt")
    })
}

fn response(reply: Reply) -> ApiResponse {
    let header = |name: &str| {
        reply
            .headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    };
    ApiResponse {
        status: reply.status,
        index: header("x-consul-index").parse().unwrap_or(0),
        body: serde_json::from_slice(&reply.body)
            .unwrap_or_else(|_| String::from_utf8_lossy(&reply.body).into()),
        staleness: header("x-consul-lastcontact")
            .parse::<u64>()
            .ok()
            .map(|millis| {
                (millis + header("age").parse::<u64>().unwrap_or(0) * 1_000)
                    .saturating_mul(1_000_000)
            }),
        is_cache_hit: header("x-cache") == "HIT",
        has_own_checks: header("x-muster-own-checks") == "true",
    }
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
