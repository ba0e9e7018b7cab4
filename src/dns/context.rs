//! A question with everything that decides its answer.

use super::name::OwnedName;
use super::plan::QuestionPlan;
use super::request::DnsRequest;
use super::settings::{DnsSettings, DnsTtl};
use crate::logic::query::{InstanceList, Rows};
use std::net::IpAddr;
use std::time::Duration;

/// A question with everything that decides its answer.
#[derive(Debug, Clone, Copy)]
pub struct QuestionContext<'a> {
    /// What the operator decided.
    pub settings: &'a DnsSettings,
    /// The question.
    pub request: &'a DnsRequest<'a>,
    /// What had to be asked.
    pub plan: &'a QuestionPlan,
    /// What came of it.
    pub found: LookupResult<'a>,
}

/// What came of asking.
#[derive(Debug, Clone, Copy)]
pub enum LookupResult<'a> {
    /// Nothing had to be asked ([`QuestionPlan::Settled`]).
    Nothing,
    /// Rows of the catalog ([`QuestionPlan::Ask`]).
    Rows {
        /// What was found; for the second question if the first found nothing.
        rows: &'a Rows,
        /// In which order instances are answered.
        order: InstanceOrder,
        /// How long ago it was known to be current.
        age: Duration,
    },
    /// What a prepared query chose ([`QuestionPlan::PreparedQuery`]): dead instances are left out already.
    Executed {
        /// The instances.
        instances: &'a InstanceList,
        /// In which order they are answered.
        order: InstanceOrder,
        /// The service that it found in the end.
        service: &'a str,
        /// Where they are: another datacenter may have stood in.
        datacenter: &'a str,
        /// For how long records may be kept (`DNS.TTL`), if the query says it.
        ttl: Option<DnsTtl>,
        /// How long ago it was known to be current.
        age: Duration,
    },
    /// There is no such prepared query.
    NoQuery,
    /// Nothing under this name, but names lie below it ([`QuestionContext::names_below`]).
    Between,
    /// Nobody could tell: no server answers, or no recursor does.
    Unknown,
}

/// In which order instances are answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceOrder {
    /// By chance, each order as likely as any other: this is how clients are spread over instances.
    Shuffled,
    /// As they were found, the nearest first.
    AsFound,
}

/// A record that another lookup found: of a name that an instance's address is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookedUpRecord {
    /// Whose it is.
    pub owner: OwnedName,
    /// For how long it may be kept.
    pub ttl: DnsTtl,
    /// What it says.
    pub content: FollowedTarget,
}

/// What a followed record says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FollowedTarget {
    /// The address.
    Address(IpAddr),
    /// The name to look for instead.
    Alias(OwnedName),
    /// There is no such name.
    Nonexistent,
    /// Addresses, but they found no room in a recursor's datagram: whoever asks over TCP gets them.
    CutShort,
}
