//! What happens to a server's log on its disk: it fills the disk, it is cut short, a snapshot replaces it just before a
//! power loss.

mod cut_log;
mod full_disk;
mod replaced_log;

pub use cut_log::{cut_log, rotten_log};
pub use full_disk::full_disk;
pub use replaced_log::replaced_log;

use crate::book::now;
use crate::cluster::Cluster;
use crate::http::{Answer, Session};
use crate::plan::Plan;
use crate::script::until;
use crate::whole_agent::WholeAgent;
use crate::world::Who;
use bytes::Bytes;
use hyper::Method;
use std::time::Duration;

/// Where users are.
const USER: Who = Who(101);

fn plan(servers: u8) -> Plan {
    crate::script::plan(&(1..=servers).map(Who).collect::<Vec<_>>(), &[], &[USER])
}

/// A user asks an agent; `None` without an answer in time.
async fn ask(cluster: &Cluster<WholeAgent>, to: Who, method: Method, path: &str, body: Bytes, patience: Duration) -> Option<Answer> {
    let path = path.to_owned();
    let asking = cluster.nodes.spawn(USER, async move { Session::new(to.addr(8500)).ask(method, &path, body, patience).await.ok() });
    asking.await.expect("users' machines have no faults")
}
