//! Scenarios about the log on disk: crashes, a full disk, truncation, rot, and a snapshot that replaces it.

mod cut_log;
mod full_disk;
mod log_recovery;
mod replaced_log;
mod rotten_end;

pub use cut_log::cut_log;
pub use full_disk::full_disk;
pub use log_recovery::log_recovery;
pub use replaced_log::replaced_log;
pub use rotten_end::rotten_end;

use crate::harness::script::until;
use crate::harness::workload::{Connection, Reply};
use crate::harness::{Cluster, RealAgent};
use bytes::Bytes;
use hyper::Method;
use sim_plan::Plan;
use sim_record::HostId;
use sim_world::now;
use std::time::Duration;

const USER: HostId = HostId(101);

fn plan(servers: u16) -> Plan {
    crate::harness::script::plan(&(1..=servers).map(HostId).collect::<Vec<_>>(), &[], &[USER])
}

/// Sends a request from the client's host; `None` on timeout.
async fn ask(
    cluster: &Cluster<RealAgent>,
    to: HostId,
    method: Method,
    path: &str,
    body: Bytes,
    timeout: Duration,
) -> Option<Reply> {
    let path = path.to_owned();
    let request = cluster.nodes.spawn(USER, async move {
        Connection::new(to)
            .ask(method, &path, body, timeout)
            .await
            .ok()
    });
    request.await.expect("users' hosts have no faults")
}
