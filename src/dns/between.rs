//! Empty non-terminals. `com.node.consul` has no records, but it exists if there is a node `db.example.com` (RFC 4592
//! section 2.2.2). NXDOMAIN would deny everything below it (RFC 8020), and resolvers that use QNAME minimisation (RFC
//! 9156) would never reach the node.

use super::context::{LookupResult, QuestionContext};
use super::grammar::{NameMeaning, is_marked};
use super::plan::{QuestionPlan, found_nothing};
use muster_query::{Query, RowFilter, Rows};

/// How to determine whether a name without records has descendants.
#[derive(Debug, Clone, PartialEq)]
pub enum NamesBelow {
    /// It always has, regardless of the catalog.
    Certain,
    /// Run this catalog query and pass the result to [`QuestionContext::has_below`].
    Ask(Query),
}

/// The protocol labels that always exist in RFC 2782's form.
const PROTOCOLS: [&str; 2] = ["_tcp", "_udp"];

impl QuestionContext<'_> {
    /// How to determine whether the queried name has descendants. `None` if it has records itself, or cannot have
    /// descendants.
    pub fn names_below(&self) -> Option<NamesBelow> {
        if !self.is_missing() {
            return None;
        }
        match self.plan {
            QuestionPlan::Ask(ask) => match &ask.subject {
                NameMeaning::Node(name) => {
                    Some(NamesBelow::Ask(Query::NodeBelow { name: name.clone() }))
                }
                NameMeaning::Service { name, tag } => below_service(name, tag.as_deref()),
                NameMeaning::Apex
                | NameMeaning::Between
                | NameMeaning::Instance { .. }
                | NameMeaning::PreparedQuery(_)
                | NameMeaning::Address(_)
                | NameMeaning::ServiceList
                | NameMeaning::Domains
                | NameMeaning::Reverse(_)
                | NameMeaning::NoName(_)
                | NameMeaning::Foreign => None,
            },
            // `_geo._tcp.query` is the prepared query `geo`.
            QuestionPlan::PreparedQuery { name } if is_marked(name) && !name.contains('.') => {
                Some(NamesBelow::Certain)
            }
            QuestionPlan::PreparedQuery { name } => {
                Some(NamesBelow::Ask(Query::PreparedBelow { name: name.clone() }))
            }
            QuestionPlan::Settled(_) | QuestionPlan::Recurse => None,
        }
    }

    /// Whether the result of a [`NamesBelow::Ask`] query contains descendants of the queried name.
    pub fn has_below(&self, rows: &Rows) -> bool {
        let subject = match self.plan {
            QuestionPlan::Ask(ask) => Some(&ask.subject),
            QuestionPlan::Settled(_)
            | QuestionPlan::PreparedQuery { .. }
            | QuestionPlan::Recurse => None,
        };
        match (rows, subject) {
            (Rows::Nodes(nodes), _) => !nodes.is_empty(),
            (Rows::PreparedQueries(queries), _) => !queries.is_empty(),
            (Rows::Instances(instances), Some(NameMeaning::Service { tag: Some(tag), .. })) => {
                let mut answered = instances.iter().filter(|instance| self.takes(instance));
                answered.any(|instance| {
                    PROTOCOLS.contains(&tag.as_str())
                        || instance
                            .service
                            .tags()
                            .iter()
                            .any(|own| lies_below(own, tag))
                })
            }
            (Rows::ServiceNames(services), Some(NameMeaning::Service { name, tag })) => {
                let wanted = name.strip_prefix('_').filter(|tag| *tag != "tcp");
                services.iter().any(|(service, tags)| {
                    wanted.is_none_or(|wanted| tags.iter().any(|tag| tag.to_lowercase() == wanted))
                        && tag.as_ref().is_none_or(|end| lies_below(service, end))
                })
            }
            _ => false,
        }
    }

    /// Whether the lookup found nothing to answer with.
    fn is_missing(&self) -> bool {
        match self.found {
            LookupResult::Rows {
                rows: Rows::Instances(instances),
                ..
            } => !instances.iter().any(|instance| self.takes(instance)),
            LookupResult::Rows { rows, .. } => found_nothing(rows),
            LookupResult::Executed { instances, .. } => instances.is_empty(),
            LookupResult::NoQuery => true,
            LookupResult::Nothing | LookupResult::Between | LookupResult::Unknown => false,
        }
    }
}

/// Below `b.web.service` lie the instances of `web` with the tag `a.b`; below `_v1.service` those of all services with
/// the tag `v1`, as RFC 2782 writes them; below `main._tcp.service` the service `db.main`.
fn below_service(name: &str, tag: Option<&str>) -> Option<NamesBelow> {
    match tag {
        None if PROTOCOLS.contains(&name) => Some(NamesBelow::Certain),
        _ if is_marked(name) => Some(NamesBelow::Ask(Query::CatalogServices {
            choice: RowFilter::default(),
        })),
        Some(_) => Some(NamesBelow::Ask(Query::HealthService {
            service: name.to_owned(),
            choice: RowFilter::default(),
        })),
        None => None,
    }
}

/// Whether `name` is a proper subdomain of `end`, which is in lower case.
fn lies_below(name: &str, end: &str) -> bool {
    name.to_lowercase()
        .strip_suffix(end)
        .is_some_and(|front| front.ends_with('.'))
}
