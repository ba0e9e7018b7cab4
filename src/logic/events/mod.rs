//! What an agent makes of the events and questions that gossip brings: whether they concern it, and which events it
//! remembers.

mod concern;
mod members;
mod ring;

pub use concern::{Concern, ScopeError};
pub use members::{KnownMembers, serf_line};
pub use ring::{EventRing, event_id, index_of};
