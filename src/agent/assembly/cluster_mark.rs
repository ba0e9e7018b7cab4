//! Keeps a server's cluster ID and epoch current in its RPC credentials, in gossip and on disk.

use crate::assembly::handle::Agent;
use crate::support::directory::Directory;
use muster_config::Config;
use muster_gossip::{CLUSTER_TAG, EPOCH_TAG, Tags};
use muster_model::NodeId;
use muster_raft::Raft;
use muster_raft::peers_file::epoch_of;
use muster_rpc::{ClusterGuard, ClusterMark, NodeClaim};
use muster_runtime::{Disk, Incidents, Runtime, checked_file, sleep};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// [`CLUSTER_FILE`](muster_raft::peers_file::CLUSTER_FILE), from the data directory.
const FILE: &str = "raft/cluster";

/// How often a server looks whether its log has reached the epoch of its leader.
const EPOCH_POLL: Duration = Duration::from_millis(100);

const WRITE_AGAIN: Duration = Duration::from_secs(10);

/// An agent's guard. A server's has the cluster from its file, which holds until Raft has opened.
pub(super) fn open_guard(
    config: &Config,
    id: NodeId,
    disk: &impl Disk,
    directory: Arc<Directory>,
    incidents: Incidents,
) -> Arc<ClusterGuard> {
    let node = NodeClaim {
        id,
        name: config.node_name.clone(),
        addr: SocketAddr::new(config.advertise_addr, config.listen.serf_lan.port()),
    };
    let guard = ClusterGuard::new(
        node,
        Box::new(move |claim| directory.rival_of(claim)),
        incidents,
    );

    if config.server {
        guard.set_cluster(checked_file::read_or_default(disk, FILE));
    }
    Arc::new(guard)
}

/// Corrects the guard once Raft has opened: a recovery has rewritten the file, or the log that it describes is gone.
pub(super) async fn settle_guard<R: Runtime>(guard: &ClusterGuard, raft: &Raft<R>, disk: &R::Disk) {
    let stored = match raft.is_bootstrapped().await {
        Ok(false) => ClusterMark::default(),
        Ok(true) | Err(_) => checked_file::read_or_default(disk, FILE),
    };
    if let Some(recovery) = raft.applied_recovery() {
        guard.admit_survivors(recovery.epoch, recovery.voters.clone());
    }
    update_guard(guard, raft, stored);
}

/// Sets the guard from Raft's state, and from `known` where that says nothing.
fn update_guard<R: Runtime>(guard: &ClusterGuard, raft: &Raft<R>, known: ClusterMark) {
    let stats = raft.stats();
    let id = raft.view().state.cluster().or(known.id);

    let mut epoch = epoch_of(stats.last_log_term);
    if known.id.is_none() || known.id == id {
        epoch = epoch.max(known.epoch);
    }
    guard.set_cluster(ClusterMark { id, epoch });

    if let Some(recovery) = raft.applied_recovery()
        && epoch < recovery.epoch
    {
        let knows_leader = raft.leadership().leader.is_some();
        if !recovery.may_fence(knows_leader, guard.newest_epoch()) {
            // Its vote comes from its own file, and is no evidence of an election.
            return;
        }
        guard.set_cluster(ClusterMark {
            id,
            epoch: recovery.epoch,
        });
    }

    // The vote is durable, so a restart does not let a server campaign with a new term and an old log.
    guard.witness(ClusterMark {
        id,
        epoch: epoch_of(stats.term),
    });
}

/// Adds a server's cluster to its tags. They stay as they are if it does not fit, and labels alone keep pools apart.
pub(super) fn with_cluster_tags(tags: Tags, config: &Config, cluster: ClusterMark) -> Tags {
    let Some(id) = cluster.id.filter(|_| config.server) else {
        return tags;
    };

    let mut pairs = tags.as_map().clone();
    pairs.insert(CLUSTER_TAG.to_owned(), format!("{id:016x}"));
    if cluster.epoch > 0 {
        pairs.insert(EPOCH_TAG.to_owned(), cluster.epoch.to_string());
    }
    Tags::parse(pairs).unwrap_or(tags)
}

impl<R: Runtime> Agent<R> {
    pub(super) fn guard(&self) -> &Arc<ClusterGuard> {
        self.router().rpc_pool().guard()
    }

    /// Runs on a server until Raft stops.
    pub(super) async fn keep_cluster_mark(&self, raft: &Raft<R>, disk: &R::Disk) {
        let mut leadership = raft.watch_leadership();
        let mut stored: ClusterMark = checked_file::read_or_default(disk, FILE);

        loop {
            let term = leadership.borrow_and_update().term;
            let before = self.guard().cluster();
            update_guard(self.guard(), raft, before);
            let cluster = self.guard().cluster();

            if cluster != before
                && let Some(id) = cluster.id
            {
                self.lan().set_cluster(id).await;
                self.announce_cluster().await;
            }
            if cluster != stored {
                match checked_file::write(disk, FILE, &cluster).await {
                    Ok(()) => stored = cluster,
                    Err(error) => tracing::debug!(%error, "cannot write {FILE}; retrying later"),
                }
            }

            let named = raft.view_when(|view| view.state.cluster().is_some());
            let is_running = tokio::select! {
                biased;
                changed = leadership.changed() => changed.is_ok(),
                view = named, if cluster.id.is_none() => view.is_ok(),
                () = sleep::<R>(EPOCH_POLL), if cluster.epoch < epoch_of(term) => true,
                () = sleep::<R>(WRITE_AGAIN), if cluster != stored => true,
            };
            if !is_running {
                return;
            }
        }
    }

    /// Passes what gossip knows on to the directory of servers and to the guard.
    pub(super) fn learn_members(&self) {
        // Two tasks must not store their member lists in the opposite order of reading them.
        let _turn = self.0.learning.lock().expect("no panic while held");
        let members = self.lan().member_list();

        if self.raft().is_none() {
            self.guard().set_cluster(ClusterMark {
                id: self.lan().cluster(),
                epoch: 0,
            });
        } else {
            for member in members.servers() {
                if let Some(Ok(epoch)) = member.tag(EPOCH_TAG).map(str::parse) {
                    self.guard().witness(ClusterMark {
                        id: member.profile.cluster(),
                        epoch,
                    });
                }
            }
        }

        self.router()
            .directory()
            .learn(members, &self.config().datacenter);
    }
}
