//! A client that blocks on a key that is never written, so that only a restore wakes it.

use super::plan::until;
use crate::harness::workload::Connection;
use bytes::Bytes;
use hyper::Method;
use sim_plan::Plan;
use sim_record::HostId;
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::sync::Arc;
use std::time::Duration;

/// Runs a waiter at `agent`.
pub async fn wait(agent: HostId, plan: Arc<Plan>) {
    let (mut connection, mut index) = (Connection::new(agent), "0".to_owned());
    while Duration::from_nanos(now()) < until(&plan) {
        let (invoked, path) = (now(), format!("/v1/kv/unwritten?index={index}&wait=10s"));
        let reply = connection
            .ask(Method::GET, &path, Bytes::new(), Duration::from_secs(18))
            .await;
        if let Some(next) = reply.ok().and_then(|reply| {
            Some(
                reply
                    .headers
                    .get("x-consul-index")?
                    .to_str()
                    .ok()?
                    .to_owned(),
            )
        }) {
            index = next;
            world::with(|w| {
                w.seen
                    .with(|record| record.waits.push((agent, invoked..w.now())))
            });
        }
        KernelWait::after(Duration::from_millis(200)).await;
    }
}
