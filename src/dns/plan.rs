//! Plans the lookup that a query requires.

use super::grammar::{self, NameMeaning};
use super::kind::RecordType;
use super::name::Name;
use super::settings::{DnsSettings, Recursion};
use muster_model::Datacenter;
use muster_query::{Query, RowFilter, Rows};
use std::net::IpAddr;

/// The service under which the servers are registered.
const SERVERS: &str = "consul";

/// The lookup that a query requires.
#[derive(Debug, Clone, PartialEq)]
pub enum QuestionPlan {
    /// None: the name alone determines the response.
    Settled(KnownAnswer),
    /// A catalog lookup.
    Ask(CatalogLookup),
    /// A prepared query, by its name or id.
    PreparedQuery {
        /// The name or ID from the query, in lower case.
        name: String,
    },
    /// Forward to a recursor: the name is outside our zones.
    Recurse,
}

/// A response that needs no lookup.
#[derive(Debug, Clone, PartialEq)]
pub enum KnownAnswer {
    /// The zone apex, queried for a type that it never has.
    Apex,
    /// An empty non-terminal.
    Between,
    /// A name that encodes an address.
    Address(IpAddr),
    /// The domains that can be browsed (RFC 6763 section 11).
    Domains,
    /// There is no such name, and why.
    NoName(NoSuchName),
    /// The name is outside our zones and is not forwarded.
    NotOurs,
}

/// Why a name cannot exist, regardless of the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoSuchName {
    /// It does not match the zone's grammar.
    Form,
    /// It names an unknown datacenter.
    Datacenter(String),
    /// A single label before the domain, which is valid only if it names another datacenter.
    Label(String),
    /// It is a service mesh name, which is not supported.
    Mesh,
}

/// A catalog lookup.
#[derive(Debug, Clone, PartialEq)]
pub struct CatalogLookup {
    /// The catalog query. Staleness follows `dns_config.allow_stale` and `max_stale`.
    pub query: Query,
    /// The parsed name, which determines how the result is used.
    pub(super) subject: NameMeaning,
}

/// Whether a catalog result is empty.
pub fn found_nothing(rows: &Rows) -> bool {
    match rows {
        Rows::Instances(instances) => instances.is_empty(),
        Rows::NodeServices(node) => node.is_none(),
        Rows::ServiceNames(names) => names.is_empty(),
        Rows::Nodes(nodes) => nodes.is_empty(),
        Rows::Entry(_)
        | Rows::Entries(_)
        | Rows::Keys(_)
        | Rows::Checks(_)
        | Rows::WholeNode(_)
        | Rows::WholeNodes(_)
        | Rows::Absent
        | Rows::Acl(_)
        | Rows::Auth(_)
        | Rows::Grant(_)
        | Rows::CheckHistories(_)
        | Rows::Autopilot(_)
        | Rows::Usage(_)
        | Rows::Page(_)
        | Rows::WebLogin(_)
        | Rows::Trust(_)
        | Rows::Sessions(_)
        | Rows::Located(_)
        | Rows::Changes { .. }
        | Rows::OutsideWindow(_)
        | Rows::PreparedQueries(_)
        | Rows::Executed(_)
        | Rows::Explained(_)
        | Rows::Partial(_)
        | Rows::Txn(_) => true,
    }
}

impl QuestionPlan {
    /// The remote datacenter that the name refers to, if one of that name exists.
    pub fn other_datacenter(&self) -> Option<Datacenter> {
        let QuestionPlan::Settled(KnownAnswer::NoName(
            NoSuchName::Datacenter(name) | NoSuchName::Label(name),
        )) = self
        else {
            return None;
        };
        Datacenter::parse(name).ok()
    }

    /// Plans the lookup for `name`.
    pub fn of(name: Name<'_>, kind: RecordType, settings: &DnsSettings) -> QuestionPlan {
        let subject = match settings.zone_of(name) {
            Some((_, offset)) => grammar::subject(name, offset, &settings.datacenter),
            None => grammar::reversed(name)
                .filter(|_| matches!(kind, RecordType::Ptr | RecordType::Any))
                .map_or(NameMeaning::Foreign, NameMeaning::Reverse),
        };
        match subject {
            NameMeaning::Foreign => match settings.recursion {
                Recursion::Offered => QuestionPlan::Recurse,
                Recursion::Refused => QuestionPlan::Settled(KnownAnswer::NotOurs),
            },
            NameMeaning::NoName(why) => QuestionPlan::Settled(KnownAnswer::NoName(why)),
            NameMeaning::Address(address) => QuestionPlan::Settled(KnownAnswer::Address(address)),
            NameMeaning::Domains => QuestionPlan::Settled(KnownAnswer::Domains),
            NameMeaning::Between => QuestionPlan::Settled(KnownAnswer::Between),
            NameMeaning::Apex
                if !matches!(kind, RecordType::Soa | RecordType::Ns | RecordType::Any) =>
            {
                QuestionPlan::Settled(KnownAnswer::Apex)
            }
            NameMeaning::PreparedQuery(name) => QuestionPlan::PreparedQuery { name },
            NameMeaning::Apex
            | NameMeaning::Service { .. }
            | NameMeaning::Instance { .. }
            | NameMeaning::Node(_)
            | NameMeaning::ServiceList
            | NameMeaning::Reverse(_) => QuestionPlan::Ask(CatalogLookup::of(subject)),
        }
    }
}

impl CatalogLookup {
    fn of(subject: NameMeaning) -> CatalogLookup {
        let service = |name: &str, tag: Option<&String>| Query::HealthService {
            service: name.to_owned(),
            choice: RowFilter {
                tags: tag.into_iter().cloned().collect(),
                ..RowFilter::default()
            },
        };
        let query = match &subject {
            NameMeaning::Service { name, tag } => service(name, tag.as_ref()),
            NameMeaning::Instance { name, tag, .. } => service(name, tag.as_ref()),
            NameMeaning::Node(node) => Query::CatalogNode {
                node: node.clone(),
                choice: RowFilter::default(),
            },
            NameMeaning::ServiceList => Query::CatalogServices {
                choice: RowFilter::default(),
            },
            NameMeaning::Reverse(address) => Query::AtAddress { address: *address },
            NameMeaning::Apex
            | NameMeaning::Between
            | NameMeaning::Address(_)
            | NameMeaning::Domains
            | NameMeaning::PreparedQuery(_)
            | NameMeaning::NoName(_)
            | NameMeaning::Foreign => service(SERVERS, None),
        };
        CatalogLookup { query, subject }
    }
}
