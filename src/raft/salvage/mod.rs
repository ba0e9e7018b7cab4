//! Rebuilds the replicated state from the directories of stopped servers, and changes none of them.
//!
//! The newest readable snapshot of any directory is the base. The entries after it come from
//! whichever log has them intact (`merge.rs`). Entries that are not known to be committed are
//! applied too: a log learns of a commit only with its next record, so the last acknowledged
//! writes are always among them.
//!
//! A quarantined server's snapshot is the last choice, because its state has differed from the majority's.

mod merge;
mod remains;
#[cfg(test)]
mod tests;

pub use remains::ServerRemains;

use crate::wal::EntryId;
use crate::{Membership, Payload};
use muster_model::{Index, NodeId, Timestamp};
use muster_runtime::Runtime;
use muster_state::State;
use serde::Serialize;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::{fmt, io};

/// What to do at an entry that no directory has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapPolicy {
    /// The result is a state that the log led to.
    Stop,
    /// The result has more writes, and may be a state that never existed.
    Skip,
}

/// Why no state could be salvaged.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// A directory could not be read.
    #[error("{directory}: {source}")]
    Unreadable {
        /// The directory's name.
        directory: String,
        /// The error of the read.
        source: io::Error,
    },
    /// These two directories belong to different clusters.
    #[error("{0} and {1} belong to different clusters: salvage each by itself")]
    DifferentClusters(String, String),
    /// Two directories disagree on an entry, so they do not share one history.
    #[error(
        "{one} and {other} disagree on entry {index}, so they do not share one history: salvage each by itself"
    )]
    DifferentEntries {
        /// The name of one directory.
        one: String,
        /// The name of the other.
        other: String,
        /// The entry on which they disagree.
        index: Index,
    },
    /// A snapshot already contains the entry before which the salvage is to stop.
    #[error("the snapshot of {directory} already contains entry {index}: leave that directory out")]
    SnapshotTooNew {
        /// The name of the snapshot's directory.
        directory: String,
        /// The entry that was to be left out.
        index: Index,
    },
    /// Applying the entry at this index panicked.
    #[error("applying entry {0} panicked: add -stop-before={0} to save the state before it")]
    Panicked(Index),
}

/// Consecutive log indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EntryRange {
    /// The lowest index.
    pub first: Index,
    /// The highest index, inclusive.
    pub last: Index,
}

impl fmt::Display for EntryRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{} to {}", self.first, self.last)
        }
    }
}

/// What a salvaged state consists of. The names of the fields are those of the JSON.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SalvageAccount {
    /// The last entry of the snapshot that is the base.
    pub snapshot_index: Option<Index>,
    /// The entries that were applied to the base.
    pub applied: Vec<EntryRange>,
    /// Applied, but not known to be committed.
    pub unconfirmed: Vec<EntryRange>,
    /// The entries for which no directory has a usable copy.
    pub missing: Vec<EntryRange>,
    /// Intact, but after a gap, or not before `stopped_before`.
    pub left_out: Vec<EntryRange>,
    /// The entry from which on nothing was to be applied, if the log reaches it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_before: Option<Index>,
    /// Whether a majority of the voters' logs were read to their end. Otherwise later entries may
    /// have been committed.
    pub has_majority: bool,
    /// The damage that was found, each text beginning with its directory.
    pub damage: Vec<String>,
}

/// A rebuilt state, and how it came about.
#[derive(Default)]
pub struct SalvagedState {
    /// The state after the last applied entry.
    pub state: State,
    /// The last entry in the state. `None` if nothing could be used.
    pub last: Option<EntryId>,
    /// When the last applied command was proposed.
    pub last_write: Option<Timestamp>,
    /// Which entries it contains, and which it lacks.
    pub account: SalvageAccount,
}

/// Combines what the servers of one cluster have left, without the entries from `stop_before` on.
pub fn salvage<R: Runtime>(
    servers: &[ServerRemains<R>],
    gaps: GapPolicy,
    stop_before: Option<Index>,
) -> Result<SalvagedState, SalvageError> {
    check_one_cluster(servers)?;
    if let Some(index) = stop_before {
        check_snapshots_before(servers, index)?;
    }

    let mut salvaged = SalvagedState::default();
    let account = &mut salvaged.account;
    let mut membership = None;

    let snapshots = servers
        .iter()
        .filter_map(|server| Some((!server.has_diverged, server.snapshot.as_ref()?)));
    if let Some((_, base)) = snapshots.max_by_key(|(is_sound, it)| (*is_sound, it.last)) {
        salvaged.state = base.state.clone();
        salvaged.last = Some(base.last);
        account.snapshot_index = Some(base.last.index);
        membership = Some(&base.membership);
    }

    let committed = servers
        .iter()
        .map(ServerRemains::committed)
        .max()
        .unwrap_or(0);
    let mut next = salvaged.last.map_or(0, |last| last.index + 1);

    for (id, payload) in merge::one_history(servers, next)? {
        add_range(&mut account.missing, next, id.index);
        next = id.index + 1;

        if let Payload::<R>::Membership(changed) = payload {
            membership = Some(changed);
        }
        if stop_before.is_some_and(|stop| id.index >= stop) {
            account.stopped_before = stop_before;
        }
        let is_after_gap = gaps == GapPolicy::Stop && !account.missing.is_empty();
        if is_after_gap || account.stopped_before.is_some() {
            add_range(&mut account.left_out, id.index, next);
            continue;
        }

        if let Payload::<R>::Normal(stamped) = payload {
            let apply = AssertUnwindSafe(|| salvaged.state.apply(id.index, stamped));
            catch_unwind(apply).map_err(|_| SalvageError::Panicked(id.index))?;
            salvaged.last_write = Some(stamped.at);
        }
        salvaged.last = Some(id);

        add_range(&mut account.applied, id.index, next);
        if id.index >= committed {
            add_range(&mut account.unconfirmed, id.index, next);
        }
    }
    add_range(&mut account.missing, next, committed);

    account.has_majority = membership.is_some_and(|voters| has_majority(servers, voters));
    for server in servers {
        let named = server
            .damage
            .iter()
            .map(|damage| format!("{}: {damage}", server.directory));
        account.damage.extend(named);
    }

    Ok(salvaged)
}

/// Appends the indexes from `first` to before `end`, if there are any.
fn add_range(ranges: &mut Vec<EntryRange>, first: Index, end: Index) {
    if first >= end {
        return;
    }

    let last = end - 1;
    match ranges.last_mut() {
        Some(range) if range.last + 1 == first => range.last = last,
        _ => ranges.push(EntryRange { first, last }),
    }
}

fn check_one_cluster<R: Runtime>(servers: &[ServerRemains<R>]) -> Result<(), SalvageError> {
    let mut named = servers
        .iter()
        .filter_map(|server| Some((server.cluster()?, &server.directory)));

    if let Some((cluster, one)) = named.next()
        && let Some((_, other)) = named.find(|(other, _)| *other != cluster)
    {
        return Err(SalvageError::DifferentClusters(one.clone(), other.clone()));
    }
    Ok(())
}

fn check_snapshots_before<R: Runtime>(
    servers: &[ServerRemains<R>],
    index: Index,
) -> Result<(), SalvageError> {
    for server in servers {
        if let Some(snapshot) = &server.snapshot
            && snapshot.last.index >= index
        {
            let directory = server.directory.clone();
            return Err(SalvageError::SnapshotTooNew { directory, index });
        }
    }
    Ok(())
}

fn has_majority<R: Runtime>(servers: &[ServerRemains<R>], membership: &Membership) -> bool {
    let whole: BTreeSet<NodeId> = servers
        .iter()
        .filter(|server| !server.is_end_lost)
        .filter_map(|server| server.id)
        .collect();

    let mut voter_sets = membership.get_joint_config().iter();
    voter_sets.all(|voters| voters.intersection(&whole).count() * 2 > voters.len())
}
