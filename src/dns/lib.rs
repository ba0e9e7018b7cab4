//! Layer 3: sans-IO DNS. It parses queries, plans catalog lookups, selects instances and encodes responses, with no
//! sockets, clock or randomness of its own.
//!
//! This crate may use layers 0 to 2 and `query`.
//!
//! A server parses a datagram ([`DnsRequest::read`]), plans the lookup ([`QuestionPlan::of`]), runs it, and has a
//! [`Composer`] write the response from the result and the [`DnsSettings`]. A failed lookup ([`LookupResult::Unknown`])
//! yields SERVFAIL, never NXDOMAIN.

mod between;
mod choose;
mod composer;
mod context;
pub mod cookie;
mod edns;
mod explain;
mod follow;
mod grammar;
mod kind;
mod name;
mod node;
mod places;
mod plan;
mod relay;
mod request;
mod service;
mod settings;
mod svcb;
mod target;
mod upstream;
mod writer;
mod zone;

pub use between::NamesBelow;
pub use composer::{ComposedAnswer, Composer, Truncation};
pub use context::{FollowedTarget, InstanceOrder, LookedUpRecord, LookupResult, QuestionContext};
pub use cookie::{CookieSecret, CookieStatus, FullCookie};
pub use edns::{Cookie, Edns, ExtendedError, Subnet};
pub use follow::MAX_HOPS;
pub use kind::{Rcode, RecordType};
pub use name::{MAX_NAME_LEN, Name, OwnedName};
pub use plan::{CatalogLookup, KnownAnswer, NoSuchName, QuestionPlan, found_nothing};
pub use relay::server_failure;
pub use relay::{cut_short, relay};
pub use request::{
    DnsRequest, MAX_TCP_BYTES, MAX_UDP_BYTES, PLAIN_UDP, RefusalReason, Refused, Transport,
};
pub use settings::{DnsSettings, DnsTtl, Domain, DomainError, Recursion, ServiceTtls, Soa};
pub use target::{DnsTarget, has_label, target_of};
pub use upstream::{
    RecursorReply, judge, question, read_records, upstream_question, with_id, without_opt,
};

#[cfg(test)]
mod tests;
