//! Servers with real log files, whose disks and memory fail. Time is virtual.

use super::cluster::{addr, put, server, tuning, value, write};
use super::folder::TestDirectory;
use crate::wal::{HEADER, Options, RECORDS, Wal, WalStorage, claim};
use crate::{LogRebuild, LogSetup, PeerCalls, PeerError, Raft, Safeguards, method};
use bytes::Bytes;
use futures_util::FutureExt;
use muster_config::RaftTuning;
use muster_model::{FormatLevel, IncidentKind, NodeId, StateAgreement, Timestamp};
use muster_rpc::Method;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::virtual_time::block_on;
use muster_runtime::{Incidents, Runtime, sleep};
use muster_state::queries::QuerySpec;
use muster_state::{Command, QueryCommand, Stamped};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Long enough for many elections.
const A_WHILE: Duration = Duration::from_secs(20);

#[derive(Clone)]
enum ServerPhase {
    Rebuilding(Arc<LogRebuild<Tokio>>),
    Running(Raft<Tokio>),
}

#[derive(Default)]
struct Links {
    processes: BTreeMap<SocketAddr, ServerPhase>,
    /// Servers that get no append with a [`marked`] value.
    starved: BTreeSet<SocketAddr>,
    /// Whether the next such append arrives with a flipped bit.
    flips_once: bool,
}

#[derive(Clone, Default)]
struct Transport(Arc<Mutex<Links>>);

impl PeerCalls for Transport {
    async fn call(
        &self,
        _: NodeId,
        to: SocketAddr,
        method: Method,
        body: Bytes,
        _: Duration,
    ) -> Result<Bytes, PeerError> {
        let mut body = body.to_vec();
        let process = {
            let mut links = self.0.lock().unwrap();
            if let Some(at) = find(&body, b"VALUE").filter(|_| method == method::APPEND) {
                if links.starved.contains(&to) {
                    return Err(PeerError::Unreachable("starved".to_owned()));
                }
                body[at] ^= u8::from(std::mem::take(&mut links.flips_once));
            }
            links.processes.get(&to).cloned()
        };

        let handling = match process.ok_or(PeerError::Unreachable("down".to_owned()))? {
            ServerPhase::Running(raft) => {
                async move { raft.handle_rpc(method, body.into()).await }.boxed()
            }
            ServerPhase::Rebuilding(rebuild) if method == method::INTEGRITY => {
                async move { rebuild.handle_rpc(&body).await }.boxed()
            }
            ServerPhase::Rebuilding(_) => return Err(PeerError::Refused("rebuilding".to_owned())),
        };
        Tokio::spawn(handling)
            .await
            .unwrap()
            .map_err(PeerError::Refused)
    }

    fn is_cut_off(&self, _: NodeId, server: SocketAddr) -> bool {
        let links = self.0.lock().unwrap();
        matches!(links.processes.get(&server), Some(ServerPhase::Running(raft)) if raft.is_quarantined())
    }
}

fn find(bytes: &[u8], mark: &[u8]) -> Option<usize> {
    bytes.windows(mark.len()).position(|window| window == mark)
}

fn marked(number: u64) -> String {
    format!("VALUE-{number:03}")
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..1_500 {
        if holds() {
            return;
        }
        sleep::<Tokio>(Duration::from_millis(50)).await;
    }
    panic!("not within 75 s: {what}");
}

/// Three servers, numbered from 0.
struct Servers {
    transport: Transport,
    folders: [TestDirectory; 3],
    incidents: [Incidents; 3],
}

impl Servers {
    /// Server 0 leads.
    async fn new() -> Servers {
        muster_model::simulation::switches(|run| run.rare.extend(["log-segment", "log-cache"]));
        let servers = Servers {
            transport: Transport::default(),
            folders: [(); 3].map(|()| TestDirectory::new()),
            incidents: [(); 3].map(|()| Incidents::new::<Tokio>()),
        };
        servers.start(&[0, 1, 2]).await;

        let founders = (1..=3).map(|n| (NodeId::from(n), server(n))).collect();
        servers.raft(0).bootstrap(founders).await.unwrap();
        servers.write(0..1).await;
        assert_eq!(servers.leader(), Some(0));
        servers
    }

    /// Starts the servers at once, as the agent does.
    async fn start(&self, some: &[usize]) {
        let starts = futures_util::future::join_all(some.iter().map(|n| self.start_one(*n)));
        muster_runtime::timeout::<Tokio, _>(A_WHILE * 3, starts)
            .await
            .expect("the servers start");
    }

    async fn start_one(&self, n: usize) {
        let id = NodeId::from(n as u64 + 1);
        let disk = self.folders[n].disk();
        for _ in 0..2 {
            if let Ok(wal) = Wal::<Tokio>::open(disk.clone(), Options::default()).await {
                let log = WalStorage::new(wal);
                let wal = log.handle();
                let setup = LogSetup {
                    id,
                    tuning: tuning(),
                    disk: disk.clone(),
                    space: log.log_disk(),
                    log,
                    peers: self.transport.clone(),
                    on_fatal: Arc::new(|why| panic!("{why}")),
                };
                let safeguards = Safeguards {
                    backup: None,
                    leader_probe: None,
                    observer: None,
                    incidents: self.incidents[n].clone(),
                    wal: Some(wal.clone()),
                };
                match Raft::open_guarded(setup, safeguards).await {
                    Ok(raft) => return self.run(n, ServerPhase::Running(raft)),
                    Err(_) => wal.closed().await,
                }
            }

            let rebuild = LogRebuild::open(
                id,
                disk.clone(),
                self.transport.clone(),
                self.incidents[n].clone(),
            );
            let rebuild = Arc::new(rebuild.await.unwrap());
            self.run(n, ServerPhase::Rebuilding(rebuild.clone()));
            // The only configuration entry may be the damaged one.
            let join_addresses = || async { (1..=3).map(addr).collect() }.boxed();
            rebuild.run(join_addresses).await.unwrap();
        }
        panic!("a rebuilt log does not open");
    }

    fn links(&self) -> std::sync::MutexGuard<'_, Links> {
        self.transport.0.lock().unwrap()
    }

    fn run(&self, n: usize, process: ServerPhase) {
        self.links().processes.insert(addr(n as u64 + 1), process);
    }

    async fn stop(&self, some: &[usize]) {
        for &n in some {
            let raft = self.raft(n);
            self.links().processes.remove(&addr(n as u64 + 1));
            raft.shutdown().await;
        }
        // Virtual time passes only once the logs' tasks are idle.
        sleep::<Tokio>(Duration::from_millis(1)).await;
    }

    fn running(&self, n: usize) -> Option<Raft<Tokio>> {
        match self.links().processes.get(&addr(n as u64 + 1))? {
            ServerPhase::Running(raft) => Some(raft.clone()),
            ServerPhase::Rebuilding(_) => None,
        }
    }

    fn raft(&self, n: usize) -> Raft<Tokio> {
        self.running(n).unwrap()
    }

    fn leader(&self) -> Option<usize> {
        (0..3).find(|n| self.running(*n).is_some_and(|raft| raft.hears_quorum()))
    }

    /// Writes [`marked`] values, each in a batch of its own on every disk.
    async fn write(&self, numbers: std::ops::Range<u64>) {
        until("a leader", || self.leader().is_some()).await;
        for number in numbers {
            write(
                &self.raft(self.leader().unwrap()),
                &number.to_string(),
                &marked(number),
            )
            .await
            .unwrap();
            sleep::<Tokio>(Duration::from_millis(10)).await;
        }
    }

    async fn all_have(&self, count: u64) {
        let has_all = |n| {
            (0..count)
                .all(|number| value(&self.raft(n), &number.to_string()) == Some(marked(number)))
        };
        until("all servers have all values", || (0..3).all(has_all)).await;
    }

    fn has_seen(&self, n: usize, kind: IncidentKind) -> bool {
        self.incidents[n]
            .reports()
            .iter()
            .any(|report| report.code == kind.code())
    }

    async fn sees(&self, n: usize, kind: IncidentKind) {
        until(kind.code(), || self.has_seen(n, kind)).await;
    }

    fn files(&self, n: usize, directory: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = fs::read_dir(self.folders[n].path().join(directory))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        paths
            .map(|path| (path.clone(), fs::read(path).unwrap()))
            .collect()
    }

    fn restore_log(&self, n: usize, image: &BTreeMap<PathBuf, Vec<u8>>) {
        for path in self.files(n, "wal").keys() {
            fs::remove_file(path).unwrap();
        }
        for (path, bytes) in image {
            fs::write(path, bytes).unwrap();
        }
    }

    fn flip(&self, n: usize, directory: &str, number: u64) {
        for (path, mut bytes) in self.files(n, directory) {
            if let Some(at) = find(&bytes, marked(number).as_bytes()) {
                bytes[at] ^= 1;
                return fs::write(path, bytes).unwrap();
            }
        }
        panic!("no file has the value");
    }

    async fn alter_state(&self, n: usize) {
        let raft = self.raft(self.leader().unwrap());
        let (index, _) = raft
            .propose(Command::RaiseFormat(FormatLevel::FIRST))
            .await
            .unwrap();
        let raft = self.raft(n);
        raft.applied(index).await.unwrap();

        let altering = raft.0.core.with_state_machine(move |machine| {
            let (_, mut state) = machine.contents();
            state.apply(
                index,
                &Stamped {
                    optional: Default::default(),
                    at: Timestamp::default(),
                    command: put("0", "wrong"),
                    checksum: None,
                },
            );
            machine.replace_state(state);
            Box::pin(async {})
        });
        altering.await.unwrap();
    }

    /// Quarantines server 1 and then the leader, and waits until both are repaired and server 2 leads.
    async fn quarantine_two(&self) {
        for n in [1, 0] {
            self.alter_state(n).await;
            self.raft(0).verify_cluster().await;
            self.sees(n, IncidentKind::StateRepaired).await;
        }

        until("server 2 leads", || self.leader() == Some(2)).await;
        assert!(self.raft(0).is_quarantined() && self.raft(1).is_quarantined());
    }

    /// Waits for the end of both quarantines. Returns how many terms have begun meanwhile.
    async fn elections_during_quarantines(&self) -> u64 {
        let term = self.raft(0).leadership().term;
        let are_over = || (0..2).all(|n| !self.raft(n).is_quarantined());
        until("the quarantines end", are_over).await;

        self.raft(0).leadership().term - term
    }
}

#[test]
fn a_reverted_follower_does_not_vote_until_it_has_caught_up() {
    block_on(async {
        let servers = Servers::new().await;
        let image = servers.files(1, "wal");
        servers.stop(&[2]).await;
        servers.write(1..5).await;

        servers.stop(&[1]).await;
        servers.restore_log(1, &image);
        servers.links().starved.insert(addr(2));
        servers.start(&[1]).await;
        servers.sees(1, IncidentKind::LogReverted).await;
        until("unhealthy", || {
            servers.raft(0).peers()[&NodeId::from(2)].is_impaired
        })
        .await;

        servers.stop(&[0, 1]).await;
        servers.start(&[1, 2]).await;
        sleep::<Tokio>(A_WHILE).await;
        assert_eq!(servers.leader(), None, "both lack committed entries");

        servers.links().starved.clear();
        servers.start(&[0]).await;
        servers.all_have(5).await;
        servers.stop(&[0]).await;
        servers.write(5..6).await;
    });
}

#[test]
fn two_reverted_followers_elect_the_server_that_has_their_entries() {
    block_on(async {
        let servers = Servers::new().await;
        let images = [1, 2].map(|n| (n, servers.files(n, "wal")));
        servers.write(1..5).await;
        servers.links().starved.extend([addr(2), addr(3)]);
        for (n, image) in images {
            servers.stop(&[n]).await;
            servers.restore_log(n, &image);
            servers.start(&[n]).await;
            servers.sees(n, IncidentKind::LogReverted).await;
        }

        servers.stop(&[0]).await;
        servers.links().starved.clear();
        servers.start(&[0]).await;
        servers.all_have(5).await;
    });
}

#[test]
fn a_server_keeps_committed_entries_that_a_new_leader_lacks() {
    block_on(async {
        let servers = Servers::new().await;
        let image = servers.files(1, "wal");
        servers.stop(&[2]).await;
        servers.write(1..5).await;
        servers.stop(&[0, 1]).await;
        servers.restore_log(1, &image);
        servers.start(&[1, 2]).await;
        servers.write(10..20).await;

        servers.start(&[0]).await;
        servers.sees(0, IncidentKind::LogContradicted).await;
        servers.stop(&[0]).await;
        servers.start(&[0]).await;
        assert!(servers.raft(0).is_quarantined());
        sleep::<Tokio>(A_WHILE).await;
        assert_eq!(value(&servers.raft(0), "3"), Some(marked(3)));
        assert_eq!(value(&servers.raft(0), "19"), None);
    });
}

#[test]
fn a_server_keeps_its_entries_from_a_second_leader_of_their_term() {
    block_on(async {
        let servers = Servers::new().await;
        let image = servers.files(0, "wal");
        servers.stop(&[2]).await;
        let successor = Some(NodeId::from(2));
        servers
            .raft(0)
            .transfer_leadership(successor)
            .await
            .unwrap();
        servers.write(1..5).await;

        // The first server forgets its vote, and helps to repeat that term.
        servers.stop(&[0, 1]).await;
        servers.restore_log(0, &image);
        servers.start(&[0, 2]).await;
        servers.write(10..20).await;

        servers.start(&[1]).await;
        servers.sees(1, IncidentKind::LogContradicted).await;

        // Several comparisons find that its state differs, and none may replace it.
        sleep::<Tokio>(Duration::from_secs(120)).await;
        assert_eq!(value(&servers.raft(1), "3"), Some(marked(3)));
        assert_eq!(value(&servers.raft(1), "19"), None);
    });
}

#[test]
fn an_entry_that_changes_after_its_proposal_is_sent_again() {
    block_on(async {
        let servers = Servers::new().await;
        servers
            .raft(0)
            .propose(Command::RaiseFormat(FormatLevel::NEWEST))
            .await
            .unwrap();
        servers.links().flips_once = true;
        servers.write(1..2).await;
        servers.all_have(2).await;
        assert!((1..3).any(|n| servers.has_seen(n, IncidentKind::CorruptEntry)));
    });
}

#[test]
fn optional_fields_reach_all_servers_or_none() {
    for (level, is_stored) in [(FormatLevel::IDENTITY, false), (FormatLevel::NEWEST, true)] {
        block_on(async {
            let servers = Servers::new().await;
            let leader = servers.raft(0);
            leader.propose(Command::RaiseFormat(level)).await.unwrap();

            let mut query = QuerySpec::default();
            query.sent_empty.insert("Tags");
            let id = "00000000-0000-0000-0000-000000000001".to_owned();
            let create = Command::Query(QueryCommand::Create { id, query });
            leader.propose(create).await.unwrap();
            servers.write(1..2).await;
            servers.all_have(2).await;

            for server in 0..3 {
                let view = servers.raft(server).view();
                let row = view.state.queries().iter().next().unwrap();
                assert_eq!(row.spec.sent_empty.contains("Tags"), is_stored, "{server}");
            }
        });
    }
}

#[test]
fn a_leader_whose_state_differs_steps_down_and_is_repaired_for_good() {
    block_on(async {
        let servers = Servers::new().await;
        servers.alter_state(0).await;
        servers.raft(0).compact().await;

        servers.sees(0, IncidentKind::StateDiverged).await;
        assert_eq!(servers.raft(0).last_contact(), None);
        servers.sees(0, IncidentKind::StateRepaired).await;
        assert_ne!(servers.leader(), Some(0));
        assert_eq!(servers.files(0, "evidence").len(), 1);
        until("the quarantine ends", || !servers.raft(0).is_quarantined()).await;

        servers.stop(&[0]).await;
        servers.start(&[0]).await;
        assert_eq!(value(&servers.raft(0), "0"), Some(marked(0)));
    });
}

#[test]
fn a_new_leader_does_not_mistake_quarantines_for_a_firewall() {
    block_on(async {
        let servers = Servers::new().await;
        servers.quarantine_two().await;

        // Its first comparison is a second away.
        sleep::<Tokio>(Duration::from_secs(2)).await;
        assert!(servers.raft(2).peers().values().all(|it| it.is_impaired));
        assert_eq!(servers.elections_during_quarantines().await, 0);
    });
}

#[test]
fn a_quarantined_leader_stays_if_no_healthy_voter_answers() {
    block_on(async {
        let servers = Servers::new().await;
        servers.quarantine_two().await;
        servers.stop(&[2]).await;

        assert_eq!(servers.elections_during_quarantines().await, 1);
        servers.write(1..2).await;
    });
}

#[test]
fn a_quarantined_leader_transfers_straight_to_the_healthy_voter() {
    block_on(async {
        let servers = Servers::new().await;
        servers.quarantine_two().await;

        let healthy = servers.raft(2);
        let term = healthy.leadership().term;
        let quarantined = Some(NodeId::from(1));
        healthy.transfer_leadership(quarantined).await.unwrap();
        servers.elections_during_quarantines().await;

        assert_eq!(servers.leader(), Some(2));
        assert_eq!(healthy.leadership().term, term + 2);
    });
}

#[test]
fn a_server_that_is_elected_during_its_repair_transfers_leadership() {
    block_on(async {
        let servers = Servers::new().await;
        let repairing = servers.raft(1);
        let _stalled_download = repairing.0.incoming.lock().await;
        servers.alter_state(1).await;
        servers.sees(1, IncidentKind::StateDiverged).await;

        let target = Some(NodeId::from(2));
        servers.raft(0).transfer_leadership(target).await.unwrap();
        until("a healthy leader", || {
            matches!(servers.leader(), Some(0 | 2))
        })
        .await;

        assert!(!servers.has_seen(1, IncidentKind::StateRepaired));
        servers.write(1..2).await;
    });
}

#[test]
fn with_repair_off_a_state_that_differs_is_only_an_alarm() {
    block_on(async {
        let servers = Servers::new().await;
        servers.raft(1).tune_compaction(&RaftTuning {
            repairs_state: false,
            ..tuning()
        });
        servers.alter_state(1).await;
        servers.sees(0, IncidentKind::StateMismatch).await;

        assert_eq!(
            servers.raft(0).verify_cluster().await.servers[1].state,
            StateAgreement::Differs
        );
        assert!(!servers.raft(1).is_quarantined());
    });
}

#[test]
fn servers_that_are_all_damaged_repair_each_other() {
    block_on(async {
        let servers = Servers::new().await;
        servers.write(1..8).await;
        servers.stop(&[0, 1, 2]).await;
        for n in 0..3 {
            servers.flip(n, "wal", n as u64 + 2);
        }

        servers.start(&[0, 1, 2]).await;
        servers.all_have(8).await;
    });
}

#[test]
fn damage_to_any_record_or_to_the_header_is_repaired() {
    block_on(async {
        let servers = Servers::new().await;
        servers.write(1..3).await;
        servers
            .raft(0)
            .transfer_leadership(Some(NodeId::from(3)))
            .await
            .unwrap();
        servers.write(3..5).await;
        let image = servers.files(1, "wal");
        let (path, bytes) = image.first_key_value().unwrap();

        let mut places = vec![21];
        let mut offset = RECORDS as usize;
        while let Some((_, length)) = claim(&bytes[offset..]) {
            places.extend([offset + 1, offset + 8]);
            offset += HEADER + length;
        }
        // Damage to the last record looks like a torn write.
        places.truncate(places.len() - 2);
        assert!(places.len() > 16);

        for place in places {
            let before = servers.raft(1).stats();
            servers.stop(&[1]).await;
            let mut damaged = image.clone();
            damaged.get_mut(path).unwrap()[place] ^= 0x40;
            servers.restore_log(1, &damaged);

            servers.start(&[1]).await;
            servers.all_have(5).await;
            assert_eq!(servers.raft(1).stats().term, before.term, "at {place}");
            assert!(
                !servers.has_seen(1, IncidentKind::LogReverted),
                "at {place}"
            );
        }
    });
}

#[test]
fn an_entry_without_an_intact_copy_is_not_dropped() {
    block_on(async {
        let servers = Servers::new().await;
        servers.write(1..5).await;
        servers.stop(&[0, 1, 2]).await;
        servers.flip(0, "wal", 2);
        servers.flip(1, "wal", 2);
        let damaged = servers.files(0, "wal");

        let last_start = async {
            sleep::<Tokio>(A_WHILE * 2).await;
            assert!(servers.running(0).is_none() && servers.files(0, "wal") == damaged);
            servers.start(&[2]).await;
        };
        tokio::join!(biased; servers.start(&[0, 1]), last_start);
        servers.all_have(5).await;
    });
}

#[test]
fn a_damaged_snapshot_is_fetched_at_startup() {
    block_on(async {
        let servers = Servers::new().await;
        servers.write(1..20).await;
        for n in 0..3 {
            servers.raft(n).compact().await;
        }
        servers.write(20..22).await;
        servers.stop(&[0, 1, 2]).await;
        servers.flip(0, "snapshots", 1);
        servers.flip(1, "wal", 20);

        servers.start(&[0, 1]).await;
        assert!(servers.has_seen(0, IncidentKind::SnapshotRepaired));
        servers.start(&[2]).await;
        servers.all_have(22).await;
    });
}

#[test]
fn the_scrub_repairs_log_and_snapshot_without_other_servers() {
    block_on(async {
        let servers = Servers::new().await;
        servers.raft(0).compact().await;
        servers.write(1..5).await;
        servers.stop(&[1, 2]).await;
        servers.flip(0, "snapshots", 0);
        servers.flip(0, "wal", 2);
        servers.sees(0, IncidentKind::SnapshotRepaired).await;
        servers.sees(0, IncidentKind::LogRepaired).await;

        servers.stop(&[0]).await;
        servers.start(&[0]).await;
        assert_eq!(value(&servers.raft(0), "2"), Some(marked(2)));
    });
}

#[test]
fn a_follower_catches_up_from_a_leader_with_a_damaged_entry() {
    for is_last_copy in [false, true] {
        block_on(async {
            let servers = Servers::new().await;
            servers.stop(&[2]).await;
            servers.write(1..20).await;
            servers.flip(0, "wal", 2);
            if is_last_copy {
                servers.flip(1, "wal", 2);
            }

            servers.start(&[2]).await;
            servers.all_have(20).await;
            assert_eq!(servers.leader(), Some(0));
        });
    }
}
