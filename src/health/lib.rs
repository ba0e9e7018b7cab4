//! Layer 1: a sans-IO state machine for an agent's health checks. It schedules runs and their timeouts, derives
//! statuses from results, expires TTLs, and decides when to deregister a service that stays critical. A driver executes
//! the runs and reports back.
//!
//! This crate may use only `muster-model`.
//!
//! **After a stall** (the process was paused, or the driver was busy for more than [`STALL`]), services are not blamed
//! for it. Overdue runs are spread over the length of the stall, at most their interval. A TTL that expired gets
//! [`GRACE`] for heartbeats queued in our sockets. The failure of a run that was in progress counts only if the next
//! run fails too. The critical timer restarts.

mod entry;
mod first_run;
mod interface;
mod leaf;
mod machine;
mod output;
mod streak;
#[cfg(test)]
mod tests;
mod timers;
mod tree;

pub use first_run::{FIRST_RUN, FIRST_RUN_GAP};
pub use interface::{CheckId, CheckResult, HealthInput, HealthOutput, HealthSetup, RunNumber};
pub use machine::{Checks, GIVE_UP_LOOK, GRACE, MIN_DEREGISTER_AFTER, STALL};
pub use output::capped;
pub use tree::{MAX_TREE_DEPTH, MAX_TREE_LEAVES, TreeFault, examine};
