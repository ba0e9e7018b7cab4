//! The agent's handling of user events and queries: filtering, and the buffer of recent events.

mod concern;
mod members;
mod ring;

pub use concern::{Concern, ScopeError};
pub use members::{KnownMembers, serf_line};
pub use ring::{EventRing, event_id, index_of};
