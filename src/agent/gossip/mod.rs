//! Runs a [`Gossip`](muster_gossip::Gossip) state machine on sockets, and publishes its members and events.

mod driver;
mod encryption;
mod event_clock_file;
mod event_relay;
mod events;
mod identify;
mod member_counts;
mod member_file;
mod member_memory;
mod pool;
mod query_replies;
mod sources;
mod start;
mod streams;
#[cfg(test)]
mod tests;
mod wire;

pub(crate) use encryption::{KEYRING_QUERY, LAN_KEYRING, WAN_KEYRING};
pub use encryption::{KeyringChangeError, PoolEncryption, parse_ring};
pub use events::{EventReader, PoolNotice};
pub(crate) use identify::IdentifiedAgent;
pub(crate) use member_file::remembered_members;
pub use pool::{GossipPool, JoinError, Prune, PublicPool, UnknownMember};
pub use query_replies::{QueryReplies, QueryReply};
pub(crate) use start::start_in_cluster;
pub use start::{PoolSetup, RejoinAfterLeave, start};
