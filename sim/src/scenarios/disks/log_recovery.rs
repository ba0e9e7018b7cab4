//! F11: after a crash at any moment, the write-ahead log is as it was after one of its records, and no older than the
//! last that it reported durable.
//!
//! The log runs alone, with small segments. In a cluster, the other servers' copies hide most of what one log loses.

use crate::harness::{Findings, Nodes};
use bytes::Bytes;
use muster_raft::wal::{EntryId, Options, Wal, WalError};
use muster_runtime::Runtime;
use sim_record::{Crash, HostId, Prng};
use sim_world as world;
use sim_world::runtime::{KernelWait, Sim};
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard};

const ID: &str = "F11-log-by-the-model";
const HOST: HostId = HostId(1);
const CRASHES: u64 = 300;
const SEGMENT_BYTES: u64 = 32 << 10;

#[derive(Clone, Default, PartialEq)]
struct LogModel {
    vote: Option<Bytes>,
    purged: Option<EntryId>,
    entries: Vec<(EntryId, Bytes)>,
}

impl LogModel {
    async fn of(wal: &Wal<Sim>) -> std::io::Result<LogModel> {
        let reader = wal.reader();
        let entries = reader.read(reader.first()..u64::MAX, usize::MAX).await?;
        Ok(LogModel {
            vote: wal.vote(),
            purged: wal.purged(),
            entries: entries.into_iter().map(|it| (it.id, it.body)).collect(),
        })
    }

    fn next_index(&self) -> u64 {
        self.entries
            .last()
            .map(|(id, _)| *id)
            .or(self.purged)
            .map_or(0, |last| last.index + 1)
    }

    fn summary(&self) -> String {
        format!(
            "{} entries below index {} and the vote {:?}",
            self.entries.len(),
            self.next_index(),
            self.vote
        )
    }
}

struct LogVersions {
    /// The log when it was opened, and after each record since.
    all: Vec<LogModel>,
    /// The position of the last that was reported durable.
    durable: usize,
    /// How often the log was opened.
    recoveries: u64,
}

#[derive(Clone)]
struct LogWriter(Arc<Mutex<LogVersions>>);

/// Crashes a writer of the log again and again, also while it recovers.
pub async fn log_recovery() -> Findings {
    let (nodes, seed) = (Nodes::default(), world::with(|w| w.seed));
    let writer = LogWriter(Arc::new(Mutex::new(LogVersions {
        all: vec![LogModel::default()],
        durable: 0,
        recoveries: 0,
    })));
    let mut rng = Prng::new(seed, "crashes", 0);
    nodes.add_idle(HOST);
    for term in 1..=CRASHES {
        let task = nodes.spawn(
            HOST,
            writer.clone().run(term, Prng::new(seed, "records", term)),
        );
        tokio::select! {
            biased;
            Ok(Err(error)) = task => return Findings::of_script(ID, Err(error.to_string())),
            () = KernelWait::after(rng.millis(1..80)) => {}
        }
        nodes.crash(
            HOST,
            *rng.pick(&[Crash::Power, Crash::Power, Crash::Process]),
        );
        nodes.restart(HOST);
    }
    let recoveries = writer.versions().recoveries;
    Findings::of_script(
        ID,
        if recoveries > CRASHES / 2 {
            Ok(recoveries)
        } else {
            Err(format!("the log opened only {recoveries} times"))
        },
    )
}

impl LogWriter {
    fn versions(&self) -> MutexGuard<'_, LogVersions> {
        self.0.lock().expect("no panic while held")
    }

    /// Adds the version after one more record, and returns its position.
    fn push(&self, log: &LogModel) -> usize {
        let all = &mut self.versions().all;
        all.push(log.clone());
        all.len() - 1
    }

    /// Raft takes what it finds at its start for durable.
    fn recover(&self, found: &LogModel) -> Result<(), String> {
        let mut versions = self.versions();
        if !versions.all[versions.durable..].contains(found) {
            return Err(format!(
                "the log opens with {}, but {} were durable",
                found.summary(),
                versions.all[versions.durable].summary()
            ));
        }
        *versions = LogVersions {
            all: vec![found.clone()],
            durable: 0,
            recoveries: versions.recoveries + 1,
        };
        Ok(())
    }

    async fn run(self, term: u64, mut rng: Prng) -> Result<(), Box<dyn Error + Send + Sync>> {
        let mut wal = Wal::<Sim>::open(
            Sim::disk("/log".as_ref())?,
            Options {
                segment_bytes: SEGMENT_BYTES,
            },
        )
        .await?;
        let mut log = LogModel::of(&wal).await?;
        self.recover(&log)?;
        while LogModel::of(&wal).await? == log {
            // A snapshot may cover more than the log has.
            let beyond = EntryId {
                index: log.next_index() + rng.below(3),
                term,
            };
            let any = log
                .entries
                .get(rng.below(log.entries.len() as u64 + 1) as usize)
                .map(|(id, _)| *id);
            match (rng.below(30), any) {
                (0, _) => {
                    let vote = log.vote.insert(rng.bits().to_string().into()).clone();
                    let version = self.push(&log);
                    wal.save_vote(&vote).await?;
                    self.versions().durable = version;
                }
                (1 | 2, Some(from)) => {
                    log.entries.retain(|(id, _)| id.index < from.index);
                    self.push(&log);
                    wal.truncate_from(from.index).await?;
                }
                (3..=6, last) => {
                    let last = *log.purged.insert(last.unwrap_or(beyond));
                    log.entries.retain(|(id, _)| id.index > last.index);
                    self.push(&log);
                    wal.purge(last).await?;
                }
                _ => self.append(&mut wal, &mut log, term, &mut rng).await?,
            }
            KernelWait::after(rng.millis(0..5)).await;
        }
        Err(format!("the open log does not have {}", log.summary()).into())
    }

    async fn append(
        &self,
        wal: &mut Wal<Sim>,
        log: &mut LogModel,
        term: u64,
        rng: &mut Prng,
    ) -> Result<(), WalError> {
        let (first, mut version, writer) = (log.entries.len(), 0, self.clone());
        for _ in 0..rng.within(1..6) {
            let longest = rng.weighted([(25, 100), (25, 5_000), (1, SEGMENT_BYTES * 2)]);
            log.entries.push((
                EntryId {
                    index: log.next_index(),
                    term,
                },
                vec![rng.bits() as u8; rng.below(longest) as usize].into(),
            ));
            version = self.push(log);
        }
        let batch = log.entries[first..]
            .iter()
            .cloned()
            .map(|(id, body)| (id, move |out: &mut Vec<u8>| out.extend_from_slice(&body)));
        let done = move |outcome: Result<(), WalError>| {
            outcome
                .iter()
                .for_each(|()| writer.versions().durable = version)
        };
        wal.append(Vec::from_iter(batch), Box::new(done)).await
    }
}
