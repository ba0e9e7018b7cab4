//! Raft's invariants: elections, the log, its durability and the equality of replicas. The harness
//! checks them on every cluster of every run, together with the laws of the replicated state.

use super::{
    api, commit_stays, completeness, durable_quorum, durable_vote, election, epochs, failed_sync,
    finalized, monotonic, new_disk, one_log, one_vote, replicas, snapshot_equality, voter_changes,
};
use muster_query::Query;
use sim_record::judgements::judged;
use sim_record::observation::OnDisk;
use sim_record::{RaftAudit, Record, Violation};

/// The violations in all clusters of a run. `queries` are those that its servers have evaluated.
pub fn audit(audit: RaftAudit, queries: &[Query]) -> Vec<Violation> {
    if audit.is_forced {
        let all = audit.merged();
        count_observations(&all);
        return epochs::violations(&audit, &all);
    }

    let mut found = Vec::new();
    for cluster in audit.into_clusters() {
        found.extend(violations(&cluster));
        found.extend(replicas::violations(&cluster));
        found.extend(finalized::violation(&cluster));
        found.extend(api::missed_changes(&cluster, queries));
        count_observations(&cluster);
    }

    found.sort_by_key(|violation| violation.at);
    found
}

/// Whether `id` is one of Raft's invariants, and needs no model of the commands in the log.
pub fn holds_for_any_workload(id: &str) -> bool {
    const NUMBERS: [&str; 12] = [
        "R1", "R2", "R3", "R4", "R5", "R6", "R7", "R8", "R10", "F6", "F7", "F8",
    ];

    id.split_once('-')
        .is_some_and(|(number, _)| NUMBERS.contains(&number))
}

/// The violations in one cluster.
pub(super) fn violations(record: &Record) -> Vec<Violation> {
    let mut found = Vec::new();

    found.extend(election::violations(&record.roles));
    found.extend(one_vote::violations(&record.votes));
    found.extend(completeness::violations(&record.roles, &record.applied));
    found.extend(voter_changes::violations(record));

    found.extend(one_log::violations(&record.applied, &record.installed));
    found.extend(monotonic::violations(record));
    found.extend(snapshot_equality::violations(record));

    found.extend(durable_quorum::violations(record));
    found.extend(commit_stays::violations(record));
    found.extend(durable_vote::violations(record));
    found.extend(failed_sync::violations(&record.disks));
    found.extend(new_disk::violations(record));

    found
}

/// Each of these invariants judges all observations of its kind.
fn count_observations(record: &Record) {
    let on_disks = |is_counted: fn(&OnDisk) -> bool| {
        record
            .disks
            .iter()
            .filter(|it| is_counted(&it.what))
            .count()
    };
    let digests = record.applied.iter().filter(|it| it.state.is_some());
    let new_disks = record.identities.keys().filter(|(_, disk)| *disk > 0);

    judged("R1-election-safety", record.roles.len());
    judged("R2-one-vote", record.votes.len());
    judged("R3-log-matching", record.applied.len());
    judged("R4-leader-completeness", record.roles.len());
    judged("R5-state-machine-safety", digests.count());
    judged("R6-durable-quorum", record.applied.len());
    judged(
        "R7-commit-stays",
        on_disks(|it| matches!(it, OnDisk::Truncate(..))),
    );
    judged("R8-monotonic", record.gauges.len());
    judged("R10-voters-overlap", record.voters.len().saturating_sub(1));
    judged("R11-snapshot-is-the-log", record.loaded.len());
    judged(
        "F6-vote-is-durable",
        record.votes.len() + record.roles.len(),
    );
    judged(
        "F7-failed-sync-stops",
        on_disks(|it| *it == OnDisk::FailedSync),
    );
    judged("F8-new-disk-new-server", new_disks.count());
}

#[cfg(test)]
mod tests {
    use super::audit;
    use muster_model::NodeId;
    use sim_record::observation::{DiskEvent, Installed, OnDisk, RoleChange};
    use sim_record::{HostId, RaftAudit, Records};

    /// The server `host`, which has these voters, leads term 1, and has its own state at index 8.
    fn leader(host: u16, voters: &[u128]) -> Records {
        let server = HostId(host);
        let at = u64::from(host);

        let records = Records::default();
        records.with(|record| {
            record
                .identities
                .insert((server, 0), NodeId::from_u128(u128::from(host)));
            record.voters.insert(
                0,
                vec![voters.iter().copied().map(NodeId::from_u128).collect()],
            );
            record.roles.push(RoleChange {
                at,
                server,
                term: 1,
                last: (1, 1),
            });
            record.installed.push(Installed {
                at,
                server,
                process: 0,
                index: 8,
                term: 1,
                state: Some(at.into()),
            });
        });
        records
    }

    fn ids(processes: Vec<Records>) -> Vec<&'static str> {
        let own_vote = |host: u16| DiskEvent {
            at: 0,
            server: HostId(host),
            disk: 0,
            process: 0,
            file: 1,
            what: OnDisk::Vote(1, NodeId::from_u128(host.into())),
        };

        let found = audit(
            RaftAudit {
                processes,
                disks: (1..=4).map(own_vote).collect(),
                ..RaftAudit::default()
            },
            &[],
        );
        found.iter().map(|violation| violation.id).collect()
    }

    #[test]
    fn each_cluster_is_judged_by_itself() {
        let apart = vec![leader(1, &[1, 2]), leader(3, &[3, 4])];
        assert_eq!(ids(apart), [""; 0]);

        let second_is_split = vec![leader(1, &[1]), leader(2, &[2, 3]), leader(4, &[3, 4])];
        assert_eq!(
            ids(second_is_split),
            ["R1-election-safety", "R5-state-machine-safety"]
        );
    }
}
