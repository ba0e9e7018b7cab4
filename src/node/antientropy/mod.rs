//! Anti-entropy: a sans-IO state machine that makes the catalog match the agent's local registrations.
//!
//! Registration and status changes are written immediately; output-only changes are deferred. A periodic full sync
//! compares everything, to repair lost writes and manual edits. Rows known to be in sync are not rewritten, and an
//! agent that has restarted reads the catalog before it writes.
//!
//! Failed writes wait for the next full sync, which is retried four times quickly, then every 15 to 30 seconds, and
//! within three seconds of finding a server. Meanwhile only new changes are attempted, one at a time, and critical
//! checks are retried within half a second.

mod belief;
mod compare;
mod deferred;
mod due;
mod interface;
mod machine;
mod node;
mod obstacles;
mod order;
mod outcome;
mod own_tags;
mod pace;
mod plan;
#[cfg(test)]
mod tests;
mod urgent;

pub use interface::{
    FetchId, SyncInput, SyncOutput, SyncSetup, WriteId, WriteOutcome, WriteSubject,
};
pub use machine::{AntiEntropy, SyncStatus};
pub use node::{node_meta, node_spec};
pub use obstacles::SyncObstacle;
pub use pace::{FOUND_STAGGER, FULL_INTERVAL, RETRY_INTERVAL, full_interval};
pub use plan::{MAX_CHECKS_OF_A_WRITE, MAX_UNDER_WAY};

/// An unchanged re-registration is written again if the row was last confirmed this long ago: it may have been removed
/// from the catalog by hand.
pub const CONFIRMED: std::time::Duration = std::time::Duration::from_secs(30);

const _: () = assert!(
    CONFIRMED.as_nanos() < FULL_INTERVAL.as_nanos(),
    "a belief is refreshed by each full sync, and old before the next"
);

/// The servers' own service. The leader manages it, not the agents.
pub const CONSUL_SERVICE: &str = "consul";
