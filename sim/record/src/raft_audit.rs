//! What Raft's invariants need to know of a run. The harness checks it when the run ends, whatever
//! the scenario has done with its own [`Record`].

use super::observation::DiskEvent;
use super::{HostId, Record, Records};
use muster_checker::Nanos;
use muster_model::{NodeId, RaftHistory};
use std::collections::BTreeSet;

/// The observations of all servers.
#[derive(Debug, Default)]
pub struct RaftAudit {
    /// One record for each process of an agent, in the order of their starts.
    pub processes: Vec<Records>,
    /// What became durable in any server's log.
    pub disks: Vec<DiskEvent>,
    /// When a host got an empty disk.
    pub wipes: Vec<(Nanos, HostId)>,
    /// Whether a `peers.json` or a forced revert has broken Raft's assumptions.
    pub is_forced: bool,
    /// When a stopped server was given a `peers.json`.
    pub peers_files: Vec<(Nanos, HostId)>,
    /// When a disk was forced back in time, and the highest term that any server had stored by then.
    pub reverts: Vec<(Nanos, u64)>,
    /// When a server first met a term, and the history to which that term belongs there.
    pub histories: Vec<(Nanos, HostId, u64, RaftHistory)>,
}

impl RaftAudit {
    /// One record of all servers, whichever cluster or history they belong to.
    pub fn merged(&self) -> Record {
        let mut all = Record {
            disks: self.disks.clone(),
            wipes: self.wipes.clone(),
            ..Record::default()
        };
        for process in &self.processes {
            merge(&mut all, process.with(|record| record.clone()));
        }

        sort_by_time(&mut all);
        all
    }

    /// One record for each cluster.
    ///
    /// Two servers are of one cluster if one has voted for the other or has had it in its
    /// configuration. So a scenario declares nothing, however many clusters it runs.
    pub fn into_clusters(self) -> Vec<Record> {
        let processes: Vec<Record> = self.processes.iter().map(Records::take).collect();

        let mut members: Vec<BTreeSet<NodeId>> = Vec::new();
        for process in &processes {
            let mut known = servers_known_to(process);
            for linked in members
                .extract_if(.., |cluster| !cluster.is_disjoint(&known))
                .collect::<Vec<_>>()
            {
                known.extend(linked);
            }
            members.extend((!known.is_empty()).then_some(known));
        }

        let mut clusters = vec![Record::default(); members.len()];
        for process in processes {
            // A client agent has no identity here.
            let Some(id) = process.identities.values().next() else {
                continue;
            };
            let cluster = members.iter().position(|cluster| cluster.contains(id));
            merge(
                &mut clusters[cluster.expect("a server knows itself")],
                process,
            );
        }

        for cluster in &mut clusters {
            let is_ours =
                |event: &&DiskEvent| cluster.identities.contains_key(&(event.server, event.disk));
            cluster.disks = self.disks.iter().filter(is_ours).copied().collect();
            cluster.wipes.clone_from(&self.wipes);

            sort_by_time(cluster);
        }

        clusters
    }
}

/// The sorts are stable, so what one process did at one instant stays in order.
fn sort_by_time(record: &mut Record) {
    record.roles.sort_by_key(|role| role.at);
    record.votes.sort_by_key(|vote| vote.at);
    record.applied.sort_by_key(|entry| entry.at);
    record.installed.sort_by_key(|snapshot| snapshot.at);
    record.gauges.sort_by_key(|gauge| gauge.at);
}

fn servers_known_to(process: &Record) -> BTreeSet<NodeId> {
    let itself = process.identities.values().copied();
    let voters = process.voters.values().flatten().flatten().copied();
    let candidates = process.votes.iter().map(|vote| vote.candidate);

    itself.chain(voters).chain(candidates).collect()
}

fn merge(cluster: &mut Record, process: Record) {
    cluster.identities.extend(process.identities);
    cluster.roles.extend(process.roles);
    cluster.votes.extend(process.votes);
    cluster.applied.extend(process.applied);
    cluster.installed.extend(process.installed);
    cluster.loaded.extend(process.loaded);
    cluster.gauges.extend(process.gauges);
    cluster.voters.extend(process.voters);

    for (id, at) in process.upgraded {
        cluster.upgraded.entry(id).or_insert(at);
    }
    for (index, rows) in process.acls {
        cluster.acls.entry(index).or_insert(rows);
    }
}
