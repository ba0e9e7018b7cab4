//! Point-in-time recovery from the servers' continuous backups gives the state that they had at that index or
//! time, from their directories and from the shipped copies alone.

use crate::false_alarm;
use muster_backup::DAMAGED;
use muster_model::{Index, Timestamp, codec};
use muster_state::backup::{
    BackupFile, RecoveredState, RecoveryFailure, RecoveryTarget, RecoveryWindow, recover,
    recovery_windows,
};
use muster_state::{Stamped, State};
use sim_plan::features::BACKUP_DIRECTORY as DIRECTORY;
use sim_record::judgements::{judged, judges};
use sim_record::trace::digest;
use sim_record::{HostId, Prng};
use sim_world as world;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor};
use std::time::Duration;

/// This invariant's ID.
pub const ID: &str = "F15-backup-recovers";
/// For each window of each server.
const DRAWS: usize = 3;
const MILLISECOND: u64 = 1_000_000;
/// As in `raft/peers_file`.
const TERMS_PER_EPOCH: u64 = 1_000_000_000;

thread_local! {
    /// By cluster, epoch and index: the digest of the archive. `None` where a broken assumption has made two.
    static ARCHIVES: RefCell<BTreeMap<(u64, u64, Index), Option<u128>>> = RefCell::default();
    /// Likewise, the timestamp of each command.
    static STAMPS: RefCell<BTreeMap<(u64, u64, Index), Option<Timestamp>>> = RefCell::default();
    /// Likewise, that timestamp with the virtual time at which a server first applied the command.
    static COMMITS: RefCell<BTreeMap<(u64, u64, Index), (Timestamp, u64)>> = RefCell::default();
    /// Likewise, the bytes of each command; `None` for one that has replaced the state.
    static SIZES: RefCell<BTreeMap<(u64, u64, Index), Option<u64>>> = RefCell::default();
    /// How often each server has applied the command at each index.
    static APPLIED: RefCell<BTreeMap<(HostId, Index), u32>> = RefCell::default();
    /// The indexes at which each server has loaded or received a snapshot.
    static SNAPSHOTS: RefCell<BTreeSet<(HostId, Index)>> = RefCell::default();
}

/// Where the files of a server's backup are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupCopy {
    /// In its `backup.dir`.
    Local,
    /// Where its `backup.ship_command` has put them.
    Shipped,
}

impl BackupCopy {
    fn files(self, host: HostId) -> Vec<BackupFile> {
        match self {
            BackupCopy::Local => files_of(host),
            BackupCopy::Shipped => world::with(|w| {
                w.host(host)
                    .shipped
                    .keys()
                    .filter_map(|it| BackupFile::parse(it))
                    .collect()
            }),
        }
    }

    fn recover(
        self,
        host: HostId,
        files: &[BackupFile],
        target: RecoveryTarget,
    ) -> Result<RecoveredState, RecoveryFailure> {
        let open = |name: &str| {
            let content = world::with(|w| match self {
                BackupCopy::Local => w
                    .host(host)
                    .disk_state
                    .content(&format!("{DIRECTORY}/{name}")),
                BackupCopy::Shipped => w
                    .host(host)
                    .shipped
                    .get(name)
                    .cloned()
                    .ok_or(io::ErrorKind::NotFound.into()),
            });
            content.map(Cursor::new)
        };
        recover(files, target, open)
    }
}

/// Notes that `host` goes on from a snapshot of `index`.
pub(super) fn observe_snapshot(host: HostId, index: Index) {
    SNAPSHOTS.with_borrow_mut(|all| all.insert((host, index)));
}

/// Notes the command in the log entry at `log`, which has led `host` to `state`.
pub(super) fn observe_command(
    host: HostId,
    term: u64,
    log: Index,
    state: &State,
    stamped: &Stamped,
) {
    let Some(cluster) = state.cluster() else {
        return;
    };
    let place = (cluster, term / TERMS_PER_EPOCH, state.index_of(log));

    let bytes = (state.restored_at() != place.2).then(|| codec::encoded_length(stamped));
    SIZES.with_borrow_mut(|all| all.insert(place, bytes));
    APPLIED.with_borrow_mut(|all| *all.entry((host, place.2)).or_default() += 1);

    let at = stamped.at;
    let found = Some(Timestamp::from_unix_nanos(
        at.as_unix_nanos() / MILLISECOND * MILLISECOND,
    ));

    COMMITS.with_borrow_mut(|all| _ = all.entry(place).or_insert((at, world::now())));
    STAMPS.with_borrow_mut(|stamps| {
        let known = stamps.entry(place).or_insert(found);
        if *known != found {
            *known = None;
        }
    });
}

/// Whether a command with a timestamp up to `time` was committed after it, and a second later than the fastest one.
fn was_committing(time: Timestamp, (cluster, epoch): (u64, u64)) -> bool {
    const SLOW: i128 = 1_000_000_000;

    let commits = COMMITS.with_borrow(|all| {
        let commits = all.range((cluster, epoch, 0)..=(cluster, epoch, Index::MAX));
        Vec::from_iter(commits.map(|(_, it)| *it))
    });
    let nanos = |time: Timestamp| i128::from(time.as_unix_nanos());
    let offset = |(stamp, at): &(Timestamp, u64)| i128::from(*at) - nanos(*stamp);
    let least = commits.iter().map(offset).min().unwrap_or_default();

    commits.iter().any(|commit| {
        let (delay, age) = (offset(commit) - least, nanos(time) - nanos(commit.0));
        // Recovery compares whole milliseconds.
        delay >= SLOW && (-i128::from(MILLISECOND)..delay).contains(&age)
    })
}

/// Notes what the archive of `state` would hold, after the log entry at `log`.
pub(super) fn observe(term: u64, log: Index, state: &State) {
    let Some(cluster) = state.cluster() else {
        return;
    };
    let place = (cluster, term / TERMS_PER_EPOCH, state.index_of(log));
    let found = Some(archive_digest(state));

    ARCHIVES.with_borrow_mut(|archives| {
        let known = archives.entry(place).or_insert(found);
        if *known != found {
            *known = None;
        }
    });
}

fn archive_digest(state: &State) -> u128 {
    digest(&state.archived().flatten().collect::<Vec<u8>>())
}

fn files_of(host: HostId) -> Vec<BackupFile> {
    let paths = world::with(|w| w.host(host).disk_state.paths());
    let names = paths
        .iter()
        .filter_map(|path| path.strip_prefix(DIRECTORY)?.strip_prefix('/'));
    names.filter_map(BackupFile::parse).collect()
}

/// Whether the backup of `host` can recover `index` of `cluster`, or a later one.
pub fn reaches(host: HostId, copy: BackupCopy, cluster: u64, index: Index) -> bool {
    let windows = recovery_windows(&copy.files(host));
    let newest = windows.iter().rfind(|window| window.cluster == cluster);
    newest.is_some_and(|window| window.last_index >= index)
}

/// Requires a cause for each gap between two windows of one history, at the indexes of that gap.
///
/// A server cannot back up the entries that a snapshot or a restore has replaced, nor those that overflow its feed of
/// `feed_bytes`.
pub fn check_gaps(host: HostId, feed_bytes: u64) {
    /// What the feed may need for a command beyond its own bytes.
    const RECORD_OVERHEAD: u64 = 64;

    let windows = recovery_windows(&files_of(host));
    judged(ID, 1);

    for (before, after) in windows.iter().zip(windows.iter().skip(1)) {
        let (cluster, epoch) = (after.cluster, after.epoch);
        if (before.cluster, before.epoch) != (cluster, epoch) {
            continue;
        }

        let (first, last) = (before.last_index + 1, after.first_index);
        let has_snapshot =
            SNAPSHOTS.with_borrow(|all| all.range((host, first)..=(host, last)).next().is_some());
        let bytes: Option<u64> = SIZES.with_borrow(|all| {
            let fed =
                all.range((cluster, epoch, first_replayed(host, first))..=(cluster, epoch, last));
            fed.map(|(_, bytes)| Some((*bytes)? + RECORD_OVERHEAD))
                .sum()
        });

        if judges(ID, !has_snapshot && bytes.is_some_and(|it| it < feed_bytes)) {
            let message = format!(
                "the backup of {host} lacks the indexes {first} to {last}, which no snapshot, restore or overflow explains"
            );
            world::with(|w| w.fail(ID, message));
        }
    }
}

/// R18: a file of the backup is marked as damaged only if a fault has put a defect into it.
pub fn check_marks(host: HostId) {
    world::with(|w| {
        let paths = w.hosts[&host].disk_state.paths();
        for path in paths.iter().filter_map(|it| it.strip_suffix(DAMAGED)) {
            let mut defects = w.damage.files.iter();
            let is_spoiled = defects.any(|file| file.host == host && file.path == path);

            if judges(false_alarm::ID, !is_spoiled) {
                let message =
                    format!("{host} has marked {path} as damaged, which no fault explains");
                w.fail(false_alarm::ID, message);
            }
        }
    });
}

/// The first of the commands up to `index` that `host` has replayed after a restart. They fill its feed again.
fn first_replayed(host: HostId, index: Index) -> Index {
    APPLIED.with_borrow(|all| {
        let earlier = all.range((host, 0)..(host, index)).rev();
        let replayed = earlier.take_while(|(_, times)| **times > 1);
        replayed.last().map_or(index, |((_, first), _)| *first)
    })
}

/// The files of `host` that wait for `backup.ship_command`.
pub fn unshipped(host: HostId) -> BTreeSet<String> {
    let paths = world::with(|w| w.host(host).disk_state.paths());
    // A marker is created before its file, so a failure in between leaves one that marks nothing.
    let is_file = |name: &str| paths.iter().any(|path| **path == *name);
    let marks = paths
        .iter()
        .filter(|path| path.strip_suffix(".unshipped").is_some_and(is_file));
    marks.map(ToString::to_string).collect()
}

/// Recovers drawn indexes and times of every window that the files of `host` claim.
///
/// A time may be refused as ambiguous only if a leader `may_have_stepped` its clock, or a slow commit spans it. A
/// clock that was behind may also have shown a time before the backup's first, which is refused as too early.
pub fn check(host: HostId, copy: BackupCopy, seed: u64, may_have_stepped: bool) {
    let files = copy.files(host);
    let mut rng = Prng::new(seed, "recoveries", host.0.into());
    let fail = |target, why| {
        world::with(|w| {
            w.fail(
                ID,
                format!("the {copy:?} backup of {host} at {target}: {why}"),
            )
        });
    };

    for window in recovery_windows(&files) {
        let RecoveryWindow { cluster, epoch, .. } = window;
        let range = (cluster, epoch, window.first_index)..=(cluster, epoch, window.last_index);
        let archives = ARCHIVES.with_borrow(|all| {
            Vec::from_iter(all.range(range.clone()).map(|(at, it)| (at.2, *it)))
        });
        let stamps: Option<Vec<_>> = STAMPS.with_borrow(|all| {
            all.range(range)
                .map(|(at, it)| Some((at.2, (*it)?)))
                .collect()
        });

        let mut files = files.clone();
        files.retain(|file| (file.cluster(), file.chain.epoch) == (cluster, epoch));

        for _ in (0..DRAWS).filter(|_| !archives.is_empty()) {
            let (index, expected) = *rng.pick(&archives);
            let target = RecoveryTarget::Index(index);
            if judges(ID, expected.is_some())
                && let Err(why) = check_state(copy.recover(host, &files, target), expected)
            {
                fail(target, why);
            }
        }

        // The window's first command is in its archive, whose time may be a later one.
        let stamps = stamps.unwrap_or_default();
        for _ in (0..DRAWS).filter(|_| stamps.len() > 3) {
            let at = rng.within(2..stamps.len() as u64 - 1) as usize;
            let (from, to) = (stamps[at].1, stamps[at + 1].1);
            let time = from.after(
                rng.duration(&(Duration::ZERO..to.since(from).max(Duration::from_nanos(1)))),
            );
            if !judges(ID, from < to && window.first_time <= from) {
                continue;
            }

            let target = RecoveryTarget::Time(time);
            match copy.recover(host, &files, target) {
                Err(RecoveryFailure::Ambiguous { .. })
                    if may_have_stepped || was_committing(time, (cluster, epoch)) => {}
                Err(RecoveryFailure::TooEarly { first, .. })
                    if may_have_stepped && time < first.first_time => {}
                Ok(recovered) if !is_index_of(time, recovered.index, (cluster, epoch)) => {
                    fail(
                        target,
                        format!(
                            "it recovers index {}, and not {}",
                            recovered.index, stamps[at].0
                        ),
                    );
                }
                recovered => check_state(recovered, None).unwrap_or_else(|why| fail(target, why)),
            }
        }
    }
}

/// Whether the commands on the two sides of `index` were stamped on the two sides of `time`.
fn is_index_of(time: Timestamp, index: Index, (cluster, epoch): (u64, u64)) -> bool {
    let time = Timestamp::from_unix_nanos(time.as_unix_nanos() / MILLISECOND * MILLISECOND);

    STAMPS.with_borrow(|all| {
        let before = all
            .range((cluster, epoch, 0)..=(cluster, epoch, index))
            .next_back();
        let after = all
            .range((cluster, epoch, index + 1)..=(cluster, epoch, Index::MAX))
            .next();
        let stamp = |it: Option<(_, &Option<Timestamp>)>| it.and_then(|(_, stamp)| *stamp);

        stamp(before).is_none_or(|it| it <= time) && stamp(after).is_none_or(|it| time < it)
    })
}

/// `expected` is the digest of the state's archive, if that is known.
fn check_state(
    recovered: Result<RecoveredState, RecoveryFailure>,
    expected: Option<u128>,
) -> Result<(), String> {
    match recovered {
        Ok(recovered) if !recovered.skipped.is_empty() => Err(recovered.skipped.join("; ")),
        Ok(recovered) if expected.is_some_and(|it| it != archive_digest(&recovered.state)) => {
            Err("it recovers a state that the cluster did not have".to_owned())
        }
        Ok(_) | Err(RecoveryFailure::Migrating(_)) => Ok(()),
        Err(failure) => Err(failure.to_string()),
    }
}
