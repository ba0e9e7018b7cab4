//! How servers and nodes come together: the first cluster, and nodes that come back anew.

mod founding;
mod moves;
mod replaced;

pub use founding::founding;
pub use moves::moves;
pub use replaced::replaced;

use crate::harness::cluster::Cluster;
use crate::harness::real_agent::WholeAgent;
use crate::record::Who;
use std::collections::BTreeSet;

/// Whether one server leads, and all of `servers` know it and have a vote in one configuration.
pub fn is_one_cluster(cluster: &Cluster<WholeAgent>, servers: &[Who]) -> bool {
    let agents = cluster.agents();
    let view = |who: &Who| {
        let raft = agents.get(who)?.0.raft()?;
        let voters: BTreeSet<Who> = raft.configuration().servers.values().filter_map(voter).collect();
        let leadership = raft.leadership();
        Some((leadership.leader?.id, leadership.term, voters))
    };
    let views: Vec<_> = servers.iter().map(view).collect();
    let all: BTreeSet<Who> = servers.iter().copied().collect();
    views.windows(2).all(|pair| pair[0] == pair[1]) && views.iter().flatten().any(|(_, _, voters)| *voters == all)
}

fn voter(configured: &muster::raft::ConfiguredServer) -> Option<Who> {
    let votes = configured.suffrage == muster::model::Suffrage::Voter;
    Who::behind(configured.server.addr.ip(), crate::record::SUPERVISOR).filter(|_| votes)
}
