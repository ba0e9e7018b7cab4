//! Raft's invariants in a run in which `peers.json` or a forced revert has broken their assumptions.
//!
//! The laws about one server hold throughout. Those that compare servers hold within each history. After a revert they
//! hold for the terms that no server had reached before it, because no vote or entry of those was forgotten.

use super::{
    commit_stays, completeness, durable_quorum, durable_vote, election, failed_sync, monotonic,
    new_disk, one_log, one_vote,
};
use muster_checker::Nanos;
use muster_model::RaftHistory;
use sim_record::observation::OnDisk;
use sim_record::{HostId, RaftAudit, Record, Violation};
use std::collections::{BTreeMap, BTreeSet};

/// Above the number of any disk that a host really gets.
const DISKS_PER_REVERT: u32 = 1_000;

/// The number of reverts so far, and a history.
type Epoch<'a> = (usize, &'a RaftHistory);

/// `all` has the observations of all servers of `audit`.
pub(super) fn violations(audit: &RaftAudit, all: &Record) -> Vec<Violation> {
    let mut found = of_single_servers(audit, all);

    for record in split(audit, all).values() {
        found.extend(election::violations(&record.roles));
        found.extend(completeness::violations(&record.roles, &record.applied));
        found.extend(one_log::disagreements(&record.applied, &[]));
        found.extend(durable_quorum::violations(record));
    }
    found
}

fn of_single_servers(audit: &RaftAudit, all: &Record) -> Vec<Violation> {
    // A recovery replaces the whole log by a snapshot.
    let mut resets = audit.peers_files.clone();
    let reverts = all.disks.iter().filter(|it| it.what == OnDisk::Reverted);
    resets.extend(reverts.map(|it| (it.at, it.server)));

    // After a revert, a leader may lack an entry whose commit a server has forgotten in a restart.
    if !audit.reverts.is_empty() {
        let mut processes = BTreeSet::new();
        let starts = all
            .gauges
            .iter()
            .filter(|it| processes.insert((it.server, it.process)));
        resets.extend(starts.map(|it| (it.at, it.server)));
    }

    let mut found = one_log::gaps(&all.applied, &all.installed);
    found.extend(monotonic::violations(all));
    found.extend(commit_stays::violations_after(all, &resets));
    found.extend(failed_sync::violations(&all.disks));
    found.extend(new_disk::violations(all));

    let voters = with_reverted_disks_as_new(all);
    found.extend(one_vote::violations(&voters.votes));
    found.extend(durable_vote::violations(&voters));
    found
}

/// The votes and the leaders, with a number of its own for each disk that has gone back in time.
fn with_reverted_disks_as_new(all: &Record) -> Record {
    let reverts = Vec::from_iter(all.disks.iter().filter(|it| it.what == OnDisk::Reverted));
    let mut record = Record {
        roles: all.roles.clone(),
        votes: all.votes.clone(),
        disks: all.disks.clone(),
        ..Record::default()
    };

    let mut renumber = |host: HostId, disk: &mut u32, at: Nanos| {
        let earlier = reverts.iter().filter(|it| it.server == host && it.at <= at);
        let id = all.identities.get(&(host, *disk));

        *disk += DISKS_PER_REVERT * earlier.count() as u32;
        record.identities.extend(id.map(|id| ((host, *disk), *id)));
    };
    for vote in &mut record.votes {
        renumber(vote.voter, &mut vote.disk, vote.at);
    }
    for event in &mut record.disks {
        renumber(event.server, &mut event.disk, event.at);
    }
    record
}

/// The leaders, entries and voters of each epoch.
fn split<'a>(audit: &'a RaftAudit, all: &Record) -> BTreeMap<Epoch<'a>, Record> {
    let mut epochs: BTreeMap<Epoch<'a>, Record> = BTreeMap::new();

    for role in &all.roles {
        if let Some(epoch) = epoch_of(audit, role.server, role.term, role.at) {
            epochs.entry(epoch).or_default().roles.push(*role);
        }
    }

    for process in &audit.processes {
        process.with(|process| {
            for entry in &process.applied {
                let Some(epoch) = epoch_of(audit, entry.server, entry.term, entry.at) else {
                    continue;
                };
                let record = epochs.entry(epoch).or_default();

                // Forgotten terms may have had two leaders, whose entries are in these states.
                let mut entry = entry.clone();
                entry.state = entry.state.filter(|_| epoch.0 == 0);

                let voters = process.voters.get(&entry.index);
                let is_configuration = entry.command == 0 && voters.is_some();
                if is_configuration {
                    let sets = voters.cloned().unwrap_or_default();
                    record.voters.insert(entry.index, sets);
                }
                record.applied.push(entry);
            }
        });
    }

    for record in epochs.values_mut() {
        record.disks.clone_from(&all.disks);
        record.identities.clone_from(&all.identities);
    }
    epochs
}

/// The epoch of what `server` has done in `term`. `None` if a revert may have undone a part of that term.
fn epoch_of(audit: &RaftAudit, server: HostId, term: u64, at: Nanos) -> Option<Epoch<'_>> {
    let reverts = audit.reverts.partition_point(|(time, _)| *time <= at);
    if audit.reverts[..reverts]
        .iter()
        .any(|(_, reached)| term <= *reached)
    {
        return None;
    }

    let mut notes = audit.histories.iter();
    let (.., history) = notes.rfind(|note| note.0 <= at && (note.1, note.2) == (server, term))?;
    Some((reverts, history))
}

#[cfg(test)]
mod tests {
    use muster_model::RaftHistory;
    use sim_record::observation::RoleChange;
    use sim_record::{HostId, RaftAudit, Records};

    /// Whether R1 objects if n1 and n2 both lead term 5, after these recoveries, and a revert in this term.
    fn objects(recoveries: [u32; 2], reverted_in: u64) -> bool {
        let mut audit = RaftAudit {
            is_forced: true,
            reverts: vec![(1, reverted_in)],
            ..RaftAudit::default()
        };

        for (server, recovery) in [HostId(1), HostId(2)].into_iter().zip(recoveries) {
            let (at, term, last) = (2, 5, (0, 0));
            let process = Records::default();
            process.with(|it| {
                it.roles.push(RoleChange {
                    at,
                    server,
                    term,
                    last,
                })
            });

            audit.processes.push(process);
            let history = RaftHistory::default().recovered(recovery);
            audit.histories.push((at, server, term, history));
        }

        let found = crate::raft::audit(audit, &[]);
        found.iter().any(|it| it.id == "R1-election-safety")
    }

    #[test]
    fn a_term_has_one_leader_in_each_history_unless_a_revert_has_undone_its_votes() {
        assert!(objects([7, 7], 4));
        assert!(!objects([7, 8], 4));
        assert!(!objects([7, 7], 5));
    }
}
