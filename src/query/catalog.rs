//! Catalog queries: nodes and instances, regardless of health.

use super::visible::SkippedRows;
use super::{Answer, Instance, NodeServices, RowFilter, RowShape, Rows, VisibleRows, WholeNode};
use muster_model::simulation::visited;
use muster_state::checks::Check;
use muster_state::nodes::{Node, fold};
use muster_state::recent_changes::ChangedPlace;
use muster_state::services::Service;
use muster_state::{IndexMarks, State};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The nodes that match the filter.
pub(super) fn nodes(state: &State, choice: &RowFilter, visible: &dyn VisibleRows) -> Answer {
    let chooser = choice.ready(RowShape::Nodes);
    let skipped = SkippedRows::default();
    let nodes = state
        .nodes()
        .iter()
        .inspect(|_| visited(1))
        .filter(|node| chooser.takes_node(node) && skipped.keeps(visible.has_node(node)))
        .cloned()
        .collect();
    skipped.answer(IndexMarks::at(state.nodes().index()), Rows::Nodes(nodes))
}

/// The service names. Instances are scanned only if there is a filter.
pub(super) fn services(state: &State, choice: &RowFilter, visible: &dyn VisibleRows) -> Answer {
    if choice.takes_all() {
        let skipped = SkippedRows::default();
        let names = state
            .services_listed()
            .inspect(|_| visited(1))
            .filter(|(name, _)| skipped.keeps(visible.has_service_name(name)))
            .collect();
        // Gateways such as APISIX block on this list, and take its index as the signal that any instance has changed.
        let marks = IndexMarks::at(state.services().index());
        return skipped.answer(marks, Rows::ServiceNames(names));
    }
    let chooser = choice.ready(RowShape::CatalogServices);
    let mut names = BTreeMap::new();
    for name in state.services().names() {
        let chosen = bare_instances(state, name).filter(|one| {
            visible.has_instance(&one.node, &one.service) && chooser.takes_instance(one)
        });
        for instance in chosen {
            let tags: &mut BTreeSet<Arc<str>> =
                names.entry(instance.service.name().clone()).or_default();
            tags.extend(instance.service.tags().iter().cloned());
        }
    }
    let names = names
        .into_iter()
        .map(|(name, tags)| (name, tags.into_iter().collect()))
        .collect();
    Answer::new(marks_of_chosen_services(state), Rows::ServiceNames(names))
}

pub(super) fn marks_of_chosen_services(state: &State) -> IndexMarks {
    IndexMarks::at(state.services().index().max(state.nodes().index()))
}

/// The instances of a service without their checks.
pub(super) fn service(
    state: &State,
    name: &str,
    choice: &RowFilter,
    visible: &dyn VisibleRows,
) -> Answer {
    let chooser = choice.ready(RowShape::CatalogServices);
    let skipped = SkippedRows::default();
    let instances = bare_instances(state, name)
        .filter(|instance| chooser.takes_instance(instance))
        .filter(|instance| skipped.keeps(visible.has_instance(&instance.node, &instance.service)))
        .collect();
    skipped.answer(
        state.services().marks_of_rows(name),
        Rows::Instances(instances),
    )
}

fn bare_instances<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = Instance> + 'a {
    seats(state, name).map(PlacedInstance::without_checks)
}

/// An instance with its node.
#[derive(Clone, Copy)]
pub(super) struct PlacedInstance<'a> {
    pub(super) node: &'a Arc<Node>,
    /// The node's own checks.
    pub(super) above: &'a [Arc<Check>],
    pub(super) service: &'a Arc<Service>,
    /// The instance's own checks.
    pub(super) own: &'a [Arc<Check>],
}

impl PlacedInstance<'_> {
    pub(super) fn with_checks(self) -> Instance {
        Instance {
            node: self.node.clone(),
            service: self.service.clone(),
            checks: [self.above, self.own].concat(),
        }
    }

    pub(super) fn without_checks(self) -> Instance {
        Instance {
            node: self.node.clone(),
            service: self.service.clone(),
            checks: Vec::new(),
        }
    }
}

/// The instances of a service with their nodes and checks. Each node is looked up once.
pub(super) fn seats<'a>(
    state: &'a State,
    name: &'a str,
) -> impl Iterator<Item = PlacedInstance<'a>> {
    seats_at(state, name, None)
}

/// Like `seats`, restricted to `place` if given.
pub(super) fn seats_at<'a>(
    state: &'a State,
    name: &'a str,
    place: Option<&'a ChangedPlace>,
) -> impl Iterator<Item = PlacedInstance<'a>> {
    let mut last: Option<PlacedInstance<'a>> = None;
    state
        .services()
        .named_with_checks(name, place)
        .filter_map(move |(service, own)| {
            visited(1);
            let (node, above) = match last {
                Some(last) if last.service.folded_node() == service.folded_node() => {
                    (last.node, last.above)
                }
                Some(_) | None => state.nodes().with_checks(service.folded_node())?,
            };
            last = Some(PlacedInstance {
                node,
                above,
                service,
                own,
            });
            last
        })
}

/// A node by name or id, with the instances that match the filter.
pub(super) fn node(
    state: &State,
    text: &str,
    choice: &RowFilter,
    visible: &dyn VisibleRows,
) -> Answer {
    let chooser = choice.ready(RowShape::Services);
    let skipped = SkippedRows::default();
    let rows = state
        .nodes()
        .find_among(text, |node| visible.has_node(node))
        .map(|node| {
            let folded = fold(node.spec.name.as_str());
            let services = state
                .services()
                .on(&folded)
                .inspect(|_| visited(1))
                .filter(|service| chooser.takes_service(service))
                .filter(|service| skipped.keeps(visible.has_service(service)))
                .cloned()
                .collect();
            NodeServices {
                node: node.clone(),
                services,
            }
        });
    skipped.answer(state.nodes().marks_of_found(text), Rows::NodeServices(rows))
}

/// The first node at an address; if there is none, the first instance with that address of its own.
pub(super) fn at_address(state: &State, address: IpAddr, visible: &dyn VisibleRows) -> Answer {
    let marks = IndexMarks::at(state.nodes().index().max(state.services().index()));
    if let Some(node) = state
        .nodes()
        .all_at_address(address)
        .find(|node| visible.has_node(node))
    {
        return Answer::new(marks, Rows::Nodes(vec![node.clone()]));
    }
    let instance = state
        .services()
        .all_at_address(address)
        .find_map(|service| {
            let node = state
                .nodes()
                .at(service.folded_node())
                .filter(|node| visible.has_instance(node, service))?
                .clone();
            Some(Instance {
                node,
                service: service.clone(),
                checks: Vec::new(),
            })
        });
    Answer::new(marks, Rows::Instances(instance.into_iter().collect()))
}

/// One of the nodes whose names end with a dot and `name`.
pub(super) fn node_below(state: &State, name: &str, visible: &dyn VisibleRows) -> Answer {
    let nodes = state.nodes();
    Answer::new(
        IndexMarks::at(nodes.index()),
        Rows::Nodes(
            nodes
                .all_below(name)
                .find(|node| visible.has_node(node))
                .cloned()
                .into_iter()
                .collect(),
        ),
    )
}

/// A node with its instances and checks.
pub(super) fn whole_node(state: &State, name: &str, visible: &dyn VisibleRows) -> Answer {
    let folded = fold(name);
    let skipped = SkippedRows::default();

    let node = state.nodes().at(&folded);
    let rows = node.and_then(|node| whole_of(state, node, visible, &skipped));
    skipped.answer(state.nodes().marks_of_whole(&folded), Rows::WholeNode(rows))
}

/// Every node with its instances and checks.
pub(super) fn whole(state: &State, visible: &dyn VisibleRows) -> Answer {
    let index = state
        .nodes()
        .index()
        .max(state.services().index())
        .max(state.checks().index());
    let skipped = SkippedRows::default();

    let nodes = state.nodes().iter();
    let rows = nodes.filter_map(|node| whole_of(state, node, visible, &skipped));
    skipped.answer(IndexMarks::at(index), Rows::WholeNodes(rows.collect()))
}

fn whole_of(
    state: &State,
    node: &Arc<Node>,
    visible: &dyn VisibleRows,
    skipped: &SkippedRows,
) -> Option<WholeNode> {
    visited(1);
    if !skipped.keeps(visible.has_node(node)) {
        return None;
    }

    let folded = fold(node.spec.name.as_str());
    let services = state.services().on(&folded).inspect(|_| visited(1));
    let services = services.filter(|service| skipped.keeps(visible.has_service(service)));
    let checks = state.checks().on(&folded).inspect(|_| visited(1));
    let checks = checks.filter(|check| skipped.keeps(visible.has_check(check)));

    Some(WholeNode {
        node: node.clone(),
        services: services.cloned().collect(),
        checks: checks.cloned().collect(),
    })
}
