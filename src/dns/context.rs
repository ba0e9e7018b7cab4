//! The inputs of a response: the query, its plan and the lookup result.

use super::name::OwnedName;
use super::plan::QuestionPlan;
use super::request::DnsRequest;
use super::settings::{DnsSettings, DnsTtl};
use muster_query::{InstanceList, Rows};
use std::net::IpAddr;
use std::time::Duration;

/// A query with everything that determines its response.
#[derive(Debug, Clone, Copy)]
pub struct QuestionContext<'a> {
    /// The DNS configuration.
    pub settings: &'a DnsSettings,
    /// The parsed query.
    pub request: &'a DnsRequest<'a>,
    /// The lookup that the query required.
    pub plan: &'a QuestionPlan,
    /// The result of that lookup.
    pub found: LookupResult<'a>,
}

/// The result of a lookup.
#[derive(Debug, Clone, Copy)]
pub enum LookupResult<'a> {
    /// No lookup was needed ([`QuestionPlan::Settled`]).
    Nothing,
    /// Rows of the catalog ([`QuestionPlan::Ask`]).
    Rows {
        /// The rows found, from the second lookup if the first found nothing.
        rows: &'a Rows,
        /// The order of instances in the response.
        order: InstanceOrder,
        /// The staleness of the result.
        age: Duration,
    },
    /// The result of a prepared query ([`QuestionPlan::PreparedQuery`]), already filtered by health.
    Executed {
        /// The instances that it returned.
        instances: &'a InstanceList,
        /// The order of instances in the response.
        order: InstanceOrder,
        /// The service that it resolved to.
        service: &'a str,
        /// The instances' datacenter, which differs from ours after a failover.
        datacenter: &'a str,
        /// The query's `DNS.TTL`, if set.
        ttl: Option<DnsTtl>,
        /// The staleness of the result.
        age: Duration,
    },
    /// There is no such prepared query.
    NoQuery,
    /// An empty non-terminal ([`QuestionContext::names_below`]).
    Between,
    /// The lookup failed: no server or recursor responded.
    Unknown,
}

/// The order of instances in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceOrder {
    /// Uniformly random, which balances clients across instances.
    Shuffled,
    /// As returned by the lookup, nearest first.
    AsFound,
}

/// A record found by resolving an instance's host name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookedUpRecord {
    /// The owner name.
    pub owner: OwnedName,
    /// The record's TTL.
    pub ttl: DnsTtl,
    /// The record's data.
    pub content: FollowedTarget,
}

/// The data of a resolved record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FollowedTarget {
    /// An A or AAAA record.
    Address(IpAddr),
    /// A CNAME record.
    Alias(OwnedName),
    /// There is no such name.
    Nonexistent,
    /// The recursor's UDP response was truncated; a client that retries over TCP gets the addresses.
    CutShort,
}
