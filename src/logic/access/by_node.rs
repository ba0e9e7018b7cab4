//! Keeps the answer to a [`NodeScan`] current by looking only at the nodes that changed.
//!
//! Example: somebody watches `catalog/services?node-meta=rack:7` among 100,000 instances. When one is registered, the
//! instances of its node are filtered again. What all other nodes gave is remembered.

use super::filter::filter_rows;
use crate::acl::Rights;
use crate::logic::query::{Answer, NodeScan, ROW_BYTES, RowFilter, RowShape, Rows, SharedRows};
use crate::model::simulation::reached;
use crate::state::State;
use crate::state::recent_changes::ChangeCursor;
use imbl::OrdMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The answer to one query for one reader, and what each node gave to it. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct AnswerByNode {
    /// The state that it shows, and the rows for that. `None` before the first answer.
    shown: Option<(ChangeCursor, SharedRows)>,
    /// Only of nodes that give or hide something.
    parts: OrdMap<Arc<str>, Arc<NodePart>>,
    /// How many instances have each name (without a tag), and each name with each tag.
    names: OrdMap<(Arc<str>, Option<Arc<str>>), isize>,
    hiding_nodes: usize,
    rows_in_parts: usize,
}

#[derive(Debug, PartialEq)]
struct NodePart {
    rows: Rows,
    hides_rows: bool,
}

impl AnswerByNode {
    /// About how many rows an update to `state` goes through. Counting stops at `most`.
    pub fn rows_to_visit(&self, scan: NodeScan<'_>, state: &State, most: usize) -> usize {
        let Some(nodes) = self.changed_nodes(&scan.cursor(state)) else { return most };
        let on_node = |node| state.services().on(node).map(drop).chain(state.checks().on(node).map(drop));
        nodes.iter().flat_map(|node| on_node(node)).take(most).count() + self.shown.as_ref().map_or(0, |(_, rows)| rows.count())
    }

    /// What [`answer_for`](super::answer_for) gives, and how many rows were visited. `scan` and `rights` must be the
    /// same each time.
    pub fn update(&mut self, scan: NodeScan<'_>, state: &State, rights: &Rights) -> (Answer, usize) {
        let cursor = scan.cursor(state);
        let changed = self.changed_nodes(&cursor);
        if !reached("updated-answer", changed.is_some()) {
            *self = AnswerByNode::default();
        }
        // Whether rows are hidden must not depend on the filter, or they could be read by guessing.
        let all = RowFilter { health: scan.choice.health, ..RowFilter::default() };
        let (chooser, all) =
            (scan.choice.ready(scan.shape()), (!rights.reads_catalog() && !rights.is_anonymous()).then(|| all.ready(scan.shape())));
        let (mut visited, mut rows) = (0, self.shown.take().map(|(_, rows)| rows));
        for node in changed.unwrap_or_else(|| scan.nodes(state)) {
            let (mut taken, seen) = scan.rows_of(state, &node, &chooser);
            filter_rows(&mut taken, rights);
            let hides_rows = all.as_ref().is_some_and(|all| filter_rows(&mut scan.rows_of(state, &node, all).0, rights));
            let rows_differ = self.replace(node, NodePart { rows: taken, hides_rows });
            (visited, rows) = (visited + seen, rows.filter(|_| !rows_differ));
        }
        let rows = rows.unwrap_or_else(|| self.joined(scan.shape()).into());
        self.shown = Some((cursor, rows.clone()));
        (Answer { marks: scan.marks(state).at_least(rights.changed_at()), rows, filtered: self.hiding_nodes > 0 }, visited)
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        self.parts.len() * (size_of::<NodePart>() + ROW_BYTES) + (self.rows_in_parts + self.names.len()) * ROW_BYTES
    }

    fn changed_nodes(&self, cursor: &ChangeCursor) -> Option<BTreeSet<Arc<str>>> {
        Some(self.shown.as_ref()?.0.changes_to(cursor)?.into_iter().map(|place| place.node).collect())
    }

    /// Whether the rows of the answer may be others now.
    fn replace(&mut self, node: Arc<str>, part: NodePart) -> bool {
        let new = (part.hides_rows || part.rows.count() > 0).then(|| Arc::new(part));
        let old = self.parts.get(&node).cloned();
        if old == new {
            return false;
        }
        let [(old_hiding, old_rows), (hiding, rows)] =
            [&old, &new].map(|part| part.as_ref().map_or((0, 0), |part| (usize::from(part.hides_rows), part.rows.count())));
        self.hiding_nodes = self.hiding_nodes + hiding - old_hiding;
        self.rows_in_parts = self.rows_in_parts + rows - old_rows;
        // The new ones first, so that a name which stays never seems to go.
        let rows_differ = [(&new, 1), (&old, -1)].map(|(part, step)| part.as_ref().is_some_and(|part| self.count_names(&part.rows, step)));
        match new {
            Some(part) => self.parts.insert(node, part),
            None => self.parts.remove(&node),
        };
        rows_differ.contains(&true)
    }

    /// Whether a name or tag came or went; `true` for rows of other kinds.
    fn count_names(&mut self, rows: &Rows, step: isize) -> bool {
        let Rows::ServiceNames(names) = rows else { return true };
        let before = self.names.len();
        for (name, tags) in names {
            for key in tags.iter().cloned().map(Some).chain([None]).map(|tag| (name.clone(), tag)) {
                match self.names.get(&key).unwrap_or(&0) + step {
                    0 => self.names.remove(&key),
                    count => self.names.insert(key, count),
                };
            }
        }
        self.names.len() != before
    }

    fn joined(&self, shape: RowShape) -> Rows {
        let (mut nodes, mut checks, mut names) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
        if shape == RowShape::CatalogServices {
            self.names.keys().for_each(|(name, tag)| names.entry(name.clone()).or_default().extend(tag.clone()));
            return Rows::ServiceNames(names.into_iter().collect());
        }
        for part in self.parts.values() {
            match &part.rows {
                Rows::Nodes(rows) => nodes.extend_from_slice(rows),
                Rows::Checks(rows) => checks.extend_from_slice(rows),
                _ => {}
            }
        }
        if shape == RowShape::Nodes { Rows::Nodes(nodes) } else { Rows::Checks(checks) }
    }
}
