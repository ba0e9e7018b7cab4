//! What has to be asked before a question can be answered.

use super::grammar::{self, NameMeaning};
use super::kind::RecordType;
use super::name::Name;
use super::settings::{DnsSettings, Recursion};
use crate::logic::query::{Query, RowFilter, Rows};
use crate::model::Datacenter;
use std::net::IpAddr;

/// The service that the servers themselves are.
const SERVERS: &str = "consul";

/// What has to be asked before a question can be answered.
#[derive(Debug, Clone, PartialEq)]
pub enum QuestionPlan {
    /// Nothing: the name says it all.
    Settled(KnownAnswer),
    /// The catalog.
    Ask(CatalogLookup),
    /// A prepared query, by its name or id.
    PreparedQuery {
        /// As it stands in the name, in lower case.
        name: String,
    },
    /// A recursor: the name is not ours.
    Recurse,
}

/// What is known without asking.
#[derive(Debug, Clone, PartialEq)]
pub enum KnownAnswer {
    /// The domain itself, asked for what it never has.
    Apex,
    /// A name that has nothing but others below it.
    Between,
    /// A name that is an address.
    Address(IpAddr),
    /// The domains that can be browsed (RFC 6763 section 11).
    Domains,
    /// There is no such name, and why.
    NoName(NoSuchName),
    /// The name is not ours and nobody else is asked.
    NotOurs,
}

/// Why there is no such name, whatever the catalog holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoSuchName {
    /// It has none of the forms that names of ours have.
    Form,
    /// It is of a datacenter that is not known.
    Datacenter(String),
    /// One label before the domain, which means nothing unless it is another datacenter.
    Label(String),
    /// It is of the service mesh, which is off.
    Mesh,
}

/// What the catalog is asked.
#[derive(Debug, Clone, PartialEq)]
pub struct CatalogLookup {
    /// The question to it. Stale answers will do as far as `dns_config.allow_stale` and `max_stale` say.
    pub query: Query,
    /// What is done with what is found.
    pub(super) subject: NameMeaning,
}

/// Whether an answer of the catalog is empty.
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
        | Rows::Grant(_)
        | Rows::CheckHistories(_)
        | Rows::Autopilot(_)
        | Rows::Sessions(_)
        | Rows::Located(_)
        | Rows::Changes { .. }
        | Rows::OutsideWindow(_)
        | Rows::PreparedQueries(_)
        | Rows::Executed(_)
        | Rows::Explained(_)
        | Rows::Txn(_) => true,
    }
}

impl QuestionPlan {
    /// The other datacenter that the name lies in, should there be one of that name.
    pub fn other_datacenter(&self) -> Option<Datacenter> {
        let QuestionPlan::Settled(KnownAnswer::NoName(NoSuchName::Datacenter(name) | NoSuchName::Label(name))) = self else { return None };
        Datacenter::parse(name).ok()
    }

    /// What has to be asked about `name`.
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
            NameMeaning::Apex if !matches!(kind, RecordType::Soa | RecordType::Ns | RecordType::Any) => {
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
    /// Whether a recursor is asked after the catalog found nothing: addresses of others have names elsewhere.
    pub fn falls_to_recursors(&self, settings: &DnsSettings) -> bool {
        matches!(self.subject, NameMeaning::Reverse(_)) && settings.recursion == Recursion::Offered
    }

    fn of(subject: NameMeaning) -> CatalogLookup {
        let service = |name: &str, tag: Option<&String>| Query::HealthService {
            service: name.to_owned(),
            choice: RowFilter { tags: tag.into_iter().cloned().collect(), ..RowFilter::default() },
        };
        let query = match &subject {
            NameMeaning::Service { name, tag } => service(name, tag.as_ref()),
            NameMeaning::Instance { name, tag, .. } => service(name, tag.as_ref()),
            NameMeaning::Node(node) => Query::CatalogNode { node: node.clone(), choice: RowFilter::default() },
            NameMeaning::ServiceList => Query::CatalogServices { choice: RowFilter::default() },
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
