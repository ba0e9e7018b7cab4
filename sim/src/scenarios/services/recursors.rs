//! D4: whatever its first recursor does, an agent returns only the correct response, which its second recursor has.

use super::{rng, wait};
use crate::harness::dns::{self, DNS, DnsTransport, SrvResponse};
use crate::harness::script::{configure, plan};
use crate::harness::{Cluster, Findings, RealAgent};
use muster_runtime::{Runtime, UdpSocket};
use serde_json::json;
use sim_record::HostId;
use sim_world::runtime::Sim;
use std::time::Duration;

const AGENT: HostId = HostId(1);
const FAULTY: HostId = HostId(101);
const SOUND: HostId = HostId(102);
/// The faulty recursor's behaviours, selected by the first label of the queried name.
const FAULTS: [&str; 5] = ["silent", "wrong-id", "stale", "truncated", "garbled"];
/// The port in a correct response, and in a wrong one.
const TRUE_PORT: u16 = 80;
const FALSE_PORT: u16 = 666;

/// Queries external names under each fault of the recursor.
pub async fn recursors() -> Findings {
    Findings::of_script("D4-recursors", simulate().await)
}

async fn simulate() -> Result<u64, String> {
    configure(AGENT, "recursors", json!([FAULTY.ip(), SOUND.ip()]));
    let (cluster, mut rng) = (
        Cluster::<RealAgent>::start(&plan(&[AGENT], &[], &[FAULTY, SOUND])),
        rng(),
    );
    drop([FAULTY, SOUND].map(|host| cluster.nodes.spawn(host, serve(host))));
    wait(1).await;
    for fault in FAULTS
        .iter()
        .cycle()
        .skip(rng.below(5) as usize)
        .take(FAULTS.len())
    {
        let answer = dns::ask(
            AGENT.addr(DNS),
            &format!("{fault}.example.com"),
            DnsTransport::Udp,
            &mut rng,
            Duration::from_secs(6),
        )
        .await?;
        if !answer.as_ref().is_some_and(is_true) {
            return Err(format!(
                "behind a recursor whose answer is {fault}, the agent's is {answer:?}"
            ));
        }
    }
    let asked = sim_world::with(|w| {
        w.journal
            .iter()
            .filter(|happening| happening.text.starts_with("the recursor"))
            .count()
    });
    if asked >= FAULTS.len() {
        Ok(asked as u64)
    } else {
        Err(format!("the first recursor was asked {asked} times only"))
    }
}

/// An empty truncated response is correct as well: the client retries over TCP.
fn is_true(named: &SrvResponse) -> bool {
    named.rcode == 0
        && named
            .targets
            .iter()
            .map(|(_, port)| *port)
            .eq((!named.truncated).then_some(TRUE_PORT))
}

async fn serve(host: HostId) -> std::io::Result<()> {
    let (socket, mut query) = (Sim::udp_bind(host.addr(53)).await?, [0; 512]);
    loop {
        let (_, from) = socket.recv_from(&mut query).await?;
        let fault = FAULTS.into_iter().find(|fault| {
            host == FAULTY
                && query[13..]
                    .to_ascii_lowercase()
                    .starts_with(fault.as_bytes())
        });
        fault.iter().for_each(|fault| {
            crate::harness::script::note(format!("the recursor's answer is {fault}"))
        });
        // Header, name, type and class; then one SRV record whose owner and target point to that name.
        let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap_or(0) + 5;
        let [high, low] = if fault.is_some() {
            FALSE_PORT
        } else {
            TRUE_PORT
        }
        .to_be_bytes();
        let record = [
            0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 0, 0, 8, 0, 1, 0, 1, high, low, 0xc0, 12,
        ];
        let mut reply = [
            &query[..2],
            &[0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0],
            &query[12..end],
            &record,
        ]
        .concat();
        match fault {
            Some("silent") => continue,
            Some("wrong-id") => reply[0] ^= 1,
            // The response to an earlier query whose ID was reused.
            Some("stale") => reply[13] = b'x',
            Some("truncated") => {
                (reply[2], reply[7]) = (0x83, 0);
                reply.truncate(end);
            }
            Some(_) => reply.truncate(end - 3),
            None => {}
        }
        socket.send_to(&reply, from).await?;
    }
}
