//! Scenarios about joining: cloud APIs, replaced nodes and moved disks.

mod auto_join;
mod moves;
mod replaced;

pub use auto_join::auto_join;
pub use moves::moves;
pub use replaced::replaced;

use crate::harness::{Cluster, RealAgent};
use sim_record::HostId;
use std::collections::BTreeSet;

/// Whether there is one leader, and all `servers` know it and are voters of one configuration.
pub fn is_one_cluster(cluster: &Cluster<RealAgent>, servers: &[HostId]) -> bool {
    let agents = cluster.agents();
    let view = |host: &HostId| {
        let raft = agents.get(host)?.0.raft()?;
        let voters: BTreeSet<HostId> = raft
            .configuration()
            .servers
            .values()
            .filter_map(voter)
            .collect();
        if raft.configuration().voter_sets.is_joint() {
            return None;
        }

        let leadership = raft.leadership();
        Some((leadership.leader?.id, leadership.term, voters))
    };
    let views: Vec<_> = servers.iter().map(view).collect();
    let all: BTreeSet<HostId> = servers.iter().copied().collect();
    views.windows(2).all(|pair| pair[0] == pair[1])
        && views.iter().flatten().any(|(_, _, voters)| *voters == all)
}

fn voter(configured: &muster_raft::ConfiguredServer) -> Option<HostId> {
    let votes = configured.suffrage == muster_model::Suffrage::Voter;
    HostId::behind(configured.server.addr.ip(), sim_record::SUPERVISOR).filter(|_| votes)
}
