//! Row filters: health, tags, node metadata and `filter=` expressions.

use super::Instance;
use super::records::{FlatRecord, HealthRecord, NodeRecord};
use muster_filter::selectors;
use muster_filter::{Expression, Field, Filter, FilterError, Filterable};
use muster_state::checks::Check;
use muster_state::nodes::Node;
use muster_state::services::Service;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The filters of a query. The default matches all rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RowFilter {
    /// Required health (`passing`).
    pub health: HealthFilter,
    /// Required tags, case-insensitive (`tag`, repeated).
    pub tags: Vec<String>,
    /// Required node metadata (`node-meta=key:value`, repeated).
    pub node_meta: Vec<(String, String)>,
    /// A `filter=` expression, already validated by [`RowShape::check`]. Empty matches all rows.
    pub filter: String,
    /// The rows' datacenter, which they do not store but an expression may select. May be empty without one.
    pub datacenter: String,
}

/// The required health of an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HealthFilter {
    /// Instances of any status.
    #[default]
    Any,
    /// All checks of the instance and its node pass.
    Passing,
}

/// The kind of row that a `filter=` expression applies to, which determines its selectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowShape {
    /// `catalog/nodes`.
    Nodes,
    /// `catalog/service`, `catalog/services`: flat, with `Service` before the names of the service's fields.
    CatalogServices,
    /// `catalog/node`, `catalog/node-services`, `agent/services`.
    Services,
    /// `health/service`: `Node.`, `Service.` and `Checks.`.
    Instances,
    /// `health/node`, `health/checks`, `health/state`, `agent/checks`.
    Checks,
}

impl RowShape {
    const fn fields(self) -> &'static [Field] {
        match self {
            RowShape::Nodes => selectors::NODE,
            RowShape::CatalogServices => selectors::CATALOG_SERVICE,
            RowShape::Services => selectors::SERVICE,
            RowShape::Instances => selectors::INSTANCE,
            RowShape::Checks => selectors::CHECK,
        }
    }

    /// Validates an expression for these rows. An empty one is valid.
    ///
    /// # Errors
    /// If it does not parse or does not fit the rows.
    pub fn check(self, filter: &str) -> Result<(), FilterError> {
        if filter.is_empty() {
            Ok(())
        } else {
            Filter::parse(filter, self.fields()).map(drop)
        }
    }
}

/// A [`RowFilter`] compiled for use on many rows.
#[derive(Debug)]
pub struct PreparedFilter<'a> {
    choice: &'a RowFilter,
    subject: RowShape,
    /// The tags in lower case.
    tags: Vec<String>,
    expression: RowSelection,
}

/// The rows that an expression selects.
#[derive(Debug)]
enum RowSelection {
    All,
    /// A peer sent an invalid expression, which matches nothing.
    None,
    Some(Filter),
}

impl RowFilter {
    /// Compiles the filter. An invalid expression matches nothing; the agent that received it has already run
    /// [`RowShape::check`].
    pub fn ready(&self, subject: RowShape) -> PreparedFilter<'_> {
        let expression = match self.filter.as_str() {
            "" => RowSelection::All,
            filter => Filter::parse(filter, subject.fields())
                .map_or(RowSelection::None, RowSelection::Some),
        };
        PreparedFilter {
            choice: self,
            subject,
            tags: self.tags.iter().map(|tag| tag.to_lowercase()).collect(),
            expression,
        }
    }

    /// Whether evaluation may be slow even on a few rows. `(a|b)*a(a|b){200}c` takes 25 ms on one check's output.
    pub fn may_be_slow(&self) -> bool {
        self.filter.contains("matches")
    }

    /// Whether its expression selects a locality. A server of an older release would match no row.
    pub(crate) fn selects_locality(&self) -> bool {
        self.filter.contains("Locality")
            && Expression::parse(&self.filter).is_ok_and(|it| it.selects_locality())
    }

    /// Whether it matches all rows, so that none needs to be evaluated.
    pub fn takes_all(&self) -> bool {
        self.health == HealthFilter::Any
            && self.tags.is_empty()
            && self.node_meta.is_empty()
            && self.filter.is_empty()
    }
}

impl PreparedFilter<'_> {
    /// Whether a node matches.
    pub fn takes_node(&self, node: &Node) -> bool {
        self.has_meta(node)
            && self.takes_record(&NodeRecord {
                node,
                datacenter: &self.choice.datacenter,
            })
    }

    /// Whether an instance matches. It must carry all its own and its node's checks.
    pub fn takes_instance(&self, instance: &Instance) -> bool {
        let datacenter = self.choice.datacenter.as_str();
        self.has_meta(&instance.node)
            && self.has_tags(&instance.service)
            && self.has_health(&instance.checks)
            && match self.subject {
                RowShape::Instances => self.takes_record(&HealthRecord {
                    instance,
                    datacenter,
                }),
                RowShape::CatalogServices => self.takes_record(&FlatRecord {
                    node: &instance.node,
                    service: &instance.service,
                    datacenter,
                }),
                RowShape::Services => self.takes_record(&*instance.service),
                RowShape::Nodes => self.takes_record(&NodeRecord {
                    node: &instance.node,
                    datacenter,
                }),
                // A check's fields are not an instance's.
                RowShape::Checks => matches!(self.expression, RowSelection::All),
            }
    }

    /// Whether an instance in a node's service list matches.
    pub fn takes_service(&self, service: &Service) -> bool {
        self.has_tags(service) && self.takes_record(service)
    }

    /// Whether a check matches. `node` is given for queries that support `node-meta`.
    pub fn takes_check(&self, node: Option<&Node>, check: &Check) -> bool {
        node.is_none_or(|node| self.has_meta(node)) && self.takes_record(check)
    }

    /// Whether the expression matches a record outside the catalog: an agent's [`muster_model::ServiceSpec`] or a
    /// `CheckRecord`.
    pub fn takes_record(&self, record: &dyn Filterable) -> bool {
        match &self.expression {
            RowSelection::All => true,
            RowSelection::None => false,
            RowSelection::Some(filter) => filter.takes(record),
        }
    }

    fn has_meta(&self, node: &Node) -> bool {
        self.choice
            .node_meta
            .iter()
            .all(|(key, value)| node.spec.meta.get(key) == Some(value))
    }

    fn has_tags(&self, service: &Service) -> bool {
        self.tags
            .iter()
            .all(|wanted| service.tags().iter().any(|tag| folds_to(tag, wanted)))
    }

    /// Whether an instance with these checks is healthy enough.
    pub fn has_health(&self, checks: &[Arc<Check>]) -> bool {
        match self.choice.health {
            HealthFilter::Any => true,
            HealthFilter::Passing => checks.iter().all(|check| check.status().is_passing()),
        }
    }
}

fn folds_to(tag: &str, lower: &str) -> bool {
    if tag.is_ascii() {
        tag.eq_ignore_ascii_case(lower)
    } else {
        tag.to_lowercase() == lower
    }
}

#[cfg(test)]
mod tests;
