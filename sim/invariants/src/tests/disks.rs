//! Constructed histories, including those of bugs inside openraft, which cannot be planted.

use super::checked;
use muster_model::NodeId;
use sim_record::observation::{DiskEvent, Granted, OnDisk, RoleChange};
use sim_record::{HostId, Record};
use std::collections::BTreeSet;

const SECOND: u64 = 1_000_000_000;
const RIGHT: [&str; 0] = [];

fn id(server: u16) -> NodeId {
    NodeId::from_u128(server.into())
}

fn voters(sets: &[&[u16]]) -> Vec<BTreeSet<NodeId>> {
    sets.iter()
        .map(|set| set.iter().copied().map(id).collect())
        .collect()
}

fn on_disk(server: u16, second: u64, what: OnDisk) -> DiskEvent {
    DiskEvent {
        at: second * SECOND,
        server: HostId(server),
        disk: 0,
        process: 0,
        file: 1,
        what,
    }
}

/// Records these leaders, each with a durable vote for itself.
fn elect(record: &mut Record, roles: Vec<RoleChange>) {
    for role in &roles {
        let HostId(server) = role.server;
        record
            .disks
            .push(on_disk(server, 0, OnDisk::Vote(role.term, id(server))));
    }
    record.roles = roles;
}

/// Servers 1 to 3 vote and 4 does not. Entries 5 to 8 are on the disks of `holders` when they are applied.
fn held_by(holders: &[u16], change: impl FnOnce(&mut Record)) -> Vec<&'static str> {
    checked(|record| {
        record.voters.insert(0, voters(&[&[1, 2, 3]]));
        record.identities = (1..=4)
            .map(|server| ((HostId(server), 0), id(server)))
            .collect();
        record.disks = (5..=8)
            .flat_map(|n| {
                holders
                    .iter()
                    .map(move |server| on_disk(*server, n, OnDisk::Entry(n, n, 1)))
            })
            .collect();
        change(record);
    })
}

#[test]
fn a_commit_that_counts_a_voter_twice_is_wrong() {
    assert_eq!(held_by(&[1, 2], |_| ()), RIGHT);
    assert_eq!(held_by(&[1, 1], |_| ()), ["R6-durable-quorum"]);
}

#[test]
fn a_commit_that_counts_a_server_without_a_vote_is_wrong() {
    assert_eq!(held_by(&[1, 4], |_| ()), ["R6-durable-quorum"]);
}

#[test]
fn a_commit_before_the_sync_or_without_the_new_voters_is_wrong() {
    assert_eq!(
        held_by(&[1, 2], |record| record.disks[3].at += 1),
        ["R6-durable-quorum"]
    );
    assert_eq!(
        held_by(&[1, 2], |record| drop(
            record.voters.insert(8, voters(&[&[1, 2, 3], &[1, 3, 4]]))
        )),
        ["R6-durable-quorum"]
    );
}

/// Figure 8 of the Raft paper: the leader of term 3 commits index 8 of term 1 by counting its copies. Server 3 has an
/// entry of term 2 at index 7, wins term 4 with it, and lacks index 8.
#[test]
fn a_commit_of_an_older_terms_entry_by_count_is_wrong() {
    let leads = |server, second, term, last| RoleChange {
        at: second * SECOND,
        server: HostId(server),
        term,
        last,
    };
    assert_eq!(
        held_by(&[1, 2], |record| elect(
            record,
            vec![leads(1, 8, 3, (1, 8)), leads(3, 9, 4, (2, 7))]
        )),
        ["R4-leader-completeness"]
    );
}

#[test]
fn a_change_of_voters_before_an_entry_of_the_leaders_own_term_or_without_overlap_is_wrong() {
    let changed = |sets: &[&[u16]], term| {
        held_by(&[1, 2, 4], |record| {
            record.voters.insert(8, voters(sets));
            record
                .applied
                .iter_mut()
                .filter(|entry| entry.index == 8)
                .for_each(|entry| entry.term = term);
            record
                .disks
                .extend([1, 2].map(|server| on_disk(server, 8, OnDisk::Entry(9, 8, term))));
        })
    };
    assert_eq!(changed(&[&[1, 2, 3], &[1, 2, 4]], 1), RIGHT);
    assert_eq!(
        changed(&[&[1, 2, 3], &[1, 2, 4]], 2),
        ["R10-voters-overlap"]
    );
    assert_eq!(changed(&[&[1, 2, 4]], 1), ["R10-voters-overlap"]);
}

#[test]
fn a_truncation_below_the_commit_is_wrong() {
    let truncated = |from| {
        held_by(&[1, 2], |record| {
            record.disks.extend(
                [OnDisk::Entry(9, 9, 1), OnDisk::Truncate(10, from)].map(|it| on_disk(2, 9, it)),
            )
        })
    };
    assert_eq!(
        (truncated(9), truncated(8)),
        (vec![], vec!["R7-commit-stays"])
    );
}

#[test]
fn a_vote_has_to_be_durable_first_and_together_with_its_term() {
    let voted = |old_term, synced| {
        held_by(&[1, 2], |record| {
            record.disks.extend([
                on_disk(2, 1, OnDisk::Vote(old_term, id(3))),
                on_disk(2, synced, OnDisk::Vote(2, id(1))),
            ]);
            record.votes.push(Granted {
                at: 2 * SECOND,
                voter: HostId(2),
                disk: 0,
                term: 2,
                candidate: id(1),
            });
        })
    };
    assert_eq!(
        [voted(1, 2), voted(1, 3), voted(2, 2)],
        [
            vec![],
            vec!["F6-vote-is-durable"],
            vec!["F6-vote-is-durable"]
        ]
    );
}

#[test]
fn a_leaders_vote_for_itself_has_to_be_durable_first() {
    let leads_after = |synced, candidate| {
        held_by(&[1, 2], |record| {
            record
                .disks
                .push(on_disk(1, synced, OnDisk::Vote(2, id(candidate))));
            record.roles.push(RoleChange {
                at: 9 * SECOND,
                server: HostId(1),
                term: 2,
                last: (1, 8),
            });
        })
    };

    assert_eq!(leads_after(9, 1), RIGHT);
    assert_eq!(leads_after(10, 1), ["F6-vote-is-durable"]);
    assert_eq!(leads_after(9, 2), ["F6-vote-is-durable"]);
}

#[test]
fn a_log_ends_with_a_failed_sync_and_a_new_disk_is_a_new_server() {
    assert_eq!(
        held_by(&[1, 2], |record| record.disks.push(on_disk(
            1,
            9,
            OnDisk::FailedSync
        ))),
        RIGHT
    );
    assert_eq!(
        held_by(&[1, 2], |record| record
            .disks
            .insert(0, on_disk(1, 1, OnDisk::FailedSync))),
        ["F7-failed-sync-stops"]
    );
    let back_as = |server| {
        held_by(&[1, 2], |record| {
            record.wipes.push((SECOND, HostId(3)));
            record.identities.insert((HostId(3), 1), id(server));
        })
    };
    assert_eq!(
        (back_as(5), back_as(3)),
        (vec![], vec!["F8-new-disk-new-server"])
    );
}
