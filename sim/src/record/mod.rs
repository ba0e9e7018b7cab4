//! Plain values that all layers share: host IDs, faults, observations, violations, the trace and the random streams.

pub mod fault;
mod host_id;
pub mod observation;
mod outcome;
pub mod prng;
pub mod syntax;
pub mod trace;
mod violation;

pub use host_id::{HostId, SUPERVISOR};
pub use observation::{Record, Records};
pub use outcome::Outcome;
pub use violation::Violation;
