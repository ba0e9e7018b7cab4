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

pub use encryption::KEYRING_QUERY;
pub(crate) use encryption::LAN_KEYRING;
pub use encryption::WAN_KEYRING;
pub use encryption::{KeyringChangeError, PoolEncryption, parse_ring};
pub use events::{EventReader, PoolNotice};
pub use identify::{IdentifiedAgent, PoolInquiry};
pub use member_file::{remembered_members, sought_members};
pub use pool::{GossipPool, JoinError, Prune, PublicPool, UnknownMember};
pub use query_replies::{QueryReplies, QueryReply};
pub use start::start_in_cluster;
pub use start::{PoolSetup, RejoinAfterLeave, start};
