//! Leader election: when this server campaigns, votes, sends heartbeats, and gives up leadership.
//!
//! openraft uses one timer for a follower's promise not to vote, the election timeout and the vote RPC timeout. A value
//! that fails over within a second cannot wait for a distant voter or a slow disk. So openraft's timers are set very
//! long (`config`), and those decisions are made by the sans-IO [`Election`](machine::Election). Terms, votes and log
//! comparison stay in openraft.
//!
//! | sans-IO | carries out its actions |
//! |---|---|
//! | `machine`, `timer`: promise, timeout, pre-vote | `driver` for incoming RPCs, `campaign` |
//! | `leader`, `undialable`: heartbeats, CheckQuorum | `crate::heartbeats` |
//! | `followers`: successors, and draining the log | `crate::transfer` |

mod campaign;
mod disk_stall;
mod driver;
mod followers;
mod leader;
mod machine;
#[cfg(test)]
mod tests;
mod timer;
mod undialable;

pub(super) use campaign::campaign_when_due;
pub(super) use driver::ElectionDriver;
pub use followers::MAX_LOG_DRAIN;
pub(super) use followers::{DrainPhase, FollowerReports, pause_after_transfer};
pub(super) use leader::{FOLLOWER_INTERVAL, LeaderReport, StepDownCause};
pub(super) use machine::{ElectionAction, ElectionEvent};
