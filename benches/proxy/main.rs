//! Compares the agent's proxy with HAProxy, which must be installed: throughput, added latency, and memory per idle
//! connection.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes live on the real clock"
)]

#[path = "../growth/agent.rs"]
#[expect(dead_code, reason = "it is shared")]
mod agent;

use agent::Agent;
use serde_json::json;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

const HOST: &str = "127.231.0.1";
/// The echo server, and Muster and HAProxy in front of it.
const PORTS: [(&str, u16); 3] = [("direct", 7000), ("Muster", 7001), ("HAProxy", 7002)];

fn main() {
    let files = agent::raise_open_files();
    let [echo, quiet] =
        [7000, 7003].map(|port| TcpListener::bind((HOST, port)).expect("the port is free"));
    thread::spawn(move || {
        echo.incoming()
            .flatten()
            .for_each(|stream| drop(thread::spawn(|| answer(stream))))
    });
    let blocks = [("echo", 7001), ("quiet", 7004)].map(|(name, port)| {
        format!("-hcl=proxy {{ listen=\"{HOST}:{port}\" service=\"{name}\" wait=\"9s\" }}")
    });
    let agent = Agent::start(&["-server", "-bootstrap", &blocks[0], &blocks[1]]);
    for (name, port) in [("echo", 7000), ("quiet", 7003)] {
        agent.connect().put((
            "/v1/agent/service/register".to_owned(),
            json!({"Name": name, "Address": HOST, "Port": port}),
        ));
    }
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/haproxy.cfg");
    std::fs::write(
        file,
        format!("listen echo\n mode tcp\n bind {HOST}:7002\n server one {HOST}:7000\n"),
    )
    .expect("a folder");
    let mut peer = Command::new("haproxy")
        .args(["-q", "-n", "500", "-f", file])
        .spawn()
        .expect("HAProxy is installed");
    agent::wait_until("HAProxy listens", || {
        TcpStream::connect((HOST, 7002)).is_ok()
    });
    let rounds = [(); 3].map(|()| {
        PORTS.map(|(_, port)| {
            [
                talk(port, 1, 64).1,
                talk(port, 32, 64).0,
                talk(port, 4, 65_536).0 * 0.065_536,
            ]
        })
    });
    let _ = (peer.kill(), peer.wait());
    println!(
        "| | median round trip of 64 B | the same per second, 32 connections | MB/s each way, 4 connections |\n|---|---|---|---|"
    );
    for (way, (name, _)) in PORTS.iter().enumerate() {
        let [delay, rate, bytes] =
            [0, 1, 2].map(|figure| median(rounds.iter().map(|round| round[way][figure]).collect()));
        println!("| {name} | {delay:.0} µs | {rate:.0} | {bytes:.0} |");
    }
    let before = agent.memory();
    let open = |_| {
        let (mut near, (mut far, _)) = (TcpStream::connect((HOST, 7004))?, quiet.accept()?);
        near.write_all(&[0; 20_000])
            .and_then(|()| far.read_exact(&mut [0; 20_000]))
            .map(|()| (near, far))
    };
    // Each needs two descriptors, and the agent reserves some for itself.
    let count = (files.saturating_sub(4_200) / 2).min(10_000);
    let idle: Vec<_> = (0..count)
        .map(open)
        .collect::<std::io::Result<_>>()
        .expect("the proxy takes them");
    println!(
        "{} idle connections: {:.0} bytes each",
        idle.len(),
        (agent.memory() - before) / idle.len() as f64
    );
}

fn answer(mut stream: TcpStream) -> std::io::Result<()> {
    let mut buffer = vec![0; 65_536];
    stream.set_nodelay(true)?;
    while let count @ 1.. = stream.read(&mut buffer)? {
        stream.write_all(&buffer[..count])?;
    }
    Ok(())
}

/// Round trips per second, and their median in µs.
fn talk(port: u16, connections: usize, bytes: usize) -> (f64, f64) {
    let end = Instant::now() + Duration::from_secs(1);
    let client = move || {
        let (mut stream, mut message, mut times) = (
            TcpStream::connect((HOST, port))?,
            vec![0; bytes],
            Vec::new(),
        );
        stream.set_nodelay(true)?;
        while let Some(start) = Some(Instant::now()).filter(|now| *now < end) {
            stream
                .write_all(&message)
                .and_then(|()| stream.read_exact(&mut message))?;
            times.push(start.elapsed().as_secs_f64() * 1e6);
        }
        std::io::Result::Ok(times)
    };
    let clients: Vec<_> = (0..connections).map(|_| thread::spawn(client)).collect();
    let times: Vec<f64> = clients
        .into_iter()
        .flat_map(|client| client.join().expect("no panic").expect("an echo"))
        .collect();
    (times.len() as f64, median(times))
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}
