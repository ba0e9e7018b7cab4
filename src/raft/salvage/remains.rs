//! Reads what one server's Raft directory still holds.

use super::SalvageError;
use crate::replica::ReplicaStanding;
use crate::snapshot::{self, parse};
use crate::wal::{EntryId, decode_entry, survey};
use crate::{Membership, Payload};
use muster_model::{Index, NodeId};
use muster_runtime::{Disk, Runtime, is_media_error};
use muster_state::{Command, Stamped, State};
use std::collections::BTreeMap;
use std::io;

/// The intact parts of one directory.
#[derive(Default)]
pub struct ServerRemains<R: Runtime> {
    /// Its name in messages.
    pub(super) directory: String,
    pub(super) id: Option<NodeId>,
    /// The newest one that is readable.
    pub(super) snapshot: Option<IntactSnapshot>,
    /// The last entry that was purged or that any snapshot covers, readable or not.
    pub(super) compacted: Option<EntryId>,
    /// With their terms.
    pub(super) entries: BTreeMap<Index, (u64, Payload<R>)>,
    /// The first index that the log does not know to be committed.
    pub(super) log_committed: Index,
    pub(super) is_end_lost: bool,
    /// Whether the server's state was found to differ from the majority's, as its snapshots then may.
    pub(super) has_diverged: bool,
    pub(super) damage: Vec<String>,
}

pub(super) struct IntactSnapshot {
    pub last: EntryId,
    pub membership: Membership,
    pub state: State,
}

impl<R: Runtime> ServerRemains<R> {
    /// Reads the Raft directory `disk` of the server `id`. Damage is no error, but a missing
    /// permission is.
    pub fn read(
        directory: &str,
        id: Option<NodeId>,
        disk: &impl Disk,
    ) -> Result<ServerRemains<R>, SalvageError> {
        let mut remains = ServerRemains {
            directory: directory.to_owned(),
            id,
            ..ServerRemains::default()
        };
        let unreadable = |source| SalvageError::Unreadable {
            directory: directory.to_owned(),
            source,
        };

        remains.read_log(disk).map_err(unreadable)?;
        remains.read_snapshots(disk).map_err(unreadable)?;

        let standing = ReplicaStanding::load(disk, 0).map_err(unreadable)?;
        remains.has_diverged = standing.diverged.is_some();
        if remains.has_diverged {
            let warning = "its state differed from the majority's, so its snapshot is used only if there is no other";
            remains.damage.push(warning.to_owned());
        }
        Ok(remains)
    }

    fn read_log(&mut self, disk: &impl Disk) -> io::Result<()> {
        let log = survey(disk)?;
        self.compacted = log.purged;
        self.log_committed = log.committed;
        self.is_end_lost = log.is_end_lost;
        self.damage = log.damage;

        let last = log.entries.keys().next_back().copied();
        let mut first_error = None;

        for (index, stored) in log.entries {
            let term = stored.id.term;
            match decode_entry::<R>(stored) {
                Ok(entry) => _ = self.entries.insert(index, (term, entry.payload)),
                Err(error) => {
                    first_error.get_or_insert(format!(
                        "entry {index} is the first that cannot be decoded: {error}"
                    ));
                    self.is_end_lost |= Some(index) == last;
                }
            }
        }

        self.damage.extend(first_error);
        Ok(())
    }

    /// Also tries the files that a server has set aside as corrupt.
    fn read_snapshots(&mut self, disk: &impl Disk) -> io::Result<()> {
        for name in disk.list(snapshot::DIRECTORY)?.iter().rev() {
            let Some(named) = last_entry_in(name) else {
                continue;
            };
            self.compacted = self.compacted.max(Some(named));

            let path = format!("{}/{name}", snapshot::DIRECTORY);
            let parsed = match disk.read(&path) {
                Ok(bytes) => parse::<R>(&bytes).map_err(|damage| damage.to_string()),
                Err(error) if is_media_error(&error) => Err(error.to_string()),
                Err(error) => return Err(error),
            };

            match parsed {
                Ok(parsed) => {
                    self.snapshot = parsed.meta.last_log_id.map(|last| IntactSnapshot {
                        last: EntryId {
                            index: last.index(),
                            term: last.committed_leader_id().term,
                        },
                        membership: parsed.meta.last_membership.membership().clone(),
                        state: parsed.state,
                    });
                    break;
                }
                Err(damage) => self.damage.push(format!("{path}: {damage}")),
            }
        }

        Ok(())
    }

    /// The first index that is not known to be committed.
    pub(super) fn committed(&self) -> Index {
        let after_compacted = self
            .compacted
            .map_or(0, |last| last.index.saturating_add(1));
        self.log_committed.max(after_compacted)
    }

    /// The term and index of the last known entry, which order logs by how up to date they are.
    pub(super) fn end(&self) -> Option<(u64, Index)> {
        let in_log = self
            .entries
            .last_key_value()
            .map(|(index, (term, _))| (*term, *index));
        in_log.max(self.compacted.map(|last| (last.term, last.index)))
    }

    /// The cluster's ID, if it is committed here.
    pub(super) fn cluster(&self) -> Option<u64> {
        let in_snapshot = self
            .snapshot
            .as_ref()
            .and_then(|snapshot| snapshot.state.cluster());
        let mut committed = self.entries.range(..self.log_committed);

        in_snapshot.or_else(|| {
            committed.find_map(|(_, (_, payload))| match payload {
                Payload::<R>::Normal(Stamped {
                    command: Command::NameCluster(id),
                    ..
                }) => Some(*id),
                _ => None,
            })
        })
    }
}

/// What a snapshot's file name says. `None` for an unfinished file, and for any other.
fn last_entry_in(name: &str) -> Option<EntryId> {
    let stem = name
        .trim_end_matches(".corrupt")
        .strip_suffix(".snapshot")?;
    let (index, term) = stem.split_once('-')?;

    Some(EntryId {
        index: index.parse().ok()?,
        term: term.parse().ok()?,
    })
}
