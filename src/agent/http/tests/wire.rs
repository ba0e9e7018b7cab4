//! A raw HTTP client, and a loopback server for it.

use super::local::Local;
use crate::http::routes::ROUTES;
use crate::http::{Http, HttpSettings, LiveHttpSettings, ResponseDeadline};
use crate::support::connections::ConnectionPhase;
use arc_swap::ArcSwap;
use muster_api::json::Layout;
use muster_config::TelemetryTuning;
use muster_runtime::tokio::{Tokio, virtual_time};
use muster_runtime::{Runtime, TcpListener, sleep, timeout};
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A server on a free port of loopback.
pub(super) struct Served {
    pub(super) addr: SocketAddr,
    pub(super) backend: Local,
    pub(super) http: Http<Tokio, Local>,
}

pub(super) fn settings() -> HttpSettings {
    HttpSettings {
        layout: Layout::Compact,
        telemetry: TelemetryTuning {
            prometheus: true,
            prefix: "consul".to_owned(),
            hostname: Some("box".to_owned()),
            ..TelemetryTuning::default()
        },
        kv_max_value_size: 524_288,
        audit_scope: Default::default(),
        txn_max_ops: 128,
        txn_max_req_len: 524_288,
        live: live(|_| {}),
        max_header_bytes: 1 << 20,
        deadline: ResponseDeadline::new(Duration::from_secs(7), true),
        ui: None,
        blocked: vec![],
        writers: vec![],
        discovery_max_stale: None,
        coordinates: true,
        place: muster_query::CallerPlace::new(
            muster_model::NodeName::parse("n1").unwrap(),
            Default::default(),
        ),
        allow_unprintable: false,
    }
}

/// The default reloadable settings, modified by `change`.
pub(super) fn live(change: impl FnOnce(&mut LiveHttpSettings)) -> Arc<ArcSwap<LiveHttpSettings>> {
    let mut live = LiveHttpSettings {
        allowed_hosts: Vec::new(),
        max_connections_per_client: 200,
        tls_handshake: Duration::from_secs(5),
        enable_debug: false,
        metric_filter: Default::default(),
        response_headers: vec![],
    };
    change(&mut live);
    Arc::new(ArcSwap::from_pointee(live))
}

/// Runs `test` against a server.
pub(super) fn serve<F: Future<Output = ()>>(
    settings: HttpSettings,
    test: impl FnOnce(Served) -> F,
) {
    Tokio::block_on(with_server(settings, test));
}

/// The same on virtual time, which passes only in [`pass`]. Everything else happens in [`at_standstill`].
pub(super) fn serve_on_virtual_time<F: Future<Output = ()>>(
    settings: HttpSettings,
    test: impl FnOnce(Served) -> F,
) {
    virtual_time::block_on(with_server(settings, test));
}

async fn with_server<F: Future<Output = ()>>(
    settings: HttpSettings,
    test: impl FnOnce(Served) -> F,
) {
    let listener = Tokio::tcp_listen(SocketAddr::from(([127, 0, 0, 1], 0)))
        .await
        .unwrap();
    let backend = Local::new();
    let http = Http::new(settings, backend.clone());
    let served = Served {
        addr: TcpListener::local_addr(&listener).unwrap(),
        backend,
        http: http.clone(),
    };

    let accepting = Tokio::spawn(async move { http.serve(listener, None).await });
    test(served).await;
    drop(accepting);
}

/// Awaits `work` while virtual time stands still, so that it can wait for sockets.
pub(super) async fn at_standstill<F: Future>(work: F) -> F::Output {
    // tokio holds the clock while a blocking task runs.
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    let holding = Tokio::spawn_blocking(move || ended.recv_timeout(Duration::from_secs(30)));

    tokio::select! {
        biased;
        _ = holding => panic!("it waits for something that does not happen without time"),
        output = work => output,
    }
}

/// Lets virtual time pass.
pub(super) async fn pass(time: Duration) {
    sleep::<Tokio>(time).await;
}

/// The method and target of a request for each row of the route table, and of those that reach no endpoint.
pub(super) fn every_request() -> Vec<(&'static str, String)> {
    let mut requests = vec![
        ("PUT", "/v1/nothing".to_owned()),
        ("PUT", "/v1/kv".to_owned()),
        ("PUT", "/v1/kv/%zz".to_owned()),
        ("PUT", "/v1/status/leader".to_owned()),
        ("OPTIONS", "/v1/kv/a".to_owned()),
    ];

    for route in ROUTES {
        let takes_name = route.path.len() > 1 && route.path.ends_with('/');
        let name = if takes_name { "x" } else { "" };
        for (verb, _) in route.verbs {
            requests.push((verb.as_str(), format!("{}{name}", route.path)));
        }
    }
    requests
}

impl Served {
    pub(super) async fn connect(&self) -> Client {
        Client {
            stream: TcpStream::connect(self.addr).await.unwrap(),
            read: vec![],
        }
    }

    /// Waits until `count` requests are parked.
    pub(super) async fn until_parked(&self, count: usize) {
        self.until_in(ConnectionPhase::Parked, count).await;
    }

    /// Waits until `count` connections are in `phase`.
    pub(super) async fn until_in(&self, phase: ConnectionPhase, count: usize) {
        let reached = async {
            while self.http.shared.connections.count_in(phase) != count {
                tokio::task::yield_now().await;
            }
        };
        let reached = timeout::<Tokio, _>(Duration::from_secs(60), reached).await;
        assert!(reached.is_ok(), "not {count} connections in {phase:?}");
    }

    /// Sends one request on a new connection.
    pub(super) async fn ask(&self, method: &str, target: &str, body: &[u8]) -> Reply {
        self.connect().await.ask(method, target, body).await
    }

    pub(super) async fn get(&self, target: &str) -> Reply {
        self.ask("GET", target, b"").await
    }

    pub(super) async fn put(&self, target: &str, body: &[u8]) -> Reply {
        self.ask("PUT", target, body).await
    }
}

pub(super) struct Client {
    stream: TcpStream,
    read: Vec<u8>,
}

/// A response as it was on the wire.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: Vec<u8>,
}

impl Reply {
    /// The value of a header. The name is case-sensitive.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.head
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(super) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub(super) fn index(&self) -> u64 {
        self.header("X-Consul-Index").unwrap().parse().unwrap()
    }
}

impl Client {
    /// Closes the sending side.
    pub(super) async fn end(&mut self) {
        self.stream.shutdown().await.unwrap();
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    pub(super) async fn ask(&mut self, method: &str, target: &str, body: &[u8]) -> Reply {
        self.ask_with(method, target, "", body).await
    }

    /// Each of `headers` ends in CRLF.
    pub(super) async fn ask_with(
        &mut self,
        method: &str,
        target: &str,
        headers: &str,
        body: &[u8],
    ) -> Reply {
        let length = if body.is_empty() && method == "GET" {
            String::new()
        } else {
            format!("Content-Length: {}\r\n", body.len())
        };
        let head =
            format!("{method} {target} HTTP/1.1\r\nHost: localhost\r\n{headers}{length}\r\n");
        self.send(&[head.as_bytes(), body].concat()).await;
        self.reply(method).await
    }

    /// Reads the next response to a request with this method.
    pub(super) async fn reply(&mut self, method: &str) -> Reply {
        let end = loop {
            if let Some(at) = self
                .read
                .windows(4)
                .position(|window| window == b"\r\n\r\n")
            {
                break at;
            }
            assert!(
                self.more().await,
                "connection closed before an answer: {:?}",
                String::from_utf8_lossy(&self.read)
            );
        };
        let head = String::from_utf8(self.read[..end].to_vec()).unwrap();
        self.read.drain(..end + 4);
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        let mut reply = Reply {
            status,
            head,
            body: vec![],
        };
        let length = if method == "HEAD" {
            0
        } else {
            reply
                .header("Content-Length")
                .map_or(0, |length| length.parse().unwrap())
        };
        while self.read.len() < length {
            assert!(self.more().await, "connection closed within a body");
        }
        reply.body = self.read.drain(..length).collect();
        reply
    }

    /// The next chunk of a chunked body; `None` at its end.
    pub(super) async fn chunk(&mut self) -> Option<String> {
        let (start, length) = loop {
            if let Some(at) = self.read.windows(2).position(|window| window == b"\r\n") {
                let length = std::str::from_utf8(&self.read[..at]).unwrap();
                break (at + 2, usize::from_str_radix(length, 16).unwrap());
            }
            assert!(self.more().await, "connection closed before a chunk");
        };
        while self.read.len() < start + length + 2 {
            assert!(self.more().await, "connection closed within a chunk");
        }
        let chunk: Vec<u8> = self
            .read
            .drain(..start + length + 2)
            .skip(start)
            .take(length)
            .collect();
        (length > 0).then(|| String::from_utf8(chunk).unwrap())
    }

    async fn more(&mut self) -> bool {
        self.stream
            .read_buf(&mut self.read)
            .await
            .is_ok_and(|count| count > 0)
    }

    /// Whether a response has begun to arrive.
    pub(super) fn has_input(&mut self) -> bool {
        _ = self.stream.try_read_buf(&mut self.read);
        !self.read.is_empty()
    }

    /// Whether the server closes without another byte.
    pub(super) async fn is_closed(&mut self) -> bool {
        self.read.is_empty() && !self.more().await
    }
}
