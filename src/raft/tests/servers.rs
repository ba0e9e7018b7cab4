//! Three servers with real log files, for tests that damage or recover them. Time is virtual.

use super::cluster::{addr, put, server, tuning, value, write};
use super::folder::TestDirectory;
use crate::wal::{Options, Wal, WalStorage};
use crate::{LogRebuild, LogSetup, PeerCalls, PeerError, Raft, Safeguards, method};
use bytes::Bytes;
use futures_util::FutureExt;
use muster_model::{FormatLevel, IncidentKind, NodeId, Timestamp};
use muster_rpc::Method;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Incidents, Runtime, sleep};
use muster_state::{Command, Stamped};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Long enough for many elections.
pub(super) const A_WHILE: Duration = Duration::from_secs(20);

#[derive(Clone)]
enum ServerPhase {
    Rebuilding(Arc<LogRebuild<Tokio>>),
    Running(Raft<Tokio>),
}

#[derive(Default)]
pub(super) struct Links {
    processes: BTreeMap<SocketAddr, ServerPhase>,
    /// Servers that get no append with a [`marked`] value.
    pub starved: BTreeSet<SocketAddr>,
    /// Whether the next such append arrives with a flipped bit.
    pub flips_once: bool,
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
            ServerPhase::Rebuilding(rebuild) => {
                async move { rebuild.handle_rpc(method, body.into()).await }.boxed()
            }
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

pub(super) fn marked(number: u64) -> String {
    format!("VALUE-{number:03}")
}

pub(super) async fn until(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..1_500 {
        if holds() {
            return;
        }
        sleep::<Tokio>(Duration::from_millis(50)).await;
    }
    panic!("not within 75 s: {what}");
}

/// Three servers, numbered from 0.
pub(super) struct Servers {
    transport: Transport,
    pub folders: [TestDirectory; 3],
    pub incidents: [Incidents; 3],
}

impl Servers {
    /// Server 0 leads.
    pub(super) async fn new() -> Servers {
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
    pub(super) async fn start(&self, some: &[usize]) {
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

    pub(super) fn links(&self) -> std::sync::MutexGuard<'_, Links> {
        self.transport.0.lock().unwrap()
    }

    fn run(&self, n: usize, process: ServerPhase) {
        self.links().processes.insert(addr(n as u64 + 1), process);
    }

    pub(super) async fn stop(&self, some: &[usize]) {
        for &n in some {
            let raft = self.raft(n);
            self.links().processes.remove(&addr(n as u64 + 1));
            raft.shutdown().await;
        }
        // Virtual time passes only once the logs' tasks are idle.
        sleep::<Tokio>(Duration::from_millis(1)).await;
    }

    pub(super) fn running(&self, n: usize) -> Option<Raft<Tokio>> {
        match self.links().processes.get(&addr(n as u64 + 1))? {
            ServerPhase::Running(raft) => Some(raft.clone()),
            ServerPhase::Rebuilding(_) => None,
        }
    }

    pub(super) fn raft(&self, n: usize) -> Raft<Tokio> {
        self.running(n).unwrap()
    }

    pub(super) fn leader(&self) -> Option<usize> {
        (0..3).find(|n| self.running(*n).is_some_and(|raft| raft.hears_quorum()))
    }

    /// Writes [`marked`] values, each in a batch of its own on every disk.
    pub(super) async fn write(&self, numbers: std::ops::Range<u64>) {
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

    pub(super) async fn all_have(&self, count: u64) {
        let has_all = |n| {
            (0..count)
                .all(|number| value(&self.raft(n), &number.to_string()) == Some(marked(number)))
        };
        until("all servers have all values", || (0..3).all(has_all)).await;
    }

    pub(super) fn has_seen(&self, n: usize, kind: IncidentKind) -> bool {
        self.incidents[n]
            .reports()
            .iter()
            .any(|report| report.code == kind.code())
    }

    pub(super) async fn sees(&self, n: usize, kind: IncidentKind) {
        until(kind.code(), || self.has_seen(n, kind)).await;
    }

    pub(super) fn files(&self, n: usize, directory: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = fs::read_dir(self.folders[n].path().join(directory))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        paths
            .map(|path| (path.clone(), fs::read(path).unwrap()))
            .collect()
    }

    pub(super) fn restore_log(&self, n: usize, image: &BTreeMap<PathBuf, Vec<u8>>) {
        for path in self.files(n, "wal").keys() {
            fs::remove_file(path).unwrap();
        }
        for (path, bytes) in image {
            fs::write(path, bytes).unwrap();
        }

        // A disk that goes back in time takes the mark with it.
        fs::remove_file(self.folders[n].path().join(crate::wal::DURABLE_MARK)).unwrap();
    }

    pub(super) fn flip(&self, n: usize, directory: &str, number: u64) {
        for (path, mut bytes) in self.files(n, directory) {
            if let Some(at) = find(&bytes, marked(number).as_bytes()) {
                bytes[at] ^= 1;
                return fs::write(path, bytes).unwrap();
            }
        }
        panic!("no file has the value");
    }

    pub(super) async fn alter_state(&self, n: usize) {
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
    pub(super) async fn quarantine_two(&self) {
        for n in [1, 0] {
            self.alter_state(n).await;
            self.raft(0).verify_cluster().await;
            self.sees(n, IncidentKind::StateRepaired).await;
        }

        until("server 2 leads", || self.leader() == Some(2)).await;
        assert!(self.raft(0).is_quarantined() && self.raft(1).is_quarantined());
    }

    /// Waits for the end of both quarantines. Returns how many terms have begun meanwhile.
    pub(super) async fn elections_during_quarantines(&self) -> u64 {
        let term = self.raft(0).leadership().term;
        let are_over = || (0..2).all(|n| !self.raft(n).is_quarantined());
        until("the quarantines end", are_over).await;

        self.raft(0).leadership().term - term
    }
}
