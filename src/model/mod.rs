//! Layer 0: the types shared by all other layers. No I/O, clock or randomness.

mod backoff;
mod bootstrap_secret;
mod catalog_fields;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod codec;
mod coordinate;
mod definition;
pub mod duration;
mod empty_fields;
mod error_kind;
mod format;
mod gossip_key;
mod ids;
mod incident;
mod join_token;
mod key;
mod machine;
mod member_tags;
mod pairs;
mod quote;
mod secret;
mod service;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod simulation;
mod status;
mod stored_meta;
mod text;
mod time;
mod token;
mod topic;
mod trust;
mod verification;
mod voter_sets;

pub(crate) use backoff::Backoff;
pub(crate) use bootstrap_secret::BootstrapMac;
pub use bootstrap_secret::BootstrapSecret;
pub use catalog_fields::CatalogFields;
pub(crate) use catalog_fields::{WithCatalogFields, is_reserved_key};
pub use coordinate::{Coordinate, CoordinateError, DIMENSIONS};
pub use definition::{
    CertificateTrust, CheckDefinition, HttpExpectation, HttpProbe, NativeProbe, Probe, ProbeTree,
    Protocol, Redirects, ServiceDefinition, Thresholds, TlsProbe, VerdictSource,
};
pub use empty_fields::EmptyFields;
pub use error_kind::ErrorKind;
pub(crate) use error_kind::RequestOutcome;
pub use format::FormatLevel;
pub use gossip_key::{GossipKey, GossipKeyError};
pub use ids::{AclId, Datacenter, IdError, Index, NodeId, NodeName, SessionId, is_dns_label};
pub use incident::IncidentKind;
pub(crate) use incident::IncidentReport;
pub use join_token::JoinToken;
pub use key::{Key, octets};
pub use machine::{Deadline, Machine};
pub use member_tags::{MemberTags, TagEdit, TagSelector};
pub use pairs::Pairs;
pub use quote::{quote, visible};
pub use secret::{Requester, Secret, SecretDigest, without_credentials};
pub use service::{Mesh, ServiceAddress, ServiceSpec, TagAuthority, Weights};
pub use status::{CatalogStatus, CheckStatus};
pub use stored_meta::{NamedPort, RegionAndZone, StoredMeta, field_key};
pub use text::{TextError, decode_text, json_fault};
pub use time::{Instant, Timestamp};
pub use token::LockToken;
pub use topic::{Table, Topic, Touched};
pub use trust::{CaRoot, NodeRole, PrivateScalar, TrustBundle, sha256, short_id};
pub(crate) use verification::{StateAgreement, Verification, VerifiedServer};
pub use voter_sets::{Suffrage, VoterSets, majority};
