//! Layer 0: the types shared by all other layers. No I/O, clock or randomness.
//!
//! This crate may use no other crate of Muster.

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!(
    "Muster runs only on Linux and macOS. Use its image: `docker build -t muster .`, see docs/operate/docker.md"
);

mod backoff;
mod bootstrap_secret;
mod builtin_ca;
mod catalog_fields;
pub mod codec;
mod coordinate;
mod definition;
pub mod duration;
mod empty_fields;
mod error_kind;
mod format;
pub mod go_regex;
mod gossip_key;
pub mod heap_size;
mod history;
mod ids;
mod incident;
mod ip_family;
mod join_token;
mod key;
mod machine;
mod masked_url;
mod member_tags;
pub mod memory;
pub mod metrics;
mod pairs;
pub mod past_time;
mod preference;
mod quote;
mod release;
mod secret;
mod service;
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

pub use backoff::Backoff;
pub use bootstrap_secret::BootstrapMac;
pub use bootstrap_secret::BootstrapSecret;
pub use builtin_ca::BuiltInCa;
pub use catalog_fields::CatalogFields;
pub use catalog_fields::{TagCheck, WithCatalogFields, is_reserved_key};
pub use coordinate::{Coordinate, CoordinateError, DIMENSIONS};
pub use definition::{
    CertificateTrust, CheckDefinition, HttpExpectation, HttpProbe, NativeProbe, Probe, ProbeTree,
    Protocol, Redirects, ServiceDefinition, Thresholds, TlsProbe, VerdictSource,
};
pub use empty_fields::EmptyFields;
pub use error_kind::ErrorKind;
pub use error_kind::RequestOutcome;
pub use format::FormatLevel;
pub use gossip_key::{GossipKey, GossipKeyError};
pub use history::{Kinship, RaftHistory};
pub use ids::{AclId, Datacenter, IdError, Index, NodeId, NodeName, SessionId, is_dns_label};
pub use incident::IncidentKind;
pub use incident::IncidentReport;
pub use ip_family::{IpFamily, parse_ip};
pub use join_token::JoinToken;
pub use key::typed_key;
pub use key::{Key, octets};
pub use machine::{Deadline, Machine};
pub use masked_url::MaskedUrl;
pub use member_tags::{MemberTags, TagEdit, TagSelector};
pub use pairs::Pairs;
pub use preference::Preference;
pub use quote::{quote, visible};
pub use release::{PREVIOUS_RELEASE, is_unsupported_release};
pub use secret::{Requester, Secret, SecretDigest, without_credentials};
pub use service::{Mesh, ServiceAddress, ServiceSpec, TagAuthority, Weights};
pub use status::{CatalogStatus, CheckStatus};
pub use stored_meta::{NamedPort, RegionAndZone, StoredMeta, field_key};
pub use text::repair_json;
pub use text::{TextError, decode_text, json_fault};
pub use time::{Instant, Timestamp};
pub use token::{LockToken, SEMAPHORE_FLAGS};
pub use topic::{Table, Topic, Touched};
pub use trust::{CaRoot, NodeRole, PrivateScalar, TrustBundle, sha256, short_id};
pub use verification::{StateAgreement, Verification, VerifiedServer};
pub use voter_sets::{Suffrage, VoterSets, majority};

/// Muster's release number.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The Consul version whose API Muster implements. Clients use it for feature detection.
pub const CONSUL_VERSION: &str = "1.10.11";
