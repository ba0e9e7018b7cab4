//! Hands what the state machine applies to the continuous backup, and never waits for it.
//!
//! The feed is a copy in memory, so the backup does not hold back compaction either. If the backup falls too far
//! behind, the feed drops what it has, and starts again from the current state. That leaves a gap.

use super::peers_file::epoch_of;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_model::simulation::{bound, reached};
use muster_model::{Index, Timestamp};
use muster_state::State;
use muster_state::backup::{BackupStep, append_step};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The feed takes half of Raft's share of memory, within these bounds. A single write must not leave a gap.
const MIN_BYTES: usize = 8 << 20;
const MAX_BYTES: usize = 64 << 20;
/// The backup is woken at this fraction of that.
const WAKE_DIVISOR: usize = 8;
/// Each stretch can keep a whole state in memory.
const MAX_STRETCHES: usize = 4;

/// Consecutive entries of one epoch.
pub struct LogStretch {
    /// The term of the entries.
    pub term: u64,
    /// The index before the first entry.
    pub after: Index,
    /// The index of the last entry.
    pub through: Index,
    /// The state at `after`, if no earlier stretch leads there.
    pub start: Option<StretchStart>,
    /// The content of a log file.
    pub records: Vec<u8>,
    /// When `through` was the newest index, if that is known.
    pub until: Option<BackupTime>,
}

/// A time at which an index was the cluster's newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupTime {
    /// The wall time.
    pub time: Timestamp,
    /// Whether the leader has confirmed it. It may deny a read index.
    pub is_leaders: bool,
}

/// That this server has applied all that was committed at a time.
#[derive(Debug, Clone, Copy)]
pub struct BackupProof {
    /// That time.
    pub at: BackupTime,
    /// [`BackupFeed::commands`] before that time was read.
    pub commands: u64,
}

pub struct StretchStart {
    pub state: State,
    /// A time at which it was the newest state, once one is known.
    pub time: Option<Timestamp>,
    /// Whether it has replaced a state that may have been wrong, and with it the archives of that state.
    pub is_replacement: bool,
}

impl LogStretch {
    /// The epoch of the entries' term.
    pub fn epoch(&self) -> u64 {
        epoch_of(self.term)
    }

    /// An empty stretch at `index`.
    fn at(
        term: u64,
        index: Index,
        start: Option<StretchStart>,
        until: Option<BackupTime>,
    ) -> LogStretch {
        LogStretch {
            term,
            after: index,
            through: index,
            start,
            records: Vec::new(),
            until,
        }
    }

    /// Notes when `through` was the newest index. The later note counts, even if a clock has gone back.
    fn was_current_at(&mut self, at: BackupTime) {
        self.until = Some(at);
        if let Some(start) = &mut self.start {
            start.time.get_or_insert(at.time);
        }
    }
}

/// The entries that the backup has not taken yet.
pub struct BackupFeed {
    /// Once the state machine has started, it is never empty. Entries go to the last one.
    stretches: Mutex<VecDeque<LogStretch>>,
    commands: AtomicU64,
    wake: Notify,
    max_bytes: usize,
    charge: Mutex<MemoryCharge>,
}

/// One applied entry.
pub(super) struct FedEntry<'a> {
    pub term: u64,
    pub index: Index,
    /// `None` for an entry of Raft's own.
    pub command: Option<(Timestamp, BackupStep<'a>)>,
    /// The state after it.
    pub state: &'a State,
}

impl BackupFeed {
    /// An empty feed, whose entries count in `ledger`.
    pub fn new(ledger: &MemoryLedger) -> BackupFeed {
        BackupFeed {
            stretches: Mutex::default(),
            commands: AtomicU64::new(0),
            wake: Notify::new(),
            max_bytes: (ledger.share(MemoryOwner::Raft) / 2).clamp(MIN_BYTES, MAX_BYTES),
            charge: Mutex::new(ledger.charge(MemoryOwner::Raft, 0)),
        }
    }

    /// Starts again from `state`, which was loaded or received.
    pub(super) fn start_from(&self, term: u64, index: Index, state: &State) {
        let mut stretches = self.stretches();
        let start = StretchStart {
            state: state.clone(),
            time: None,
            is_replacement: !stretches.is_empty(),
        };
        self.cut(
            &mut stretches,
            LogStretch::at(term, index, Some(start), None),
        );
    }

    pub(super) fn push(&self, entry: FedEntry<'_>) {
        let max_bytes = bound("backup-feed", self.max_bytes, 1_024);
        let time = entry.command.as_ref().map(|(time, _)| *time);
        let until = time.map(|time| BackupTime {
            time,
            is_leaders: true,
        });

        let mut stretches = self.stretches();
        self.commands
            .fetch_add(time.is_some().into(), Ordering::Relaxed);
        let bytes: usize = stretches.iter().map(|it| it.records.len()).sum();
        let last = stretches.back_mut().expect("the state machine has started");

        let is_new_epoch = last.epoch() != epoch_of(entry.term);
        if let Some(until) = until.filter(|_| !is_new_epoch) {
            last.was_current_at(until);
        }

        let is_restored = entry.state.restored_at() == entry.index;
        let is_full = reached("backup-feed", bytes >= max_bytes);
        if is_new_epoch || is_restored || is_full {
            if is_full {
                stretches.clear();
            }
            let start = StretchStart {
                state: entry.state.clone(),
                time,
                is_replacement: false,
            };
            let next = LogStretch::at(entry.term, entry.index, Some(start), until);
            return self.cut(&mut stretches, next);
        }

        if let Some((time, step)) = &entry.command {
            append_step(&mut last.records, entry.index, *time, step);
        }
        last.term = entry.term;
        last.through = entry.index;
        self.update_charge(&stretches);
        if bytes >= max_bytes / WAKE_DIVISOR {
            self.wake.notify_one();
        }
    }

    fn cut(&self, stretches: &mut VecDeque<LogStretch>, next: LogStretch) {
        if stretches.len() == MAX_STRETCHES {
            stretches.pop_front();
        }
        stretches.push_back(next);
        self.update_charge(stretches);
        self.wake.notify_one();
    }

    fn update_charge(&self, stretches: &VecDeque<LogStretch>) {
        let bytes = stretches.iter().map(|it| it.records.len()).sum();
        let mut charge = self.charge.lock().expect("no panic while held");
        charge.resize(bytes);
    }

    /// Asks the backup to take the entries now.
    pub(crate) fn hurry(&self) {
        self.wake.notify_one();
    }

    /// Completes when entries should be taken before their time.
    pub async fn urgent(&self) {
        self.wake.notified().await;
    }

    /// The term of the last entry.
    pub fn term(&self) -> u64 {
        self.stretches().back().map_or(0, |last| last.term)
    }

    /// How many commands it has been given.
    pub fn commands(&self) -> u64 {
        self.commands.load(Ordering::Relaxed)
    }

    /// Takes the entries so far. The time of `proof` counts unless a command has come since, which has its own.
    ///
    /// Every stretch that is returned has its times. One without any waits for them if it is the last.
    pub fn take(&self, proof: Option<BackupProof>) -> Vec<LogStretch> {
        let mut stretches = self.stretches();
        let Some(mut last) = stretches.pop_back() else {
            return Vec::new();
        };
        if let Some(proof) = proof
            && (proof.commands == self.commands() || last.until.is_none())
        {
            last.was_current_at(proof.at);
        }

        let mut taken = Vec::from_iter(stretches.drain(..).filter(|it| it.until.is_some()));
        if last.until.is_some() {
            stretches.push_back(LogStretch::at(last.term, last.through, None, last.until));
            taken.push(last);
        } else {
            stretches.push_back(last);
        }
        self.update_charge(&stretches);
        taken
    }

    fn stretches(&self) -> MutexGuard<'_, VecDeque<LogStretch>> {
        self.stretches.lock().expect("no panic while held")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_state::{Command, Condition, KvCommand};
    use std::borrow::Cow;

    fn push(feed: &BackupFeed, index: Index, bytes: usize) {
        let command = Command::Kv(KvCommand::Put {
            key: "key".into(),
            value: vec![0; bytes].into(),
            flags: 0,
            condition: Condition::Always,
        });
        let step = BackupStep::Command(Cow::Owned(command));

        feed.push(FedEntry {
            term: 1,
            index,
            command: Some((Timestamp::from_unix_nanos(index), step)),
            state: &State::default(),
        });
    }

    fn take(feed: &BackupFeed) -> Vec<(Index, Index, bool)> {
        let taken = feed.take(None).into_iter();
        taken
            .map(|it| (it.after, it.through, it.start.is_some()))
            .collect()
    }

    #[test]
    fn a_backup_that_falls_behind_gets_a_gap_and_a_new_start() {
        let feed = BackupFeed::new(&MemoryLedger::default());
        feed.start_from(1, 5, &State::default());
        assert_eq!(take(&feed), [], "nothing says when that state was current");

        push(&feed, 6, 1);
        assert_eq!(take(&feed), [(5, 6, true)]);
        push(&feed, 7, 1);
        assert_eq!(take(&feed), [(6, 7, false)]);

        push(&feed, 8, MAX_BYTES);
        push(&feed, 9, 1);
        push(&feed, 10, 1);
        assert_eq!(take(&feed), [(9, 10, true)]);
    }

    #[test]
    fn a_stretch_ends_with_its_last_time_in_the_order_of_the_log() {
        let feed = BackupFeed::new(&MemoryLedger::default());
        feed.start_from(1, 5, &State::default());
        let until = |nanos, commands| {
            let time = Timestamp::from_unix_nanos(nanos);
            let at = BackupTime {
                time,
                is_leaders: true,
            };
            let taken = feed.take(Some(BackupProof { at, commands }));
            taken[0].until.unwrap().time.as_unix_nanos()
        };

        assert_eq!(until(3_600, 0), 3_600);
        assert_eq!(until(4, 0), 4, "the clock was corrected");
        push(&feed, 6, 1);
        assert_eq!(until(5, 0), 6, "the command came after the proof");
        assert_eq!(until(7, 1), 7);
    }

    #[test]
    fn a_small_machine_keeps_less_and_counts_it() {
        let ledger = MemoryLedger::new(Some(128 << 20));
        let feed = BackupFeed::new(&ledger);
        feed.start_from(1, 5, &State::default());

        push(&feed, 6, MIN_BYTES);
        assert!(ledger.used(MemoryOwner::Raft) >= MIN_BYTES);
        push(&feed, 7, 1);
        assert_eq!(ledger.used(MemoryOwner::Raft), 0);
        assert_eq!(take(&feed), [(7, 7, true)]);
    }
}
