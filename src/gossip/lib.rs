//! Layer 1: membership and failure detection. SWIM (Das et al. 2002) with Lifeguard (Dadgar et al. 2017), as a sans-IO
//! state machine.
//!
//! This crate may use `muster-model` and `muster-config`, and knows nothing of the catalog or of Raft.
//!
//! [`Gossip`] consumes datagrams, stream frames and requests, and emits sends, dials and events. The driver is
//! `agent/gossip/`.

mod awareness;
mod broadcasts;
mod claimants;
mod clones;
mod cluster;
mod difference;
mod direct_query;
mod dissemination;
mod envelope;
pub mod frame;
mod hash;
mod intents;
mod interface;
mod join_failure;
mod keyring;
mod lamport;
mod leave;
mod machine;
mod member;
mod member_list;
mod merge;
mod order;
pub mod packet;
mod position;
mod probe;
mod question;
mod recent;
mod recovery;
mod refute;
mod rejoin;
mod relay;
mod releases;
mod stats;
mod survey;
mod suspicion;
mod sync;
mod sync_rows;
mod table;
#[cfg(test)]
mod tests;
mod user_event;
mod vivaldi;
mod wan;

pub use direct_query::{DIRECT_BURST, time_to_ask};
pub use envelope::EnvelopeError;
pub use join_failure::JoinFailureKind;
pub use keyring::{
    Keyring, KeyringChange, KeyringError, MAX_KEYS, SealNonce, UnopenedError, is_sealed,
};
pub use machine::{
    Clocks, Gossip, GossipInput, GossipOutput, GossipSetup, Prune, RejoinKind, StreamEvent,
    StreamId,
};
pub use member::{
    Doubt, EventKind, IdentityConflict, JoinRefusal, MAX_TAG_BYTES, Member, MemberEvent,
    MemberStatus, Profile, Tags, TagsError, Versions,
};
pub use member_list::MemberList;
pub use order::{EventMark, MAX_AFTER};
pub use position::CompactCoordinate;
pub use question::{Question, QuestionReply, QuestionResult, QuestionSpec, RelayedReply};
pub use recovery::EPOCH_TAG;
pub use releases::UnsupportedMember;
pub use stats::Stats;
pub use survey::{PoolSurvey, SurveyStep, SurveyedPool};
pub use sync::{MAX_ACCEPTED, MAX_FRAMES_AT_ONCE};
pub use table::MAX_MEMBERS;
pub use user_event::{MAX_SAID, Scope, UserEvent};
pub use wan::{CLUSTER_TAG, ClustersByServer};
