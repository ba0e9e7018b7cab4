//! K2 in the core tier: a leader's read includes every entry that any server had applied before it.
//!
//! Only a leader that lacks such an entry can be wrong, so only that one is read.

use super::ledger::fail;
use super::server::CoreServer;
use crate::harness::fault::forced;
use crate::harness::{Agent, Cluster};
use muster_model::Index;
use muster_raft::Consistency;
use sim_record::HostId;
use sim_record::judgements::judged;
use sim_world::runtime::KernelWait;
use std::time::Duration;

const ID: &str = "K2-real-time-order";
/// Far shorter than a lease.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// It never returns.
pub(super) async fn watch_leases(cluster: &Cluster<CoreServer>) {
    let mut newest = 0;
    while forced::is_intact() {
        let servers = cluster.agents();
        let applied = |server: &CoreServer| server.raft.view().log;
        newest = servers.values().map(applied).fold(newest, Index::max);

        for (host, server) in servers {
            if server.leads().is_some() && applied(&server) < newest {
                drop(cluster.nodes.spawn(host, read(host, server, newest)));
            }
        }
        KernelWait::after(POLL_INTERVAL).await;
    }
    std::future::pending().await
}

async fn read(host: HostId, server: CoreServer, newest: Index) {
    let view = server.raft.read_view(Consistency::Default).await;

    // A frozen leader may have held the read until after a revert, which can undo the entry.
    if !forced::is_intact() {
        return;
    }

    judged(ID, 1);
    if let Some(view) = view.ok().filter(|view| view.log < newest) {
        let index = view.log;
        fail(
            ID,
            format!(
                "{host} serves a read at entry {index}, after a server has applied entry {newest}"
            ),
        );
    }
}
