//! F16: when a server reports a repair, its disk shows it. A rebuilt log has every committed entry of the old one.
//!
//! It is checked at that moment, because the next ordinary snapshot would hide a false report.

use muster_checker::Nanos;
use muster_model::{IncidentKind, Index};
use sim_record::HostId;
use sim_record::judgements::judged;
use sim_record::observation::OnDisk;
use sim_world::World;
use sim_world::damage::SpoiledFile;
use std::collections::BTreeSet;

const ID: &str = "F16-claims-are-true";

const SNAPSHOTS: &str = "data/raft/snapshots";
const LOG: &str = "data/raft/wal";
/// A newer defect may have appeared behind the scrub that reports another.
const SCRUB_TIME: Nanos = 1_000_000_000;

/// Judges the incident that `host` reports now.
pub(super) fn check(w: &mut World, host: HostId, kind: IncidentKind) {
    let outcome = match kind {
        IncidentKind::SnapshotDamaged | IncidentKind::LogDamaged => {
            let now = w.now();
            w.damage.reported.insert((host, kind), now);
            return;
        }
        IncidentKind::SnapshotRepaired => check_snapshot(w, host),
        IncidentKind::LogRepaired if w.hosts[&host].has_started => check_scrubbed_log(w, host),
        IncidentKind::LogRepaired => check_rebuilt_log(w, host),
        _ => return,
    };

    judged(ID, 1);
    if let Err(why) = outcome {
        w.fail(ID, format!("{host} reports {}, but {why}", kind.code()));
    }
}

/// The defects that `host` still has, and had `margin` before it last reported this kind of damage.
fn known_defects(
    w: &World,
    host: HostId,
    kind: IncidentKind,
    margin: Nanos,
) -> impl Iterator<Item = &SpoiledFile> {
    let reported = w.damage.reported.get(&(host, kind)).copied();
    w.damage.files.iter().filter(move |file| {
        file.host == host
            && Some(file.at + margin) <= reported
            && file.is_in(&w.hosts[&host].disk_state)
    })
}

/// The snapshots of `host` with their last indexes, the newest first.
fn snapshots(w: &World, host: HostId) -> Vec<(Index, String)> {
    let names = w.hosts[&host].disk_state.files_in(SNAPSHOTS);
    let parse = |name: &String| {
        let (index, _) = name.strip_suffix(".snapshot")?.split_once('-')?;
        Some((index.parse().ok()?, format!("{SNAPSHOTS}/{name}")))
    };
    names.iter().rev().filter_map(parse).collect()
}

fn check_snapshot(w: &World, host: HostId) -> Result<(), String> {
    let is_intact = |path: &str| {
        !known_defects(w, host, IncidentKind::SnapshotDamaged, 0).any(|file| file.path == path)
    };

    // A starting server may fetch one that is older than its unreadable own.
    let mut candidates = snapshots(w, host);
    if w.hosts[&host].has_started {
        candidates.truncate(1);
    }

    if !candidates.iter().any(|(_, path)| is_intact(path)) {
        return Err("its newest snapshot is missing, or still damaged".to_owned());
    }

    // A scrub also discards the damaged files that are older.
    let mut defects = known_defects(w, host, IncidentKind::SnapshotDamaged, SCRUB_TIME);
    match defects.find(|file| file.path.starts_with(SNAPSHOTS) && file.path.ends_with(".snapshot"))
    {
        Some(file) if w.hosts[&host].has_started => Err(format!("{} is still damaged", file.path)),
        Some(_) | None => Ok(()),
    }
}

fn snapshot_index(w: &World, host: HostId) -> Option<Index> {
    snapshots(w, host).first().map(|(index, _)| *index)
}

fn check_scrubbed_log(w: &World, host: HostId) -> Result<(), String> {
    let covered = snapshot_index(w, host);
    let mut defects = known_defects(w, host, IncidentKind::LogDamaged, SCRUB_TIME);

    match defects.find(|file| file.path.starts_with(LOG) && file.last_entry() > covered) {
        Some(file) => Err(format!(
            "{} is still damaged at byte {}",
            file.path, file.offset
        )),
        None => Ok(()),
    }
}

fn check_rebuilt_log(w: &World, host: HostId) -> Result<(), String> {
    let Some((index, term)) = last_promise(w, host) else {
        return Ok(());
    };

    let disk = &w.hosts[&host].disk_state;
    let segments = disk.files_in(LOG);
    let mut records = segments
        .iter()
        .flat_map(|name| disk.log_records(&format!("{LOG}/{name}")));
    let is_it = |record| matches!(record, OnDisk::Entry(_, i, t) if (i, t) == (index, term));

    if snapshot_index(w, host) >= Some(index) || records.any(is_it) {
        Ok(())
    } else {
        Err(format!("it has lost the committed entry {index}"))
    }
}

/// The index and the term of the last committed entry that `host` has stored since its disk last went back.
fn last_promise(w: &World, host: HostId) -> Option<(Index, u64)> {
    let committed: BTreeSet<_> = w.seen.with(|record| {
        let applied = record.applied.iter();
        applied.map(|entry| (entry.index, entry.term)).collect()
    });

    let disk = w.hosts[&host].disk;
    let events = w.raft_audit.disks.iter().rev();
    let own = events.filter(|event| (event.server, event.disk) == (host, disk));
    own.take_while(|event| event.what != OnDisk::Reverted)
        .filter_map(|event| match event.what {
            OnDisk::Entry(_, index, term) => Some((index, term)),
            _ => None,
        })
        .filter(|entry| committed.contains(entry))
        .max()
}
