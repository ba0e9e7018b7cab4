//! Users of a cluster: programs on machines of their own that speak HTTP to any agent, many at once on a few keys.
//!
//! What each of them does stands in the plan; what they asked and were told is written down
//! ([`Recording`]) for the checker and the invariants. Every value is written once. Nothing is assumed of a request
//! without an answer.

mod answer;
mod asking;
mod connection;
mod promise;
mod recording;
mod trial;
pub mod txn;
mod user;
mod wakened;
mod work;

pub use asking::{Asking, Went};
pub use connection::{Connection, Feed, More, Reply, Silence};
pub use promise::{forgotten_promise, mixed_timers};
pub use recording::{Recorder, Recording};
pub use trial::trials;
pub use user::action;
pub use wakened::wakened_leader;
pub use work::{PREFIX, draw_steady_users, draw_users};

use crate::checker::Nanos;
use crate::nodes::Nodes;
use crate::plan::{Plan, Schedule};
use crate::runtime::JoinHandle;
use crate::world;
use std::sync::Arc;

/// Starts all users of `plan`. Their tasks end with the answer, or its absence, to the last request.
pub fn start(nodes: &Nodes, plan: &Arc<Plan>, recorder: &Recorder) -> Vec<JoinHandle<()>> {
    let keys = plan.keys();
    Schedule::all(plan)
        .map(|schedule| nodes.spawn(schedule.program().machine, user::live(schedule, keys.clone(), recorder.clone())))
        .collect()
}

/// True time.
fn now() -> Nanos {
    world::with(|w| w.now())
}

#[cfg(test)]
mod tests;
