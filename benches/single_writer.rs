//! Write throughput of one sequential client, compared with the host's upper limit: `cargo bench --bench
//! single_writer`.
//!
//! A bare server parses nothing and keeps no state. It only makes the system calls that a durable write needs. All
//! contenders take turns every few dozen milliseconds, because the speed of a virtual machine changes within seconds.
#![allow(clippy::disallowed_methods, reason = "real processes live on the real clock")]

#[path = "growth/agent.rs"]
#[expect(dead_code, reason = "shared with the growth tables")]
mod agent;

use agent::{Agent, Connection, wait_until};
use rustix::net::{RecvFlags, recv};
use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::FileExt;
use std::time::Instant;

const TURNS: usize = 100;
const WRITES_A_TURN: usize = 150;
/// A value of 100 bytes in the log, with its key and the record's header.
const RECORD: usize = 210;
const RECORDS_A_FILE: usize = 20_000;

struct Contender<'a> {
    name: &'static str,
    write: Box<dyn FnMut()>,
    /// The servers whose CPU time is reported.
    servers: &'a [Agent],
    /// For each turn: writes per second, and microseconds of CPU time per write.
    turns: Vec<[f64; 2]>,
}

fn main() {
    let (one, three, mut log) = (cluster(1), cluster(3), BareLog::new());
    let mut contenders = [
        Contender::new("`fdatasync` alone", Box::new(move || log.append()), &[]),
        Contender::new("one bare server", writer(Connection::to(bare_cluster(0))), &[]),
        Contender::new("one server", writer(one[0].connect()), &one),
        Contender::new("three bare servers", writer(Connection::to(bare_cluster(2))), &[]),
        Contender::new("three servers", writer(three[0].connect()), &three),
    ];
    for _ in 0..TURNS {
        contenders.iter_mut().for_each(Contender::take_turn);
    }
    println!("| what | per second: median (p10 to p90) | CPU time each |\n|---|---|---|");
    for contender in contenders {
        let ([slow, median, fast], [_, micros, _]) = (contender.spread(0), contender.spread(1));
        let time = if contender.servers.is_empty() { String::new() } else { format!("{micros:.0} µs") };
        println!("| {} | {median:.0} ({slow:.0} to {fast:.0}) | {time} |", contender.name);
    }
}

impl<'a> Contender<'a> {
    fn new(name: &'static str, write: Box<dyn FnMut()>, servers: &'a [Agent]) -> Contender<'a> {
        Contender { name, write, servers, turns: Vec::new() }
    }

    fn take_turn(&mut self) {
        // Not counted: caches are cold, and a leader needs a few writes to notice a busy client.
        (0..WRITES_A_TURN / 5).for_each(|_| (self.write)());
        let used = || self.servers.iter().map(Agent::micros).sum::<f64>();
        let (before, start) = (used(), Instant::now());
        (0..WRITES_A_TURN).for_each(|_| (self.write)());
        let rate = WRITES_A_TURN as f64 / start.elapsed().as_secs_f64();
        self.turns.push([rate, (used() - before) / WRITES_A_TURN as f64]);
    }

    /// The 10th, 50th and 90th percentile of a column of `turns`.
    fn spread(&self, column: usize) -> [f64; 3] {
        let mut values: Vec<f64> = self.turns.iter().map(|turn| turn[column]).collect();
        values.sort_by(f64::total_cmp);
        [1, 5, 9].map(|tenths| values[values.len() * tenths / 10])
    }
}

fn writer(mut connection: Connection) -> Box<dyn FnMut()> {
    let value = "x".repeat(100);
    Box::new(move || drop(connection.call("PUT", "/v1/kv/key", &value).ok()))
}

/// `size` voters, of which the first is the leader.
fn cluster(size: usize) -> Vec<Agent> {
    let mut servers = vec![Agent::server()];
    while servers.len() < size {
        servers.push(Agent::start(&["-server", "-retry-join", &servers[0].address]));
    }
    let peers = || String::from_utf8_lossy(&servers[0].connect().get("/v1/operator/raft/configuration").body).into_owned();
    wait_until("all servers vote", || peers().matches(r#""Voter":true"#).count() == size);
    servers
}

/// A preallocated file, which makes a sync cheapest.
struct BareLog {
    file: File,
    records: usize,
}

impl BareLog {
    fn new() -> BareLog {
        let path = format!("{}/bare-log-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
        let mut file = File::create(&path).expect("a file");
        std::fs::remove_file(path).expect("it stays while it is open");
        (0..RECORDS_A_FILE).for_each(|_| file.write_all(&[0; RECORD]).expect("room on the disk"));
        file.sync_all().expect("a disk that works");
        BareLog { file, records: 0 }
    }

    fn append(&mut self) {
        self.file.write_all_at(&[7; RECORD], (self.records % RECORDS_A_FILE * RECORD) as u64).expect("room on the disk");
        self.file.sync_data().expect("a disk that works");
        self.records += 1;
    }
}

/// A leader for one connection. It responds when its own log and that of one follower, if any, have the write.
fn bare_cluster(followers: usize) -> SocketAddr {
    let followers: Vec<SocketAddr> = (0..followers).map(|_| bare_follower()).collect();
    let (listener, socket, mut log) = (TcpListener::bind("127.0.0.1:0").expect("a port"), udp_socket(), BareLog::new());
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        let (mut client, mut request) = (listener.accept().expect("a client").0, [0; 1024]);
        for index in (1..).map(u64::to_be_bytes) {
            // The client writes a request at once, so it arrives whole.
            let Ok(1..) = client.read(&mut request) else { return };
            for follower in &followers {
                socket.send_to(&index, follower).expect("sent");
            }
            log.append();
            let mut confirmed = [0; 8];
            while !followers.is_empty() && confirmed != index {
                socket.recv(&mut confirmed).expect("a follower's answer");
            }
            client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue").expect("the client waits");
        }
    });
    address
}

fn bare_follower() -> SocketAddr {
    let (socket, mut log) = (udp_socket(), BareLog::new());
    let address = socket.local_addr().expect("bound");
    std::thread::spawn(move || {
        let mut index = [0; 8];
        while let Ok((_, leader)) = socket.recv_from(&mut index) {
            // A lagging follower catches up with a single sync.
            while recv(&socket, &mut index, RecvFlags::DONTWAIT).is_ok() {}
            log.append();
            socket.send_to(&index, leader).expect("sent");
        }
    });
    address
}

fn udp_socket() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").expect("a port")
}
