//! The KV workload: concurrent HTTP clients on their own hosts that contend for a few keys through any agent.
//!
//! The plan lists their operations, and a [`HistoryRecording`] collects the results for the checker and the invariants.
//! Every value is written once. A request without a response has an unknown outcome.

pub(crate) mod calls;
mod client;
mod connection;
mod filler;
mod generate;
mod lease;
mod patient;
mod recording;
mod response;
mod trial;
pub mod txn;
mod user;

pub use client::{KvClient, RequestResult};
pub use connection::{CLIENT, Connection, NextChunk, NoReply, Reply, ResponseStream};
pub use generate::{PREFIX, generate_steady_users, generate_users};
pub(crate) use lease::aim_at_leases;
pub use patient::time_requests;
pub use recording::{HistoryRecorder, HistoryRecording};
pub use trial::trials;
pub use user::action;

use crate::harness::Nodes;
use sim_plan::{Feature, Plan, Schedule, Workload};
use sim_world::runtime::JoinHandle;
use std::sync::Arc;

/// Starts all users of `plan`. Each task ends when its last request completes or times out.
pub fn start(nodes: &Nodes, plan: &Arc<Plan>, recorder: &HistoryRecorder) -> Vec<JoinHandle<()>> {
    let keys = plan.keys(PREFIX);
    let filler = plan.has(Feature::FullState).then(|| {
        let client = (filler::CLIENT, plan.users[0]);
        nodes.spawn_client(client, filler::fill_state(plan.clone()))
    });

    Schedule::of(plan, Workload::Keys)
        .map(|schedule| {
            nodes.spawn(
                schedule.program().machine,
                user::live(schedule, keys.clone(), recorder.clone()),
            )
        })
        .chain(filler)
        .collect()
}

#[cfg(test)]
mod tests;
