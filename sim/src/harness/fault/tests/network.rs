use super::{around, wait};
use crate::harness::Nodes;
use crate::harness::fault::Faults;
use crate::harness::run::simulate;
use muster_runtime::{Runtime, TcpListener, UdpSocket, timeout};
use sim_record::{Fault, HostId, PlanSyntax};
use sim_world::runtime::{Sim, tcp};
use sim_world::{NetworkConfig, now};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SENT: usize = 200;
const SECOND: Duration = Duration::from_secs(1);

/// Sends datagrams from n1 to n2, 5 ms apart. Returns each arrival's number (if intact) and delay in ms.
async fn datagrams(nodes: &Nodes) -> Vec<(Option<u8>, u64)> {
    let (began, addr) = (now(), HostId(2).addr(8301));
    let hearing = nodes.spawn(HostId(2), async move {
        let (socket, mut received, mut bytes) =
            (Sim::udp_bind(addr).await.unwrap(), Vec::new(), [0; 500]);
        while timeout::<Sim, _>(11 * SECOND, socket.recv_from(&mut bytes))
            .await
            .is_ok()
        {
            let delay = ((now() - began) / 1_000_000).saturating_sub(u64::from(bytes[0]) * 5);
            received.push(((bytes == [bytes[0]; 500]).then_some(bytes[0]), delay));
        }
        received
    });
    drop(nodes.spawn(HostId(1), async move {
        let socket = Sim::udp_bind(HostId(1).addr(0)).await.unwrap();
        for number in 0..SENT as u8 {
            socket.send_to(&[number; 500], addr).await.unwrap();
            wait(5).await;
        }
    }));
    hearing.await.unwrap()
}

#[test]
fn each_fault_of_datagrams_shows_while_it_is_in_force() {
    type Shows = fn(&[(Option<u8>, u64)]) -> bool;
    let cases: &[(&[&'static str], Shows)] = &[
        (
            &[
                "isolate n1",
                "split n1,n3",
                "minority leader-or-n1 with n3",
                "deafen n2",
                "mute n1",
                "unlink n1 n2",
            ],
            <[_]>::is_empty,
        ),
        (
            &[
                "block n2 udp",
                "clog-in n2",
                "clog-out n1",
                "clog-link n1 to n2",
            ],
            <[_]>::is_empty,
        ),
        (&["loss 300000 ppm"], |received| {
            (110..170).contains(&received.len())
        }),
        (&["duplicate 500000 ppm"], |received| received.len() > 260),
        (&["echo 500000 ppm"], |received| {
            received.iter().filter(|(_, delay)| *delay >= 1_000).count() > 60
        }),
        (&["reorder 300000 ppm"], |received| !received.is_sorted()),
        (&["corrupt 300000 ppm"], |received| {
            received
                .iter()
                .filter(|(number, _)| number.is_none())
                .count()
                > 30
        }),
        (&["delay 50ms..60ms"], |received| {
            received.iter().all(|(_, delay)| *delay >= 50)
        }),
        (&["jitter 20ms", "heavy-tail 1s"], |received| {
            received.iter().any(|it| it.1 > 50) && received.iter().any(|it| it.1 < 30)
        }),
        (&["bandwidth 20000 bytes/s"], |received| {
            (40..55).contains(&received.len()) && received[received.len() - 1].1 > 190
        }),
    ];
    for (fault, shows) in cases
        .iter()
        .flat_map(|(faults, shows)| faults.iter().map(move |fault| (fault, shows)))
    {
        assert_eq!(
            around(fault, datagrams).map(|received| shows(&received)),
            [false, true, false],
            "{fault}"
        );
    }
    for fault in [
        "deafen n1",
        "clog-in n1",
        "clog-link n3 to n2",
        "block n2 port 8301",
    ] {
        assert_eq!(around(fault, datagrams)[1].len(), SENT, "{fault}");
    }
}

/// Both ends of a connection from n1 to n2, if it can be made within a second.
async fn connect(nodes: &Nodes) -> Option<(tcp::Stream, tcp::Stream)> {
    let listener = nodes
        .spawn(HostId(2), Sim::tcp_listen(HostId(2).addr(8300)))
        .await
        .unwrap()
        .unwrap();
    let dialing = nodes.spawn(HostId(1), async {
        timeout::<Sim, _>(SECOND, Sim::tcp_connect(HostId(2).addr(8300))).await
    });
    Some((
        dialing.await.unwrap().ok()?.ok()?,
        listener.accept().await.ok()?.0,
    ))
}

#[test]
fn firewalls_and_a_lack_of_descriptors_keep_connections_from_being_made() {
    let made = |fault| around(fault, async |nodes| connect(nodes).await.is_some());
    for fault in [
        "block n2 syn",
        "block n1 port 8300",
        "no-descriptors n1",
        "no-descriptors n2",
    ] {
        assert_eq!(made(fault), [true, false, true], "{fault}");
    }
    assert_eq!(
        ["block n2 udp", "block n2 port 8500"].map(made),
        [[true; 3]; 2]
    );
}

#[test]
fn each_fault_of_open_connections_shows() {
    // Each case: n1's read after the injection, n2's read of a byte sent then, and both again after the heal.
    let cases = [
        ("block n2 syn", ["nothing", "byte", "nothing", "nothing"]),
        (
            "block n2 port 8300",
            ["nothing", "nothing", "nothing", "byte"],
        ),
        ("clog-in n2", ["nothing", "nothing", "nothing", "byte"]),
        ("reset n2", ["reset"; 4]),
        ("half-open n2", ["nothing", "reset", "reset", "reset"]),
    ];
    for (fault, expected) in cases {
        let simulated = simulate(1, None, move || async move {
            let nodes = Arc::new(Nodes::default());
            (1..=2).for_each(|n| nodes.add_idle(HostId(n)));
            let (faults, (mut one, mut two)) = (
                Faults::new(nodes.clone(), NetworkConfig::healthy()),
                connect(&nodes).await.unwrap(),
            );
            let read = async |end: &mut tcp::Stream| {
                timeout::<Sim, _>(SECOND, end.read_u8())
                    .await
                    .map_or("nothing", |it| it.map_or("reset", |_| "byte"))
            };
            let active = faults.inject(&Fault::from_words(fault).unwrap(), None);
            let (first, _, second) = (
                read(&mut one).await,
                one.write_u8(1).await,
                read(&mut two).await,
            );
            faults.heal(active);
            [first, second, read(&mut one).await, read(&mut two).await]
        });
        assert_eq!(simulated.value, Ok(expected), "{fault}");
    }
}
