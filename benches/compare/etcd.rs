//! An etcd cluster with default settings, and a client for its gRPC API.

use crate::agent::{Connection, wait_until};
use crate::link::Links;
use bytes::Bytes;
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use serde_json::Value;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};

/// The members are killed when it is dropped.
pub struct Etcd {
    members: Vec<(Child, SocketAddr)>,
    directory: String,
}

impl Etcd {
    /// With `links`, its members reach each other through relays.
    pub fn start(size: u8, links: Option<&Links>) -> Etcd {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let first = NEXT.fetch_add(size, Ordering::Relaxed);
        let process = std::process::id();
        let directory = format!("{}/etcd-{process}-{first}", env!("CARGO_TARGET_TMPDIR"));
        let address =
            |member: u8, port| SocketAddr::from(([127, 231, process as u8, first + member], port));

        let advertised: Vec<SocketAddr> = (0..size)
            .map(|member| address(member, 2380))
            .map(|peer| links.map_or(peer, |links| links.relay(peer)))
            .collect();
        let peers: Vec<String> = (0..size)
            .zip(&advertised)
            .map(|(member, address)| format!("m{member}=http://{address}"))
            .collect();
        let peers = peers.join(",");

        let start = |member| {
            let (client, peer) = (address(member, 2379), address(member, 2380));
            let advertised = advertised[usize::from(member)];
            let flags = format!(
                "--name=m{member} --listen-client-urls=http://{client} --advertise-client-urls=http://{client} \
                 --listen-peer-urls=http://{peer} --initial-advertise-peer-urls=http://{advertised} --initial-cluster={peers}"
            );
            let mut command = Command::new("etcd");
            command
                .args(flags.split(' '))
                .arg(format!("--data-dir={directory}/{member}"))
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            (command.spawn().expect("etcd is installed"), client)
        };
        Etcd {
            members: (0..size).map(start).collect(),
            directory,
        }
    }

    pub fn leader(&self) -> SocketAddr {
        let leads = |address: &SocketAddr| {
            wait_until("etcd listens", || {
                std::net::TcpStream::connect(address).is_ok()
            });
            let status = Connection::to(address)
                .call("POST", "/v3/maintenance/status", "{}")
                .body;
            serde_json::from_slice::<Value>(&status).is_ok_and(|it| {
                it["leader"].is_string() && it["leader"] == it["header"]["member_id"]
            })
        };
        let find = || self.members.iter().map(|(_, address)| *address).find(leads);
        wait_until("etcd has a leader", || find().is_some());
        find().expect("it keeps its leader")
    }

    pub fn follower(&self) -> SocketAddr {
        let leader = self.leader();
        let mut members = self.members.iter().map(|(_, address)| *address);
        members.find(|it| *it != leader).expect("a second member")
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.members
            .iter_mut()
            .for_each(|(member, _)| drop((member.kill(), member.wait())));
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// Sends a gRPC call's first message, and waits for the head of its response.
async fn begin_call(
    channel: &mut SendRequest<Bytes>,
    method: &str,
    fields: &[u8],
    is_last: bool,
) -> (SendStream<Bytes>, RecvStream) {
    let message = [&[0][..], &(fields.len() as u32).to_be_bytes(), fields].concat();
    let head = http::Request::post(format!("http://etcd/etcdserverpb.{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(());

    std::future::poll_fn(|cx| channel.poll_ready(cx))
        .await
        .expect("an open connection");
    let (response, mut request) = channel
        .send_request(head.expect("a request"), false)
        .expect("an open connection");
    request
        .send_data(message.into(), is_last)
        .expect("an open stream");

    (request, response.await.expect("etcd responds").into_body())
}

/// Puts `value`, or reads linearizably if it is empty. Key and value must be shorter than 128 bytes.
pub async fn call(channel: &mut SendRequest<Bytes>, key: &str, value: &str) {
    let fields = [
        &[0x0a, key.len() as u8],
        key.as_bytes(),
        &[0x12, value.len() as u8],
        value.as_bytes(),
    ]
    .concat();
    let method = if value.is_empty() {
        "KV/Range"
    } else {
        "KV/Put"
    };
    let (_, mut body) = begin_call(channel, method, &fields, true).await;

    while let Some(chunk) = body.data().await {
        body.flow_control()
            .release_capacity(chunk.expect("a whole body").len())
            .expect("it was received");
    }
    assert_eq!(
        body.trailers()
            .await
            .ok()
            .flatten()
            .expect("the call succeeds")["grpc-status"],
        "0"
    );
}

/// Starts to watch `key`, which must be shorter than 126 bytes. The stream ends when its two halves are dropped.
pub async fn watch(channel: &mut SendRequest<Bytes>, key: &str) -> (SendStream<Bytes>, RecvStream) {
    let length = key.len() as u8;
    let fields = [&[0x0a, length + 2, 0x0a, length], key.as_bytes()].concat();
    let (request, mut events) = begin_call(channel, "Watch/Watch", &fields, false).await;

    // The first message says that the watch was created.
    next_event(&mut events).await;
    (request, events)
}

/// Waits for a message of a watch. One this small comes in one frame.
pub async fn next_event(events: &mut RecvStream) {
    let event = events
        .data()
        .await
        .expect("the watch goes on")
        .expect("a whole frame");
    events
        .flow_control()
        .release_capacity(event.len())
        .expect("it was received");
}
