//! F12: running servers find and repair their damage unaided. F13: a damaged agent starts again, as the same node.

use crate::harness::recovery::sees_everyone;
use crate::harness::script::eventually;
use crate::harness::{Cluster, RealAgent};
use crate::scenarios::joining::is_one_cluster;
use muster_model::Index;
use sim_invariants::altered_state::is_altered;
use sim_plan::Plan;
use sim_record::fault::RottingFile;
use sim_record::judgements::judged;
use sim_record::{Crash, Fault, HostId};
use sim_world as world;
use sim_world::damage::SpoiledFile;
use std::collections::BTreeSet;
use std::time::Duration;

/// Files are scrubbed and states compared once a minute, and a second server waits for the repair of the first.
const REPAIRED_WITHIN: Duration = Duration::from_secs(150);
const STARTS_WITHIN: Duration = Duration::from_secs(60);

/// Waits until the cluster is whole again, if the plan has damaged it.
pub(in crate::scenarios) async fn await_repairs(cluster: &Cluster<RealAgent>, plan: &Plan) {
    if !plan.has_fault(Fault::leaves_damage) {
        return;
    }

    judged("F12-damage-is-repaired", 1);
    if let Err(why) = eventually(REPAIRED_WITHIN, async || check_whole(cluster, plan)).await {
        return world::with(|w| w.fail("F12-damage-is-repaired", why));
    }

    // Most files are read only at a start, and a repair counts only if it is durable.
    let damaged: BTreeSet<HostId> = world::with(|w| {
        let of_files = w.damage.files.iter().map(|file| file.host);
        of_files.chain(w.damage.ever_altered.clone()).collect()
    });
    judged("F13-starts-after-damage", damaged.len());
    for host in damaged {
        cluster.nodes.crash(host, Crash::Power);
        cluster.nodes.restart(host);
    }

    if let Err(why) = eventually(STARTS_WITHIN, async || check_whole(cluster, plan)).await {
        world::with(|w| w.fail("F13-starts-after-damage", why));
    }
}

fn check_whole(cluster: &Cluster<RealAgent>, plan: &Plan) -> Result<(), String> {
    if let Some(host) = plan
        .agents()
        .into_iter()
        .find(|host| cluster.agent(*host).is_none())
    {
        return Err(format!("{host} does not run"));
    }

    let mut progress = Vec::new();
    let mut altered = Vec::new();
    for host in plan.all_servers() {
        let agent = cluster.agent(host).expect("all agents run");
        let raft = agent
            .0
            .raft()
            .ok_or_else(|| format!("{host} runs without Raft"))?;
        let stats = raft.stats();

        check_files(host, stats.snapshot_index)?;
        progress.push((stats.applied_index, host));
        if is_altered(&raft.view().state) {
            altered.push(host);
        }
    }

    // Snapshots may carry an altered state to a majority before it is noticed. Then that one prevails.
    if !altered.is_empty() && altered != plan.all_servers() {
        return Err(format!("{} still has an altered state", altered[0]));
    }
    if let Some((last, first)) = progress.iter().min().zip(progress.iter().max())
        && last.0 < first.0
    {
        return Err(format!(
            "{} is at index {}, and {} at {}",
            last.1, last.0, first.1, first.0
        ));
    }
    if !is_one_cluster(cluster, &plan.servers) {
        return Err("a server has no leader or no vote".to_owned());
    }
    if !sees_everyone(cluster, plan) {
        return Err("an agent misses a member".to_owned());
    }
    Ok(())
}

/// A server needs its newest snapshot, and the entries after it.
fn check_files(host: HostId, snapshot: Index) -> Result<(), String> {
    let is_needed = |file: &SpoiledFile| match file.kind {
        RottingFile::Log => file.last_entry() > Some(snapshot),
        RottingFile::Snapshot => {
            file.last_entry() == Some(snapshot) && file.path.ends_with(".snapshot")
        }
        RottingFile::Other => false,
    };

    world::with(|w| {
        let disk = &w.hosts[&host].disk_state;
        for file in &w.damage.files {
            if file.host == host && is_needed(file) && file.is_in(disk) {
                return Err(format!(
                    "{host} still has damage at byte {} of {}",
                    file.offset, file.path
                ));
            }
        }
        Ok(())
    })
}
