//! The parts that compare clusters of Muster with those of a peer: etcd, or another binary of Muster.

use crate::agent::{Agent, cluster_of, own_binary};
use crate::etcd::Etcd;
use crate::link::{Links, relay_datagrams};
use crate::load::{KeyWatchers, Load, Operation, Target, Turn};
use crate::results::Results;
use crate::{CONNECTIONS, TURNS, bare, http_address, output};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const SIZES: [(usize, &str); 2] = [(1, "one server"), (3, "three servers")];
const TURN: Duration = Duration::from_secs(1);
/// After the round trip has changed, a leader takes this long to trust its new measurements.
const ADAPTATION: Duration = Duration::from_secs(4);

/// What is measured.
pub enum Product {
    Etcd,
    Muster(PathBuf),
}

enum Cluster {
    Etcd(Etcd),
    Muster(Vec<Agent>),
}

#[derive(Clone, Copy)]
enum Asked {
    Leader,
    Follower,
}

impl Product {
    /// With its version, such as `etcd 3.4`.
    fn name(&self) -> String {
        let (name, version) = match self {
            Product::Etcd => ("etcd", output(Command::new("etcd").arg("--version"))),
            Product::Muster(binary) => ("Muster", output(Command::new(binary).arg("version"))),
        };

        let mut words = version
            .split_whitespace()
            .map(|it| it.trim_start_matches('v'));
        let number = words.find(|it| it.starts_with(|first: char| first.is_ascii_digit()));
        let minor: Vec<&str> = number.expect("a version").split('.').take(2).collect();
        format!("{name} {}", minor.join("."))
    }

    fn start(&self, size: usize, links: Option<&Links>) -> Cluster {
        let Product::Muster(binary) = self else {
            return Cluster::Etcd(Etcd::start(size as u8, links));
        };

        let flags_for = |address: &str| {
            let Some(links) = links else {
                return Vec::new();
            };
            let at = |port| SocketAddr::new(address.parse().expect("an address"), port);

            relay_datagrams(at(8301));
            links.relay(at(8301));
            let advertised = links.relay(at(8300)).ip();
            vec![
                format!("-advertise={advertised}"),
                "-serf-wan-port=-1".to_owned(),
            ]
        };
        Cluster::Muster(cluster_of(binary, size, &flags_for))
    }
}

impl Cluster {
    fn target(&self, asked: Asked) -> Target {
        match (self, asked) {
            (Cluster::Etcd(etcd), Asked::Leader) => Target::Grpc(etcd.leader()),
            (Cluster::Etcd(etcd), Asked::Follower) => Target::Grpc(etcd.follower()),
            (Cluster::Muster(servers), asked) => {
                let is_leader = |server: &&Agent| server.gauge("server.isLeader") == Some(1.0);
                let is_asked =
                    |server: &&Agent| is_leader(server) == matches!(asked, Asked::Leader);
                Target::Http(http_address(
                    servers.iter().find(is_asked).expect("such a server"),
                ))
            }
        }
    }
}

/// Ours and the peer's.
fn start_both(peer: &Product, size: usize, links: Option<&Links>) -> [Cluster; 2] {
    [&Product::Muster(own_binary()), peer].map(|product| product.start(size, links))
}

/// Runs the loads in turn.
fn alternate<const N: usize>(
    loads: &mut [Load; N],
    count: usize,
    mut turn: impl FnMut(&mut Load) -> Turn,
) -> Vec<[Turn; N]> {
    (0..count)
        .map(|_| loads.each_mut().map(&mut turn))
        .collect()
}

/// The turns of the first load beside those of another.
fn beside<const N: usize>(turns: &[[Turn; N]], other: usize) -> Vec<[&Turn; 2]> {
    turns.iter().map(|turn| [&turn[0], &turn[other]]).collect()
}

pub fn writer(results: &mut Results, peer: &Product) {
    for (size, servers) in SIZES {
        let clusters = start_both(peer, size, None);
        let [ours, theirs] = clusters.each_ref().map(|it| it.target(Asked::Leader));
        let bare = Target::Http(bare::bare_cluster(size - 1));
        let mut loads = [ours, theirs, bare].map(|target| Load::on(target, 1));

        let turns = alternate(&mut loads, TURNS * 8, |load| {
            // Not counted: caches are cold, and a leader needs a few writes to notice a busy client.
            load.run(Operation::Write, Duration::from_millis(15));
            load.run(Operation::Write, Duration::from_millis(60))
        });

        let what = format!("one writer, {servers}");
        results.loads(&what, &peer.name(), &beside(&turns, 1));
        results.loads(&what, "bare servers", &beside(&turns, 2));
    }
}

pub fn watchers(results: &mut Results, peer: &Product) {
    crate::agent::raise_open_files();
    let clusters = start_both(peer, 1, None);
    let mut sides = clusters
        .each_ref()
        .map(|it| KeyWatchers::on(it.target(Asked::Leader), 1_000));

    let turns = (0..TURNS * 3).map(|_| {
        sides
            .each_mut()
            .map(|side| side.change().as_secs_f64() * 1e3)
    });
    results.ratio(
        "ms from a write to the last of 1,000 watchers of its key",
        &peer.name(),
        turns,
    );
}

pub fn busy(results: &mut Results, peer: &Product) {
    for (size, servers) in SIZES {
        let clusters = start_both(peer, size, None);
        let mut loads = clusters
            .each_ref()
            .map(|it| Load::on(it.target(Asked::Leader), CONNECTIONS));

        for (operation, clients) in [(Operation::Write, "writers"), (Operation::Read, "readers")] {
            let turns = alternate(&mut loads, TURNS, |load| load.run(operation, TURN));
            let what = format!("{CONNECTIONS} {clients}, {servers}");
            results.loads(&what, &peer.name(), &beside(&turns, 1));
        }
    }
}

pub fn delay(results: &mut Results, peer: &Product) {
    use Asked::{Follower, Leader};
    use Operation::{ConsistentRead, Write};

    let links = Links::default();
    let clusters = start_both(peer, 3, Some(&links));
    let cells = [
        (2, 16, Write, Leader, "writers"),
        (2, 256, Write, Leader, "writers"),
        (20, 16, Write, Leader, "writers"),
        (20, 16, Write, Follower, "writers at a follower"),
        (20, 64, ConsistentRead, Leader, "consistent readers"),
        (
            20,
            64,
            ConsistentRead,
            Follower,
            "consistent readers at a follower",
        ),
        (100, 16, Write, Leader, "writers"),
    ];

    let mut round_trip = 0;
    for (millis, connections, operation, asked, clients) in cells {
        if std::mem::replace(&mut round_trip, millis) != millis {
            links.set_round_trip(Duration::from_millis(millis));
            std::thread::sleep(ADAPTATION);
        }

        let mut loads = clusters
            .each_ref()
            .map(|it| Load::on(it.target(asked), connections));
        alternate(&mut loads, 1, |load| load.run(Write, TURN));

        let length = TURN.max(Duration::from_millis(millis) * 20);
        let turns = alternate(&mut loads, TURNS, |load| load.run(operation, length));
        let what = format!("{connections} {clients}, {millis} ms apart");
        results.loads(&what, &peer.name(), &beside(&turns, 1));
    }
}
