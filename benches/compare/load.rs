//! A closed-loop load generator on one thread, for Consul's API and for etcd's.

use bytes::Bytes;
use futures_util::future::join_all;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

#[derive(Clone, Copy)]
pub enum Target {
    Http(SocketAddr),
    Grpc(SocketAddr),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Write,
    /// A linearizable read in each product's default mode.
    Read,
    /// One that depends on no clock, as all of etcd's.
    ConsistentRead,
}

/// What one load has achieved in one turn.
pub struct Turn {
    /// Requests per second.
    pub rate: f64,
    pub latencies: Vec<Duration>,
}

enum Client {
    Http(BufReader<TcpStream>),
    Grpc(h2::client::SendRequest<Bytes>),
}

/// Open connections, each with a key of its own.
pub struct Load {
    clients: Vec<Client>,
    runtime: Runtime,
}

impl Load {
    pub fn on(target: Target, connections: usize) -> Load {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        Load {
            clients: runtime.block_on(join_all((0..connections).map(|_| Client::connect(target)))),
            runtime,
        }
    }

    /// Each connection sends one request after the other, for `length`.
    pub fn run(&mut self, operation: Operation, length: Duration) -> Turn {
        let value = match operation {
            Operation::Write => "x".repeat(crate::VALUE_BYTES),
            Operation::Read | Operation::ConsistentRead => String::new(),
        };

        let start = Instant::now();
        let clients = self.clients.iter_mut().enumerate();
        let clients = clients.map(async |(number, client)| {
            let (key, mut latencies) = (format!("key{number}"), Vec::new());
            while start.elapsed() < length {
                let sent = Instant::now();
                client.call(operation, &key, &value).await;
                latencies.push(sent.elapsed());
            }
            latencies
        });

        let latencies = self.runtime.block_on(join_all(clients)).concat();
        Turn {
            rate: latencies.len() as f64 / start.elapsed().as_secs_f64(),
            latencies,
        }
    }
}

/// Connections that watch one key, and one that changes it.
pub struct KeyWatchers {
    watchers: Vec<KeyWatcher>,
    writer: Client,
    changes: usize,
    runtime: Runtime,
}

enum KeyWatcher {
    /// With the index of its last response.
    Http(BufReader<TcpStream>, u64),
    Grpc {
        events: h2::RecvStream,
        _request: h2::SendStream<Bytes>,
    },
}

impl KeyWatchers {
    const KEY: &str = "watched";

    pub fn on(target: Target, count: usize) -> KeyWatchers {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");

        let (writer, watchers) = runtime.block_on(async {
            let mut writer = Client::connect(target).await;
            writer.call(Operation::Write, Self::KEY, "0").await;

            let mut watchers = Vec::new();
            for _ in 0..count {
                watchers.push(KeyWatcher::open(target).await);
            }
            (writer, watchers)
        });
        KeyWatchers {
            watchers,
            writer,
            changes: 0,
            runtime,
        }
    }

    /// The time from a write until the last watcher has it.
    pub fn change(&mut self) -> Duration {
        self.changes += 1;
        let value = self.changes.to_string();

        self.runtime.block_on(async {
            // Untimed, as it would be between changes that are seconds apart.
            join_all(self.watchers.iter_mut().map(KeyWatcher::ask)).await;
            tokio::time::sleep(Duration::from_millis(200)).await;

            let start = Instant::now();
            let writing = self.writer.call(Operation::Write, Self::KEY, &value);
            futures_util::future::join(
                writing,
                join_all(self.watchers.iter_mut().map(KeyWatcher::receive)),
            )
            .await;
            start.elapsed()
        })
    }
}

impl KeyWatcher {
    async fn open(target: Target) -> KeyWatcher {
        match Client::connect(target).await {
            Client::Grpc(mut channel) => {
                let (_request, events) = crate::etcd::watch(&mut channel, KeyWatchers::KEY).await;
                KeyWatcher::Grpc { events, _request }
            }
            Client::Http(stream) => {
                let mut watcher = KeyWatcher::Http(stream, 0);
                watcher.ask().await;
                watcher.receive().await;
                watcher
            }
        }
    }

    async fn ask(&mut self) {
        if let KeyWatcher::Http(stream, index) = self {
            let request = format!(
                "GET /v1/kv/{}?index={index} HTTP/1.1\r\nHost: agent\r\n\r\n",
                KeyWatchers::KEY
            );
            stream
                .write_all(request.as_bytes())
                .await
                .expect("the server takes it");
        }
    }

    async fn receive(&mut self) {
        match self {
            KeyWatcher::Grpc { events, .. } => crate::etcd::next_event(events).await,
            KeyWatcher::Http(stream, index) => {
                let head = read_response(stream).await;
                *index = crate::number_after(&head, "X-Consul-Index:") as u64;
            }
        }
    }
}

impl Client {
    async fn connect(target: Target) -> Client {
        let (Target::Http(address) | Target::Grpc(address)) = target;
        let stream = TcpStream::connect(address)
            .await
            .expect("the server listens");
        stream.set_nodelay(true).expect("an open socket");
        if let Target::Http(_) = target {
            return Client::Http(BufReader::new(stream));
        }
        let (channel, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
        tokio::spawn(connection);
        Client::Grpc(channel)
    }

    async fn call(&mut self, operation: Operation, key: &str, value: &str) {
        let stream = match self {
            Client::Grpc(channel) => return crate::etcd::call(channel, key, value).await,
            Client::Http(stream) => stream,
        };
        let (method, query) = match operation {
            Operation::Write => ("PUT", ""),
            Operation::Read => ("GET", ""),
            Operation::ConsistentRead => ("GET", "?consistent"),
        };
        let request = format!(
            "{method} /v1/kv/{key}{query} HTTP/1.1\r\nHost: agent\r\nContent-Length: {}\r\n\r\n{value}",
            value.len()
        );
        stream
            .write_all(request.as_bytes())
            .await
            .expect("the server takes it");
        read_response(stream).await;
    }
}

/// Reads a successful response, and returns its head.
async fn read_response(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::with_capacity(512);
    while stream
        .read_line(&mut head)
        .await
        .expect("the server responds")
        > 2
    {}
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");

    let length = crate::number_after(&head, "Content-Length:");
    stream
        .read_exact(&mut vec![0; length as usize])
        .await
        .expect("a whole body");
    head
}
