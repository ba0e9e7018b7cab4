//! The clients of each zone: one per kind of request, which polls an agent of its zone.

use super::file::WhatIf;
use crate::harness::Nodes;
use crate::harness::dns::{self, DNS, DnsTransport};
use crate::harness::workload::{Connection, HistoryRecorder, KvClient, RequestResult};
use hyper::Method;
use muster_checker::{Action, Mode, Nanos};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sim_record::{HostId, Prng};
use sim_world::runtime::{JoinHandle, KernelWait};
use sim_world::{self as world, now, timeline};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The healthy instances of the service that every agent has.
pub const HEALTH: &str = "/v1/health/service/web?passing";
const FIRST_PORT: u16 = 20_000;
const NXDOMAIN: u8 = 3;

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// A put of the zone's own key.
    Write,
    /// A default read of any zone's key.
    Read,
    /// A read with `?consistent`.
    ConsistentRead,
    /// A read with `?stale`.
    StaleRead,
    /// The healthy instances, over HTTP.
    Health,
    /// The healthy instances, over DNS.
    Dns,
}

impl Request {
    /// All kinds.
    pub const ALL: [Request; 6] = [
        Request::Write,
        Request::Read,
        Request::ConsistentRead,
        Request::StaleRead,
        Request::Health,
        Request::Dns,
    ];

    /// The name in scenario files and tables.
    pub fn name(self) -> String {
        serde_json::to_value(self)
            .ok()
            .and_then(|name| name.as_str().map(str::to_owned))
            .unwrap_or_default()
    }
}

/// The content of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeResult {
    /// A zone, and the number of the write whose value its key holds; `None` if the key is absent.
    Value(usize, Option<usize>),
    /// The instances of these agents are healthy.
    Instances(BTreeSet<HostId>),
}

/// One request.
#[derive(Debug, Clone)]
pub struct Sample {
    /// When the request was sent.
    pub from: Nanos,
    /// When it completed or timed out.
    pub to: Nanos,
    /// The content of the response, if there was one.
    pub shown: Option<ProbeResult>,
}

/// All requests of one client.
#[derive(Debug, Clone)]
pub struct ZoneClient {
    /// Index into [`WhatIf::zones`].
    pub zone: usize,
    /// The kind of request that the client sends.
    pub request: Request,
    /// The client's requests, in order.
    pub samples: Vec<Sample>,
}

/// The port of an agent's instance, which identifies it in responses.
pub fn port_of(agent: HostId) -> u16 {
    FIRST_PORT + agent.0
}

/// Starts all clients. They poll until `end`.
pub fn start(
    story: &Arc<WhatIf>,
    nodes: &Nodes,
    recorder: &HistoryRecorder,
    end: Nanos,
) -> Vec<JoinHandle<ZoneClient>> {
    let start = |(client, (zone, request))| {
        let probe = ZoneClient {
            zone,
            request,
            samples: Vec::new(),
        };
        nodes.spawn(
            WhatIf::programs_of(zone),
            ask_until(probe, client, story.clone(), recorder.clone(), end),
        )
    };
    clients(story).map(start).collect()
}

/// The number of each client, with its zone and its kind of request.
pub fn clients(story: &WhatIf) -> impl Iterator<Item = (u32, (usize, Request))> {
    (1..).zip(
        (0..story.zones.len())
            .flat_map(|zone| story.requests.iter().map(move |request| (zone, *request))),
    )
}

async fn ask_until(
    mut probe: ZoneClient,
    client: u32,
    story: Arc<WhatIf>,
    recorder: HistoryRecorder,
    end: Nanos,
) -> ZoneClient {
    // Clients run beside a client agent, if their zone has one.
    let agent = story
        .agents
        .iter()
        .filter(|it| it.zone == probe.zone)
        .min_by_key(|it| it.is_server)
        .expect("a zone has an agent")
        .host;
    let mut kv_client = KvClient {
        client,
        connection: Connection::new(agent),
        recorder,
        timeout: story.timeout,
    };
    kv_client.connection.of_client(client);
    let mut rng = Prng::new(world::with(|w| w.seed), "probe", client.into());
    KernelWait::after(rng.duration(&(Duration::ZERO..story.every))).await;
    while now() < end {
        let (from, backoff) = (now(), KernelWait::after(story.every));
        let shown = ask(&probe, &story, &mut kv_client, &mut rng).await;
        if probe.request == Request::Dns {
            let (status, text) = if shown.is_some() {
                (Some(200), "DNS query")
            } else {
                (None, "DNS query: no answer")
            };
            world::with(|w| {
                timeline::request_of(
                    w,
                    Some(client),
                    (WhatIf::programs_of(probe.zone), agent),
                    from,
                    status,
                    text.to_owned(),
                )
            });
        }
        probe.samples.push(Sample {
            from,
            to: now(),
            shown,
        });
        backoff.await;
    }
    probe
}

async fn ask(
    probe: &ZoneClient,
    story: &WhatIf,
    kv_client: &mut KvClient,
    rng: &mut Prng,
) -> Option<ProbeResult> {
    let key = |zone: usize| Arc::from(format!("zone/{}", story.zones[zone]));
    let instances = |ports: Vec<u16>| {
        ProbeResult::Instances(
            ports
                .into_iter()
                .map(|port| HostId(port.wrapping_sub(FIRST_PORT)))
                .collect(),
        )
    };
    let mode = match probe.request {
        Request::Read => Mode::Default,
        Request::ConsistentRead => Mode::Consistent,
        Request::StaleRead => Mode::Stale,
        Request::Write => {
            let went = kv_client
                .single(
                    &key(probe.zone),
                    Action::Put {
                        value: probe.samples.len().to_string().into(),
                    },
                )
                .await;
            return (went != RequestResult::Failed)
                .then_some(ProbeResult::Value(probe.zone, Some(probe.samples.len())));
        }
        Request::Health => {
            let reply = kv_client
                .connection
                .ask(Method::GET, HEALTH, Default::default(), story.timeout)
                .await
                .ok()?;
            let rows: Vec<Value> = serde_json::from_slice(&reply.body)
                .ok()
                .filter(|_| reply.status == 200)?;
            return Some(instances(
                rows.iter()
                    .filter_map(|row| row["Service"]["Port"].as_u64()?.try_into().ok())
                    .collect(),
            ));
        }
        Request::Dns => {
            let named = dns::ask(
                kv_client.connection.to().addr(DNS),
                "web.service.consul",
                DnsTransport::Udp,
                rng,
                story.timeout,
            )
            .await
            .ok()??;
            return matches!(named.rcode, 0 | NXDOMAIN)
                .then(|| instances(named.targets.into_iter().map(|(_, port)| port).collect()));
        }
    };
    let zone = rng.below(story.zones.len() as u64) as usize;
    let RequestResult::Answered(found, _) =
        kv_client.single(&key(zone), Action::Get { mode }).await
    else {
        return None;
    };
    Some(ProbeResult::Value(
        zone,
        found.and_then(|found| found.value.parse().ok()),
    ))
}
