//! Faults that damage files and states.
//!
//! Whether a cluster can survive one depends on what the other servers hold at that moment, which no plan knows. So
//! each fault looks at the disks first, and is withheld if a server would lose something unnoticed. A defect that
//! servers can notice may take the last good copy: see [`last_copies`](super::last_copies). In return, no invariant
//! about acknowledged writes is ever excused.
//!
//! A server that notices that the end of its log is lost cannot tell an empty log from one with committed entries. It
//! waits for *witnesses*, so such a defect is also withheld while too few other servers have a log.

use crate::harness::Nodes;
use crate::harness::nodes::Condition;
use crate::harness::run::current_plan;
use muster_model::Index;
use muster_raft::wal::{DURABLE_MARK, HEADER, RECORDS, RecordKind, claim};
use sim_plan::Feature;
use sim_record::fault::RottingFile;
use sim_record::observation::OnDisk;
use sim_record::{HostId, Prng};
use sim_world::damage::SpoiledFile;
use sim_world::runtime::disk::Flaw;
use sim_world::{self as world, Topic, World};
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

/// A term and an index, ordered as Raft orders logs.
type Position = (u64, Index);

/// Why a fault has no effect.
#[derive(Debug, thiserror::Error)]
enum Withheld {
    #[error("there is no such data yet")]
    NoData,
    #[error("no other server is sure to have a good copy")]
    LastCopy,
    #[error("a quorum may depend on what would vanish unnoticed")]
    NeededByQuorum,
    #[error("too few other servers have a log to replace a lost end")]
    NoWitnesses,
    #[error("the other states would be no majority")]
    NoMajority,
}

/// A place in a file, and what a defect there costs.
struct Place {
    path: String,
    offset: u64,
    entries: Option<RangeInclusive<Index>>,
    /// Whether no later record marks it as durable, so that a defect there costs the end of the log.
    is_in_tail: bool,
}

/// A record in a segment of the log.
struct LogRecord {
    path: String,
    bytes: Range<u64>,
    sequence: u64,
    /// The last sequence that it marks as durable.
    confirms: u64,
    /// The first index that it does not mark as committed.
    committed: Index,
    entry: Option<Position>,
}

fn attempt(host: HostId, fault: impl FnOnce(&mut World) -> Result<(), Withheld>) {
    world::with(|w| {
        if let Err(why) = fault(w) {
            w.note(Topic::Cluster, format!("{host} is spared: {why}"));
        }
    });
}

/// A server's disk is copied only once it belongs to a cluster.
pub(super) fn copy_disk(host: HostId) {
    attempt(host, |w| {
        if is_server(host) && held(w, host).1 == 0 {
            return Err(Withheld::NoData);
        }

        w.copy_disk(host);
        Ok(())
    });
}

pub(super) fn revert_disk(host: HostId) {
    attempt(host, |w| {
        if !w.damage.images.contains_key(&host) {
            return Err(Withheld::NoData);
        }
        if is_server(host) {
            check_dispensable(w, host)?;
            give_up(w, host, 0..=promised(w, host).1)?;
        }

        w.revert_disk(host);
        Ok(())
    });
}

pub(super) fn alter_state(host: HostId) {
    attempt(host, |w| {
        if current_plan().servers.len() < 3 || !w.damage.altered.is_empty() {
            return Err(Withheld::NoMajority);
        }

        w.damage.to_alter = Some(host);
        Ok(())
    });
}

/// Puts `flaw` into a file of this kind, at the place that `number` selects.
pub(super) fn spoil(nodes: &Nodes, host: HostId, kind: RottingFile, number: u32, flaw: Flaw) {
    let is_down = nodes.condition(host) == Condition::Dead;
    let mut rng = Prng::new(number.into(), "place", 0);

    attempt(host, |w| {
        let place = match kind {
            RottingFile::Log => place_in_log(w, host, flaw, &mut rng),
            RottingFile::Snapshot | RottingFile::Other => place_in_file(w, host, kind, &mut rng),
        };
        let Place {
            path,
            offset,
            entries,
            is_in_tail,
        } = place.ok_or(Withheld::NoData)?;
        if w.host(host).disk_state.flaws(&path).contains(&offset) {
            return Ok(());
        }

        if is_in_tail {
            // A running server may be about to acknowledge more.
            if !is_down {
                return Err(Withheld::NeededByQuorum);
            }
            check_witnesses(w, host)?;
        }
        if let Some(entries) = &entries
            && let Err(why) = give_up(w, host, entries.clone())
        {
            if is_in_tail || !current_plan().has(Feature::LastCopies) {
                return Err(why);
            }
            w.damage.lost.push((host, entries.clone()));
            w.damage.has_hit_last_copy = true;
        }

        if is_in_tail {
            w.note_loss(host, OnDisk::Reverted);
        }
        if kind == RottingFile::Snapshot {
            w.note_loss(host, OnDisk::DamagedSnapshot);
        }

        let cost = entries
            .as_ref()
            .map_or_else(String::new, |entries| format!(", in entries {entries:?}"));
        w.note(
            Topic::Cluster,
            format!("{host} has damage at byte {offset} of {path}{cost}"),
        );
        w.host(host)
            .disk_state
            .spoil(&path, offset, flaw)
            .expect("it was listed");
        w.damage.troubled.insert(host);

        let at = w.now();
        w.damage.files.push(SpoiledFile {
            host,
            kind,
            path,
            offset,
            entries,
            at,
        });
        Ok(())
    });
}

/// Flips a bit in the last record of a server that is down. The caller has made sure of another copy.
///
/// The length and the rest of the header get a share of their own, since they tell where the record is.
pub(crate) fn flip_bit_in_last_record(host: HostId, rng: &mut Prng) {
    const LENGTH_FIELD: Range<u64> = 4..8;

    world::with(|w| {
        let last = log_records(w, host).pop();
        let LogRecord { path, bytes, .. } = last.expect("a server that has run has a log");
        let parts = [LENGTH_FIELD, 0..HEADER as u64, 0..bytes.end - bytes.start];
        let part = rng.pick(&parts).clone();
        let offset = bytes.start + rng.within(part);

        w.note(
            Topic::Cluster,
            format!("{host} has damage at byte {offset} of {path}, in its last record"),
        );
        w.host(host)
            .disk_state
            .spoil(&path, offset, Flaw::FlippedBit(rng.below(8) as u8))
            .expect("it was listed");
        w.damage.troubled.insert(host);
        w.note_loss(host, OnDisk::Reverted);
    });
}

/// Plays the operator of an agent that refuses to start: the files that its error names are restored from a backup.
/// The log and the snapshots are left to the cluster.
pub(crate) fn restore_named_files(host: HostId, error: &str) {
    world::with(|w| {
        for path in paths(w, host, RottingFile::Other) {
            let disk = &mut w.host(host).disk_state;
            if error.contains(path.trim_start_matches("data/")) && !disk.flaws(&path).is_empty() {
                disk.mend(&path).expect("it was listed");
                w.note(
                    Topic::Cluster,
                    format!("an operator restores {path} of {host}"),
                );
            }
        }
    });
}

fn is_server(host: HostId) -> bool {
    current_plan().servers.contains(&host)
}

fn peers(host: HostId) -> Vec<HostId> {
    let mut servers = current_plan().servers.clone();
    servers.retain(|server| *server != host);
    servers
}

/// What became durable in a server's log, the newest first.
fn synced(w: &World, host: HostId) -> impl Iterator<Item = OnDisk> {
    let events = w.raft_audit.disks.iter().rev();
    events
        .filter(move |event| event.server == host)
        .map(|event| event.what)
}

/// The last entry that is sure to be on a server's disk, if any is.
fn last_entry(w: &World, host: HostId) -> Option<Position> {
    let last = synced(w, host).find_map(|what| match what {
        OnDisk::Entry(_, index, term) => Some(Some((term, index))),
        OnDisk::Reverted | OnDisk::Truncate(..) => Some(None),
        OnDisk::Vote(..) | OnDisk::FailedSync | OnDisk::DamagedSnapshot => None,
    });
    last.flatten()
}

/// [`last_entry`], or else the lowest position.
fn held(w: &World, host: HostId) -> Position {
    last_entry(w, host).unwrap_or_default()
}

/// Whether the last entry of a server's log is at `position`, and is durable.
pub(crate) fn log_ends_at(host: HostId, position: Position) -> bool {
    world::with(|w| {
        let last_written = || log_records(w, host).iter().rev().find_map(|it| it.entry);
        held(w, host) == position && last_written() == Some(position)
    })
}

/// Whether the entry at `index`, or a later one, is sure to be on a server's present disk.
pub(crate) fn holds(w: &World, host: HostId, index: Index) -> bool {
    let disk = w.hosts[&host].disk;
    let mut events = w.raft_audit.disks.iter().rev();
    let has_written = events.any(|event| {
        (event.server, event.disk) == (host, disk) && matches!(event.what, OnDisk::Entry(..))
    });
    has_written && held(w, host).1 >= index
}

/// Whether a server's log has a segment that holds no record yet.
pub(crate) fn has_unused_segment(w: &World, host: HostId) -> bool {
    let last_used = log_records(w, host).pop().map(|record| record.path);
    paths(w, host, RottingFile::Log).pop() > last_used
}

/// The highest term and the highest index that a server may ever have acknowledged.
fn promised(w: &World, host: HostId) -> Position {
    synced(w, host).fold((0, 0), |highest, what| match what {
        OnDisk::Entry(_, index, term) => (highest.0.max(term), highest.1.max(index)),
        OnDisk::Vote(term, _) => (highest.0.max(term), highest.1),
        _ => highest,
    })
}

/// A server may forget its votes and entries unnoticed only if all others have passed them.
fn check_dispensable(w: &World, host: HostId) -> Result<(), Withheld> {
    let promised = promised(w, host);
    let peers = peers(host);

    if peers.len() < 2 || peers.iter().any(|peer| held(w, *peer) < promised) {
        return Err(Withheld::NeededByQuorum);
    }
    Ok(())
}

/// Where a server keeps its durable mark.
pub(crate) fn mark_path() -> String {
    format!("data/raft/{DURABLE_MARK}")
}

/// A server may notice a lost end only if the others can replace its log. Before a cluster has formed, none can.
fn check_witnesses(w: &World, host: HostId) -> Result<(), Withheld> {
    let mut witnesses = peers(host);
    witnesses.retain(|peer| last_entry(w, *peer).is_some());

    if !meets_every_quorum(witnesses.len(), current_plan().servers.len()) {
        return Err(Withheld::NoWitnesses);
    }
    Ok(())
}

/// Whether each majority of `servers` includes one of `witnesses`.
fn meets_every_quorum(witnesses: usize, servers: usize) -> bool {
    2 * witnesses >= servers
}

/// Notes that a server loses `entries`, if a peer has them and has never lost any of them.
fn give_up(w: &mut World, host: HostId, entries: RangeInclusive<Index>) -> Result<(), Withheld> {
    let needed = (promised(w, host).0, *entries.end());
    let has_lost = |peer: HostId| {
        w.damage.lost.iter().any(|(of, lost)| {
            *of == peer && lost.start() <= entries.end() && entries.start() <= lost.end()
        })
    };

    if !peers(host)
        .into_iter()
        .any(|peer| held(w, peer) >= needed && !has_lost(peer))
    {
        return Err(Withheld::LastCopy);
    }

    w.damage.lost.push((host, entries));
    Ok(())
}

fn kind_of(path: &str) -> RottingFile {
    if path.starts_with("data/raft/wal/") {
        RottingFile::Log
    } else if path.starts_with("data/raft/snapshots/") {
        RottingFile::Snapshot
    } else {
        RottingFile::Other
    }
}

fn paths(w: &World, host: HostId, kind: RottingFile) -> Vec<String> {
    let mut paths = w.hosts[&host].disk_state.paths();
    paths.retain(|path| kind_of(path) == kind && !path.ends_with(".tmp"));
    paths
}

fn place_in_file(w: &World, host: HostId, kind: RottingFile, rng: &mut Prng) -> Option<Place> {
    let paths = paths(w, host, kind);
    let newest = paths.last()?;
    let path = if kind == RottingFile::Snapshot && rng.chance(500_000) {
        newest
    } else {
        rng.pick(&paths)
    };

    let size = w.hosts[&host].disk_state.content(path).ok()?.len() as u64;
    let snapshot_index = path
        .strip_prefix("data/raft/snapshots/")
        .and_then(|name| name.split('-').next()?.parse().ok());

    (size > 0).then(|| Place {
        path: path.clone(),
        offset: rng.below(size),
        entries: snapshot_index.map(|last| 0..=last),
        is_in_tail: false,
    })
}

/// Most of a segment is unused and most records are entries, so the rare places get a share of their own: the last
/// record, votes and the like, and the segment's header.
fn place_in_log(w: &World, host: HostId, flaw: Flaw, rng: &mut Prng) -> Option<Place> {
    const SEGMENT_HEADER: Range<u64> = 0..32;

    let records = log_records(w, host);
    let last = records.iter().max_by_key(|record| record.sequence)?;
    let others: Vec<&LogRecord> = records
        .iter()
        .filter(|record| record.entry.is_none())
        .collect();
    let chosen = match rng.below(10) {
        0 => last,
        1 if !others.is_empty() => *rng.pick(&others),
        _ => rng.pick(&records),
    };
    let offset = if rng.chance(50_000) {
        rng.within(SEGMENT_HEADER)
    } else {
        rng.within(chosen.bytes.clone())
    };

    // No record of a segment can be verified without its header.
    let is_hit = |record: &&LogRecord| {
        record.path == chosen.path && (offset < RECORDS || flaw.touches(offset, &record.bytes))
    };
    let first_hit = records.iter().find(is_hit)?.sequence;
    let last_hit = records.iter().rfind(is_hit)?.sequence;
    let is_in_tail = last_hit > last_confirmed(w, host, &records);

    // A torn tail is cut off as a whole.
    let lost = first_hit..=if is_in_tail { last.sequence } else { last_hit };
    let in_gap = || records.iter().filter(|it| lost.contains(&it.sequence));
    let mut indexes: BTreeSet<Index> = in_gap().filter_map(|it| Some(it.entry?.1)).collect();

    // A gap of several kinds of records may have held a truncation, so the uncommitted entries before it are in doubt.
    if !is_in_tail && first_hit < last_hit && in_gap().any(|it| it.entry.is_none()) {
        let before = || records.iter().filter(|it| it.sequence < first_hit);
        let committed = before().map(|it| it.committed).max().unwrap_or(0);
        let entries = before().filter_map(|it| Some(it.entry?.1));
        indexes.extend(entries.filter(|index| *index >= committed));
    }

    Some(Place {
        path: chosen.path.clone(),
        offset,
        entries: indexes
            .first()
            .zip(indexes.last())
            .map(|(first, last)| *first..=*last),
        is_in_tail,
    })
}

/// The last sequence that a synced record marks as durable.
fn last_confirmed(w: &World, host: HostId, records: &[LogRecord]) -> u64 {
    let synced: BTreeSet<OnDisk> = synced(w, host).collect();
    let is_synced = |record: &&LogRecord| {
        record.entry.is_some_and(|(term, index)| {
            synced.contains(&OnDisk::Entry(record.sequence, index, term))
        })
    };

    records
        .iter()
        .filter(is_synced)
        .map(|record| record.confirms)
        .max()
        .unwrap_or(0)
}

/// The records of a server's log, in order. Those left over in a recycled segment break the sequence.
fn log_records(w: &World, host: HostId) -> Vec<LogRecord> {
    let mut records: Vec<LogRecord> = Vec::new();

    for path in paths(w, host, RottingFile::Log) {
        let content = w.hosts[&host]
            .disk_state
            .content(&path)
            .expect("it was listed");
        let mut offset = RECORDS;
        while let Some((header, length)) = content.get(offset as usize..).and_then(claim)
            && records
                .last()
                .is_none_or(|last| last.sequence + 1 == header.sequence)
        {
            let end = offset + (HEADER + length) as u64;
            records.push(LogRecord {
                path: path.clone(),
                bytes: offset..end,
                sequence: header.sequence,
                confirms: header.durable,
                committed: header.committed,
                entry: (header.kind == RecordKind::Entry).then_some((header.term, header.index)),
            });
            offset = end;
        }
    }

    records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_end_needs_two_witnesses_of_three_servers_and_three_of_five() {
        let fewest = |servers| (0..servers).find(|it| meets_every_quorum(*it, servers));

        assert_eq!([1, 3, 4, 5].map(fewest), [None, Some(2), Some(2), Some(3)]);
    }
}
