//! Point-in-time recovery from the servers' continuous backups gives the state that they had at that index.

use muster_model::Index;
use muster_state::State;
use muster_state::backup::{
    BackupFile, RecoveryFailure, RecoveryTarget, RecoveryWindow, recover, recovery_windows,
};
use sim_plan::features::BACKUP_DIRECTORY as DIRECTORY;
use sim_record::judgements::judges;
use sim_record::trace::digest;
use sim_record::{HostId, Prng};
use sim_world as world;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;

/// This invariant's ID.
pub const ID: &str = "F15-backup-recovers";
/// For each window of each server.
const DRAWS: usize = 4;
/// As in `raft/peers_file`.
const TERMS_PER_EPOCH: u64 = 1_000_000_000;

thread_local! {
    /// By cluster, epoch and index: the digest of the archive. `None` where a broken assumption has made two.
    static ARCHIVES: RefCell<BTreeMap<(u64, u64, Index), Option<u128>>> = RefCell::default();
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
pub fn reaches(host: HostId, cluster: u64, index: Index) -> bool {
    let windows = recovery_windows(&files_of(host));
    let newest = windows.iter().rfind(|window| window.cluster == cluster);
    newest.is_some_and(|window| window.last_index >= index)
}

/// Whether the backup of `host` has a gap: two windows of one history.
pub fn has_gap(host: HostId) -> bool {
    let windows = recovery_windows(&files_of(host));
    let histories: BTreeSet<_> = windows.iter().map(|it| (it.cluster, it.epoch)).collect();
    histories.len() < windows.len()
}

/// The files of `host` that wait for `backup.ship_command`.
pub fn unshipped(host: HostId) -> BTreeSet<String> {
    let paths = world::with(|w| w.host(host).disk_state.paths());
    let marks = paths.iter().filter(|path| path.ends_with(".unshipped"));
    marks.map(ToString::to_string).collect()
}

/// Recovers drawn indexes of every window that the files of `host` claim.
pub fn check(host: HostId, seed: u64) {
    let files = files_of(host);
    let mut rng = Prng::new(seed, "recoveries", host.0.into());

    for window in recovery_windows(&files) {
        let RecoveryWindow { cluster, epoch, .. } = window;
        let range = (cluster, epoch, window.first_index)..=(cluster, epoch, window.last_index);
        let known = ARCHIVES
            .with_borrow(|all| Vec::from_iter(all.range(range).map(|(at, it)| (at.2, *it))));
        if known.is_empty() {
            continue;
        }

        let chain = format!("{cluster:016x}-{epoch}-");
        let mut files = files.clone();
        files.retain(|file| file.to_string().starts_with(&chain));

        for _ in 0..DRAWS {
            let (index, expected) = *rng.pick(&known);
            if judges(ID, expected.is_some())
                && let Err(why) = check_index(host, &files, index, expected.unwrap_or_default())
            {
                world::with(|w| {
                    w.fail(ID, format!("the backup of {host} at index {index}: {why}"))
                });
            }
        }
    }
}

fn check_index(
    host: HostId,
    files: &[BackupFile],
    index: Index,
    expected: u128,
) -> Result<(), String> {
    let open = |name: &str| {
        let path = format!("{DIRECTORY}/{name}");
        world::with(|w| w.host(host).disk_state.content(&path)).map(Cursor::new)
    };

    match recover(files, RecoveryTarget::Index(index), open) {
        Ok(recovered) if !recovered.skipped.is_empty() => Err(recovered.skipped.join("; ")),
        Ok(recovered) if archive_digest(&recovered.state) != expected => {
            Err("it recovers a state that the cluster did not have".to_owned())
        }
        Ok(_) | Err(RecoveryFailure::Migrating(_)) => Ok(()),
        Err(failure) => Err(failure.to_string()),
    }
}
