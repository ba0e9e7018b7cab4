//! The rows that each benchmark creates and removes, and its requests.

use super::bounded;
use super::connection::{LoadConnection, LoadTarget};
use crate::args::Args;
use crate::client::{Client, QueryParams};
use crate::http::HttpAddress;
use futures_util::FutureExt;
use futures_util::future::join_all;
use muster_dns::{OwnedName, PLAIN_UDP, RecordType, question};
use muster_model::is_dns_label;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, UdpSocket, os_text, sleep, timeout};
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// An agent holds a request for 7 s during an election.
const HTTP_TIMEOUT: Duration = Duration::from_secs(15);
/// The time allowed for each byte in flight: 1 Mbit/s.
const BYTE_TIME: Duration = Duration::from_micros(8);
/// An upper estimate for the JSON of one instance, or for the headers of one exchange.
const ROW_BYTES: usize = 1_500;
const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the new rows may take to reach a stale reader.
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(3);
const SETUP_CONNECTIONS: usize = 16;
/// The network that RFC 2544 reserves for benchmarks. Nothing connects to the instances.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BenchKind {
    Kv,
    Health,
    Dns,
    Watch,
}

pub(super) struct Workload {
    pub description: String,
    kind: BenchKind,
    target: Arc<LoadTarget>,
    /// Of the key prefix, or of the node and the service. It is random, so that the cleanup removes nothing else.
    pub name: String,
    connections: usize,
    instances: usize,
    /// The paths to request, in turn.
    paths: Vec<String>,
    /// The query string of a read.
    query: String,
    value: Vec<u8>,
    write_percent: u64,
    dns: (OwnedName, Option<SocketAddr>),
    may_have_rows: AtomicBool,
}

async fn within(
    limit: Duration,
    request: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    timeout::<Tokio, _>(limit, request)
        .await
        .unwrap_or_else(|_| Err(format!("no response within {limit:?}")))
}

impl Workload {
    pub fn parse(
        kind: BenchKind,
        args: &Args,
        client: &Client<'_>,
    ) -> Result<Arc<Workload>, String> {
        let invalid = |flag, rule| {
            format!(
                "invalid value {:?} for flag -{flag}: must be {rule}",
                args.value(flag).unwrap_or_default()
            )
        };
        let name = format!(
            "{}-{:012x}",
            args.value("prefix").unwrap_or("muster-bench"),
            Tokio::random() >> 16
        );
        if !is_dns_label(&name) || name.starts_with(['-', '_']) {
            return Err(invalid("prefix", "a DNS label of up to 50 characters"));
        }
        let mode = match (args.is_on("stale"), args.is_on("consistent")) {
            (true, true) => return Err("-stale and -consistent cannot both be given".to_owned()),
            (true, false) => Some("stale"),
            (false, is_consistent) => is_consistent.then_some("consistent"),
        };
        let (connections, instances) = (
            bounded(args, "connections", 16, 1..=20_000)? as usize,
            bounded(args, "instances", 3, 1..=10_000)? as usize,
        );
        let (keys, size) = (
            bounded(args, "keys", 100, 1..=1_000_000)?,
            bounded(args, "value-size", 256, 0..=512 << 10)? as usize,
        );
        let (write_percent, key) = (bounded(args, "writes", 0, 0..=100)?, |number| {
            format!("/v1/kv/{name}/{number}")
        });
        let (what, paths, flag) = match kind {
            BenchKind::Kv => (
                format!("{keys} keys of {size} bytes, {write_percent} % writes"),
                (0..keys).map(key).collect(),
                None,
            ),
            BenchKind::Watch => ("one watched key".to_owned(), vec![key(0)], Some("raw")),
            BenchKind::Health => (
                format!("health of {instances} instances"),
                vec![format!("/v1/health/service/{name}")],
                Some("passing"),
            ),
            BenchKind::Dns => (
                format!("A records of {instances} instances"),
                Vec::new(),
                None,
            ),
        };
        let dns_name = OwnedName::parse(&format!(
            "{name}.service.{}",
            args.value("domain").unwrap_or("consul")
        ));
        let dns_address = args
            .value("dns-addr")
            .map(str::parse)
            .transpose()
            .map_err(|_| invalid("dns-addr", "IP:PORT"))?;
        Ok(Arc::new(Workload {
            description: format!(
                "{what}, {}{connections} connections",
                mode.map(|mode| format!("{mode} reads, "))
                    .unwrap_or_default()
            ),
            target: LoadTarget::new(
                client.endpoint(),
                &client.request("GET", "", QueryParams::default(), Vec::new()),
            ),
            query: flag
                .into_iter()
                .chain(mode)
                .fold(QueryParams::default(), |query, flag| query.with(flag, true))
                .0,
            // Random, so that compression does not flatter the result.
            value: (0..size).map(|_| Tokio::random() as u8).collect(),
            dns: (
                dns_name.ok_or_else(|| invalid("domain", "a DNS name"))?,
                dns_address,
            ),
            may_have_rows: AtomicBool::new(false),
            kind,
            name,
            connections,
            instances,
            paths,
            write_percent,
        }))
    }

    /// Grows with what all connections have in flight, because they share one link.
    fn http_timeout(&self) -> Duration {
        let body = if self.has_keys() {
            self.value.len() * 4 / 3
        } else {
            self.instances * ROW_BYTES
        };
        HTTP_TIMEOUT + BYTE_TIME * (body + ROW_BYTES) as u32 * self.connections as u32
    }

    fn has_keys(&self) -> bool {
        matches!(self.kind, BenchKind::Kv | BenchKind::Watch)
    }

    /// Creates the rows, and returns clients that have each completed a request. It never abandons a write, which
    /// could otherwise be applied after the cleanup.
    pub async fn prepare(
        self: &Arc<Self>,
        interrupted: &mut (impl Future<Output = ()> + Unpin),
    ) -> Result<Vec<LoadClient>, String> {
        let mut go_on = || {
            (&mut *interrupted)
                .now_or_never()
                .map_or(Ok(()), |()| Err("interrupted".to_owned()))
        };
        let mut writers: Vec<_> = (0..SETUP_CONNECTIONS.min(self.connections))
            .map(|_| LoadConnection::new(&self.target))
            .collect();
        within(
            HTTP_TIMEOUT,
            writers[0].exchange(&["GET /v1/status/leader"], &[]),
        )
        .await?;
        let rows = if self.has_keys() {
            self.paths.len()
        } else {
            self.instances
        };
        for first in (0..rows).step_by(writers.len()) {
            let writes = writers
                .iter_mut()
                .zip(first..rows)
                .map(|(writer, row)| self.create(writer, row));
            join_all(writes)
                .await
                .into_iter()
                .collect::<Result<(), _>>()
                .and_then(|()| go_on())?;
        }
        drop(writers);
        let mut clients = Vec::new();
        for _ in 0..if self.kind == BenchKind::Watch {
            1
        } else {
            self.connections
        } {
            let socket = if self.kind == BenchKind::Dns {
                Some(self.dns_socket().await?)
            } else {
                None
            };
            clients.push(LoadClient {
                workload: self.clone(),
                http: LoadConnection::new(&self.target),
                socket,
                watchers: Vec::new(),
                sent: 0,
            });
        }
        for group in clients.chunks_mut(4 * SETUP_CONNECTIONS) {
            join_all(group.iter_mut().map(LoadClient::warm_up))
                .await
                .into_iter()
                .collect::<Result<(), _>>()
                .and_then(|()| go_on())?;
        }
        Ok(clients)
    }

    async fn create(&self, writer: &mut LoadConnection, row: usize) -> Result<(), String> {
        let (id, address) = (
            format!("{}-{row}", self.name),
            Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + row as u32),
        );
        let (path, body) = match self.has_keys() {
            true => (self.paths[row].as_str(), self.value.clone()),
            false => {
                let service =
                    json!({"ID": id, "Service": self.name, "Address": address, "Port": 80});
                let check =
                    json!({"CheckID": id, "Name": "bench", "ServiceID": id, "Status": "passing"});
                (
                    "/v1/catalog/register",
                    json!({"Node": self.name, "Address": FIRST_ADDRESS, "Service": service, "Check": check}).to_string().into(),
                )
            }
        };
        let written = within(self.http_timeout(), writer.exchange(&["PUT ", path], &body)).await;
        self.may_have_rows.fetch_or(
            !(400..500).contains(&writer.response.status),
            Ordering::Relaxed,
        );
        written
    }

    pub async fn clean_up(&self) -> Result<(), String> {
        if !self.may_have_rows.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (line, body) = match self.has_keys() {
            true => (
                format!("DELETE /v1/kv/{}/?recurse", self.name),
                String::new(),
            ),
            false => (
                "PUT /v1/catalog/deregister".to_owned(),
                json!({"Node": self.name}).to_string(),
            ),
        };
        let removed = within(
            HTTP_TIMEOUT,
            LoadConnection::new(&self.target).exchange(&[&line], body.as_bytes()),
        )
        .await;
        removed.map_err(|why| {
            format!("Error cleaning up: {why}. To remove what is left, send {line} {body}")
        })
    }

    async fn dns_socket(&self) -> Result<(<Tokio as Runtime>::UdpSocket, SocketAddr), String> {
        let server = match (self.dns.1, &self.target.address) {
            (Some(given), _) => given,
            (None, HttpAddress::Unix(_)) => (Ipv4Addr::LOCALHOST, 8600).into(),
            (None, HttpAddress::Tcp { host, .. }) => (
                Tokio::resolve(host)
                    .await
                    .into_iter()
                    .flatten()
                    .min()
                    .ok_or("the agent's host has no address: give -dns-addr")?,
                8600,
            )
                .into(),
        };
        let (any, failed): (IpAddr, _) = (
            if server.is_ipv4() {
                Ipv4Addr::UNSPECIFIED.into()
            } else {
                Ipv6Addr::UNSPECIFIED.into()
            },
            |error| format!("{server}: {}", os_text(&error)),
        );
        let socket = Tokio::udp_bind((any, 0).into()).await.map_err(failed)?;
        UdpSocket::connect(&socket, server).await.map_err(failed)?;
        Ok((socket, server))
    }
}

/// Sends one request at a time.
pub(super) struct LoadClient {
    workload: Arc<Workload>,
    http: LoadConnection,
    socket: Option<(<Tokio as Runtime>::UdpSocket, SocketAddr)>,
    /// Each has a blocking query open.
    watchers: Vec<LoadConnection>,
    sent: u64,
}

impl LoadClient {
    async fn warm_up(&mut self) -> Result<(), String> {
        let deadline = Tokio::now() + WARM_UP_TIMEOUT;
        loop {
            match self.send(0).await {
                Err(_) if Tokio::now() < deadline => sleep::<Tokio>(WARM_UP_TIMEOUT / 30).await,
                sent => return sent,
            }
        }
    }

    /// Sends the request with this number, and checks that the response has the rows.
    pub async fn send(&mut self, request: u64) -> Result<(), String> {
        self.sent += 1;
        match self.workload.kind {
            BenchKind::Dns => within(DNS_TIMEOUT, self.resolve()).await.map_err(|why| {
                format!("DNS: {why}. Check -dns-addr, -domain and the agent's DNS token")
            }),
            BenchKind::Watch => within(self.workload.http_timeout(), self.notify()).await,
            BenchKind::Kv | BenchKind::Health => {
                within(self.workload.http_timeout(), self.request(request)).await
            }
        }
    }

    async fn request(&mut self, request: u64) -> Result<(), String> {
        let Workload {
            paths,
            query,
            value,
            write_percent,
            connections,
            ..
        } = &*self.workload;
        let path = &paths[request as usize % paths.len()];
        // Each client writes its share, and not all in the same turn.
        let phase = request % *connections as u64 * 100 / *connections as u64;
        if (self.sent * write_percent + phase) % 100 < *write_percent {
            // A write of an unchanged value is cheaper.
            let fresh: Vec<u8> = request
                .to_le_bytes()
                .iter()
                .chain(value)
                .take(value.len())
                .copied()
                .collect();
            return self.http.exchange(&["PUT ", path], &fresh).await;
        }
        self.http.exchange(&["GET ", path, query], &[]).await?;
        if self.http.response.body.trim_ascii() == b"[]" {
            Err("the response is an empty list".to_owned())
        } else {
            Ok(())
        }
    }

    async fn resolve(&mut self) -> Result<(), String> {
        let ((socket, server), mut reply) =
            (self.socket.as_ref().ok_or("no socket")?, [0; PLAIN_UDP]);
        let (query, failed) = (
            question(
                self.sent as u16,
                self.workload.dns.0.as_name(),
                RecordType::A,
            ),
            |error| format!("{server}: {}", os_text(&error)),
        );
        UdpSocket::send_to(socket, &query, *server)
            .await
            .map_err(failed)?;
        // Another ID is the late response to a query that timed out.
        while UdpSocket::recv_from(socket, &mut reply)
            .await
            .map_err(failed)?
            .0
            < 12
            || reply[..2] != query[..2]
        {}
        match (reply[3] & 0xf, [reply[6], reply[7]]) {
            (0, answers) if answers != [0, 0] => Ok(()),
            (code, _) => Err(format!(
                "{server} returned no address, with the response code {code}"
            )),
        }
    }

    /// Writes the key, and waits until every watcher has the new value and has sent its next query.
    async fn notify(&mut self) -> Result<(), String> {
        let (
            Workload {
                paths,
                query,
                connections,
                target,
                ..
            },
            value,
        ) = (&*self.workload, self.sent.to_string());
        // Taken, so that an error closes them all.
        let mut watchers = std::mem::take(&mut self.watchers);
        while watchers.len() < *connections {
            watchers
                .push_mut(LoadConnection::new(target))
                .send(&["GET ", &paths[0], query], &[])
                .await?;
        }
        self.http
            .exchange(&["PUT ", &paths[0]], value.as_bytes())
            .await?;
        for watcher in &mut watchers {
            while watcher.response.body != value.as_bytes() {
                watcher.receive().await?;
                let index = watcher
                    .response
                    .index
                    .ok_or("the response has no X-Consul-Index")?
                    .to_string();
                watcher
                    .send(&["GET ", &paths[0], query, "&index=", &index], &[])
                    .await?;
            }
        }
        self.watchers = watchers;
        Ok(())
    }
}
