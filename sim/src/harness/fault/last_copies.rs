//! Damage that has taken the last good copy of an entry.
//!
//! Servers must then wait, and the invariants show if one goes on without the entry. The operator restores the files
//! only if the true disks confirm that the wait is right. Any other wait violates F12.

use super::damage::holds;
use crate::harness::Nodes;
use crate::harness::script::poll_until;
use muster_model::Index;
use sim_plan::Plan;
use sim_record::{Crash, HostId};
use sim_world::damage::SpoiledFile;
use sim_world::runtime::disk::DiskState;
use sim_world::{self as world, Topic, World};
use std::time::Duration;

/// A server that still has the entry in memory finds the damage by its next scrub, and writes a snapshot.
const REPAIRED_WITHIN: Duration = Duration::from_secs(100);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// What a server appends to the name of a file that it has set aside.
const SET_ASIDE: &str = ".corrupt";

/// Restores all damaged files from a backup, if an entry stays without any intact copy.
pub(crate) async fn restore_if_lost(nodes: &Nodes, plan: &Plan) {
    let servers = plan.all_servers();
    let is_whole = || world::with(|w| lost_entry(w, &servers).is_none());
    if !world::with(|w| w.damage.has_hit_last_copy)
        || poll_until(POLL_INTERVAL, REPAIRED_WITHIN, is_whole).await
    {
        return;
    }

    for host in &servers {
        nodes.crash(*host, Crash::Process);
    }
    world::with(|w| {
        let index = lost_entry(w, &servers).unwrap_or_default();
        let text = format!("no server has entry {index}: an operator restores the damaged files");
        w.note(Topic::Cluster, text);

        for host in &servers {
            mend_all(&mut w.host(*host).disk_state);
        }
    });
    for host in &servers {
        nodes.restart(*host);
    }
}

/// An entry that each server either lacks or has only in a damaged file.
fn lost_entry(w: &World, servers: &[HostId]) -> Option<Index> {
    let is_left = |file: &&SpoiledFile| {
        let disk = &w.hosts[&file.host].disk_state;
        let set_aside = format!("{}{SET_ASIDE}", file.path);
        file.is_in(disk) || disk.flaws(&set_aside).contains(&file.offset)
    };
    let defects = w.damage.files.iter().filter(is_left);
    let defects = Vec::from_iter(defects.filter_map(|it| Some((it.host, it.entries.clone()?))));

    let has_intact = |host: HostId, index: Index| {
        let mut own = defects.iter().filter(|(of, _)| *of == host);
        holds(w, host, index) && !own.any(|(_, entries)| entries.contains(&index))
    };

    // An intersection of ranges ends where one of them ends.
    let mut candidates = defects.iter().map(|(_, entries)| *entries.end());
    candidates.find(|index| !servers.iter().any(|host| has_intact(*host, *index)))
}

fn mend_all(disk: &mut DiskState) {
    for path in disk.paths() {
        if disk.flaws(&path).is_empty() {
            continue;
        }
        disk.mend(&path).expect("it was listed");

        let original = path.strip_suffix(SET_ASIDE);
        if let Some((directory, name)) = original.and_then(|it| it.rsplit_once('/')) {
            let content = disk.content(&path).expect("it was listed");
            disk.put(directory, name, &content).expect("it has space");
        }
    }
}
