//! What may be different about one service between two states of a cluster.

use super::Services;
use crate::state::State;
use crate::state::node_key::folded;
use crate::state::nodes::Nodes;
use crate::state::order::Ordered;
use imbl::ordmap::DiffItem;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The nodes on which anything changed, and a service's instances there.
#[derive(Debug)]
pub struct ChangedNodes {
    /// In lower case.
    pub names: BTreeSet<Arc<str>>,
    /// Has all marks, but [`Services::named`] finds only the instances on these nodes.
    pub state: State,
    /// How many instances that is.
    pub instances: usize,
}

impl State {
    /// Compares with the nodes of another state, older or newer, without visiting what the two share. A node's marks
    /// move with each of its instances and checks. `None` if there are more than `most` such nodes or instances.
    pub fn changed_nodes(&self, other: &Nodes, service: &str, most: usize) -> Option<ChangedNodes> {
        let differences = other.rows.diff(&self.nodes.rows).take(most + 1);
        let names: BTreeSet<Arc<str>> = differences
            .map(|(DiffItem::Add(name, _) | DiffItem::Remove(name, _) | DiffItem::Update { new: (name, _), .. })| name.clone())
            .collect();
        let service = folded(service);
        let on_nodes = names.iter().flat_map(|node| {
            let from = self.services.by_name.from((&service, node, ""));
            from.take_while(|seat| **seat.row.folded_name() == *service && seat.row.folded_node() == &**node)
        });
        let seats: Vec<_> = on_nodes.take(most + 1).collect();
        if names.len().max(seats.len()) > most {
            return None;
        }
        let (instances, mut by_name) = (seats.len(), Ordered::default());
        for seat in seats {
            by_name.put(seat.clone());
        }
        Some(ChangedNodes { names, state: State { services: Services { by_name, ..self.services.clone() }, ..self.clone() }, instances })
    }
}
