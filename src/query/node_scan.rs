//! Catalog-wide filter queries, evaluated one node at a time.

use super::catalog::{self, seats_at};
use super::{Instance, PreparedFilter, Query, RowFilter, RowShape, Rows, health};
use muster_model::CatalogStatus;
use muster_model::simulation::visited;
use muster_state::recent_changes::{ChangeCursor, ChangedPlace, is_large};
use muster_state::{IndexMarks, State};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A query whose result is the union of per-node contributions.
#[derive(Debug, Clone, Copy)]
pub struct NodeScan<'a> {
    rows: ScannedRows<'a>,
    /// The filter on its rows.
    pub choice: &'a RowFilter,
}

#[derive(Debug, Clone, Copy)]
enum ScannedRows<'a> {
    Nodes,
    ServiceNames,
    /// With this status, or `any`.
    ChecksIn(&'a str),
    /// Of the instances of this service.
    ChecksOf(&'a str),
}

impl Query {
    /// The query as a node scan, if it visits many rows in `state` and may drop most of them, by its filter or because
    /// the reader `is_restricted`.
    pub fn node_scan(&self, state: &State, is_restricted: bool) -> Option<NodeScan<'_>> {
        let (rows, choice, count) = match self {
            Query::CatalogNodes { choice } => (ScannedRows::Nodes, choice, state.nodes().len()),
            // Without a filter the state already has the list of names.
            Query::CatalogServices { choice } if !choice.takes_all() => {
                (ScannedRows::ServiceNames, choice, state.services().len())
            }
            Query::HealthState {
                state: word,
                choice,
            } => (
                ScannedRows::ChecksIn(word),
                choice,
                health::count_in(state, word),
            ),
            Query::HealthChecks { service, choice } => (
                ScannedRows::ChecksOf(service),
                choice,
                state.services().count_named(service),
            ),
            _ => return None,
        };
        (is_large(count) && (is_restricted || !choice.takes_all()))
            .then_some(NodeScan { rows, choice })
    }
}

impl NodeScan<'_> {
    /// The shape of its rows for a filter.
    pub fn shape(&self) -> RowShape {
        match self.rows {
            ScannedRows::Nodes => RowShape::Nodes,
            ScannedRows::ServiceNames => RowShape::CatalogServices,
            ScannedRows::ChecksIn(_) | ScannedRows::ChecksOf(_) => RowShape::Checks,
        }
    }

    /// The position of `state` in the relevant change log.
    pub fn cursor(&self, state: &State) -> ChangeCursor {
        if let ScannedRows::ChecksOf(service) = self.rows {
            state.service_cursor(service)
        } else {
            state.catalog_cursor()
        }
    }

    /// Index marks of the result.
    pub fn marks(&self, state: &State) -> IndexMarks {
        let marks = match self.rows {
            ScannedRows::Nodes => IndexMarks::at(state.nodes().index()),
            ScannedRows::ServiceNames => catalog::marks_of_chosen_services(state),
            ScannedRows::ChecksIn(_) => health::marks_of_state(state, self.choice),
            ScannedRows::ChecksOf(service) => health::marks_of_checks(state, service, self.choice),
        };
        marks.at_least(state.restored_at())
    }

    /// The rows that a scan of all nodes visits, which may be many more than a plain scan does.
    pub(crate) fn rows_to_visit(&self, state: &State) -> usize {
        let nodes = state.nodes().len();
        match self.rows {
            ScannedRows::Nodes => nodes,
            ScannedRows::ServiceNames => nodes + state.services().len(),
            ScannedRows::ChecksIn(_) => nodes + state.checks().len(),
            ScannedRows::ChecksOf(service) => state.services().count_named(service),
        }
    }

    /// The lowercase names of all nodes that may contribute rows.
    pub fn nodes(&self, state: &State) -> BTreeSet<Arc<str>> {
        let names: BTreeSet<&str> = match self.rows {
            ScannedRows::ChecksOf(service) => state
                .services()
                .named(service)
                .map(|row| row.folded_node())
                .collect(),
            ScannedRows::Nodes | ScannedRows::ServiceNames | ScannedRows::ChecksIn(_) => {
                return state.nodes().names().cloned().collect();
            }
        };
        names.into_iter().map(Arc::from).collect()
    }

    /// The rows of node `name`, which need not exist, that match `chooser`, and the number visited. A service appears
    /// once per distinct tag list.
    pub fn rows_of(
        &self,
        state: &State,
        name: &Arc<str>,
        chooser: &PreparedFilter<'_>,
    ) -> (Rows, usize) {
        let (node, mut seen) = (state.nodes().at(name), 1);
        let takes_check = |check: &&Arc<_>| chooser.takes_check(node.map(|node| &**node), check);
        let rows = match self.rows {
            ScannedRows::Nodes => Rows::Nodes(
                node.filter(|node| chooser.takes_node(node))
                    .cloned()
                    .into_iter()
                    .collect(),
            ),
            ScannedRows::ServiceNames => {
                let services = state.services().on(name).inspect(|_| seen += 1);
                let instances = services.filter_map(|row| {
                    Some(Instance {
                        node: node?.clone(),
                        service: row.clone(),
                        checks: Vec::new(),
                    })
                });
                let taken = instances.filter(|instance| chooser.takes_instance(instance));
                let taken: Vec<_> = taken.map(|instance| instance.service).collect();
                let labels: BTreeSet<_> = taken
                    .iter()
                    .map(|service| (service.name(), service.tags()))
                    .collect();
                Rows::ServiceNames(
                    labels
                        .into_iter()
                        .map(|(name, tags)| (name.clone(), tags.to_vec()))
                        .collect(),
                )
            }
            ScannedRows::ChecksIn(word) => {
                let status = (word != health::ANY).then(|| CatalogStatus::parse(word));
                let checks = state.checks().on(name).inspect(|_| seen += 1);
                let standing = checks.filter(|check| {
                    status
                        .as_ref()
                        .is_none_or(|status| check.status() == status)
                });
                Rows::Checks(standing.filter(takes_check).cloned().collect())
            }
            ScannedRows::ChecksOf(service) => {
                let place = ChangedPlace {
                    node: name.clone(),
                    id: None,
                };
                let own = seats_at(state, service, Some(&place))
                    .inspect(|_| seen += 1)
                    .flat_map(|seat| seat.own);
                let mut checks: Vec<_> = own.filter(takes_check).cloned().collect();
                checks.sort_by(|one, other| one.place().cmp(&other.place()));
                Rows::Checks(checks)
            }
        };

        visited(seen);
        (rows, seen)
    }
}
