//! Keeps a server's cluster ID and epoch current in its RPC credentials, in gossip and on disk.

use crate::handle::Agent;
use muster_agent::support::directory::Directory;
use muster_config::Config;
use muster_gossip::{CLUSTER_TAG, MemberStatus, Tags};
use muster_join::server_tags::{history_of, history_tags};
use muster_model::{IncidentKind, NodeId, RaftHistory};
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
    update_guard(guard, raft, stored.id);
}

/// Sets the guard from Raft's state. `known` is the cluster's ID until that is applied.
fn update_guard<R: Runtime>(guard: &ClusterGuard, raft: &Raft<R>, known: Option<u64>) {
    guard.set_cluster(ClusterMark {
        id: raft.view().state.cluster().or(known),
        epoch: raft.history().epoch(),
    });
}

/// Adds a server's cluster and history to its tags, as far as they fit. Labels alone keep pools apart.
pub(super) fn with_cluster_tags(
    mut tags: Tags,
    config: &Config,
    cluster: Option<u64>,
    history: &RaftHistory,
) -> Tags {
    let Some(id) = cluster.filter(|_| config.server) else {
        return tags;
    };

    let cluster = (CLUSTER_TAG.to_owned(), format!("{id:016x}"));
    for (key, value) in [cluster].into_iter().chain(history_tags(history)) {
        let mut pairs = tags.as_map().clone();
        pairs.insert(key, value);
        tags = Tags::parse(pairs).unwrap_or(tags);
    }
    tags
}

impl<R: Runtime> Agent<R> {
    pub(super) fn guard(&self) -> &Arc<ClusterGuard> {
        self.router().rpc_pool().guard()
    }

    /// The history whose rivals this agent ignores.
    pub(super) fn history(&self) -> RaftHistory {
        match self.raft() {
            Some(raft) => raft.history(),
            None => self.0.cluster_choice.history(),
        }
    }

    /// Runs on a server until Raft stops.
    pub(super) async fn keep_cluster_mark(&self, raft: &Raft<R>, disk: &R::Disk) {
        let mut leadership = raft.watch_leadership();
        let mut stored: ClusterMark = checked_file::read_or_default(disk, FILE);
        let mut announced = history_of(&self.lan().local());

        loop {
            let term = leadership.borrow_and_update().term;
            let before = self.guard().cluster();
            update_guard(self.guard(), raft, before.id);
            let cluster = self.guard().cluster();

            let history = raft.history();
            if (cluster != before || history != announced)
                && let Some(id) = cluster.id
            {
                announced = history;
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

    /// Passes what gossip knows on to the directory of servers, the guard, Raft and the choice of cluster.
    pub(super) fn learn_members(&self) {
        // Two tasks must not store their member lists in the opposite order of reading them.
        let _turn = self.0.learning.lock().expect("no panic while held");
        let members = self.lan().member_list();
        self.remember_cluster();

        if self.raft().is_none() {
            self.guard().set_cluster(ClusterMark {
                id: self.lan().cluster(),
                epoch: 0,
            });
        }

        let cluster = self.guard().cluster().id;
        for server in members.servers() {
            let history = history_of(server);
            if let Some(raft) = self.raft()
                && history.epoch() > 0
                && cluster.is_some_and(|id| server.profile.cluster() == Some(id))
                && raft.witness(history.clone())
                && server.status == MemberStatus::Alive
            {
                let detail = format!("{} has the history of {history}", server.name());
                self.guard()
                    .incidents()
                    .record(IncidentKind::RivalHistory, detail);
            }
        }

        self.learn_acl_mode();
        self.router()
            .directory()
            .learn(members, &self.config().datacenter, &self.history());

        if let Some(raft) = self.raft() {
            let servers = self.router().directory().all();
            let failed = servers.iter().filter(|it| !it.is_alive());
            raft.set_failed_servers(failed.map(|it| it.id).collect());
        }
    }
}
