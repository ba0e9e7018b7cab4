//! Users of a cluster: programs on machines of their own that speak HTTP to any agent, many at once on a few keys.
//!
//! What each of them does stands in the plan; what they asked and were told is written down
//! ([`HistoryRecording`]) for the checker and the invariants. Every value is written once. Nothing is assumed of a request
//! without an answer.

mod client;
mod connection;
mod generate;
mod recording;
mod response;
mod trial;
pub mod txn;
mod user;

pub use client::{KvClient, RequestResult};
pub use connection::{Connection, NextChunk, NoReply, Reply, ResponseStream};
pub use generate::{PREFIX, generate_steady_users, generate_users};
pub use recording::{HistoryRecorder, HistoryRecording};
pub use trial::trials;
pub use user::action;

use crate::harness::nodes::Nodes;
use crate::plan::{Plan, Schedule};
use crate::world::runtime::JoinHandle;
use std::sync::Arc;

/// Starts all users of `plan`. Their tasks end with the answer, or its absence, to the last request.
pub fn start(nodes: &Nodes, plan: &Arc<Plan>, recorder: &HistoryRecorder) -> Vec<JoinHandle<()>> {
    let keys = plan.keys();
    Schedule::all(plan)
        .map(|schedule| nodes.spawn(schedule.program().machine, user::live(schedule, keys.clone(), recorder.clone())))
        .collect()
}

#[cfg(test)]
mod tests;
