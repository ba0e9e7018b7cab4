//! The last step of a run whose servers keep continuous backups.

use super::script::until;
use super::{Cluster, RealAgent};
use sim_invariants::backups;
use sim_plan::Plan;
use sim_record::judgements::judged;
use sim_world as world;
use std::time::Duration;

/// Several rounds of the longest `log_interval`: one may fail, and an archive follows its log.
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(30);

/// Waits until every server's backup has its present state, and then recovers from each.
pub(crate) async fn recover_from_backups(cluster: &Cluster<RealAgent>, plan: &Plan) {
    if !plan.settings.contains_key("backup") {
        return;
    }

    for host in &plan.servers {
        let view = cluster
            .agent(*host)
            .and_then(|agent| Some(agent.0.raft()?.view()));
        let Some((id, index)) = view.and_then(|view| Some((view.state.cluster()?, view.index)))
        else {
            continue;
        };

        judged(backups::ID, 1);
        if !until(CATCHES_UP_WITHIN, || backups::reaches(*host, id, index)).await {
            let message =
                format!("without faults, the backup of {host} does not reach index {index}");
            world::with(|w| w.fail(backups::ID, message));
        }
    }

    for host in &plan.servers {
        backups::check(*host, plan.seed);
    }
}
