//! Incrementally maintains the result of a [`NodeScan`] by revisiting only the nodes that changed.
//!
//! Example: a client watches `catalog/services?node-meta=rack:7` among 100,000 instances. A registration refilters only
//! the instances of its node; the other nodes' contributions are cached.

use super::definitions::DefinitionMask;
use super::filter::filter_rows;
use crate::{Answer, NodeScan, RowFilter, RowShape, Rows, SharedRows};
use imbl::{OrdMap, OrdSet};
use muster_acl::{Resource, Rights};
use muster_model::heap_size::{HeapSize, arc_bytes};
use muster_model::simulation::reached;
use muster_state::State;
use muster_state::nodes::Node;
use muster_state::recent_changes::ChangeCursor;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Limit on tracked nodes with hidden rows. One suffices to flag the result, and a token may see only one node of
/// 20,000.
const MAX_HIDING: usize = 64;

/// One reader's result for one query, with each node's contribution. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct AnswerByNode {
    /// The state that the result reflects, and its rows. `None` before the first update.
    shown: Option<(ChangeCursor, SharedRows)>,
    /// Contributions by node; empty ones are omitted.
    parts: OrdMap<Arc<str>, Arc<Rows>>,
    /// Reference counts of each service name (no tag) and of each name and tag pair.
    names: OrdMap<(Arc<str>, Option<Arc<str>>), isize>,
    /// Nodes with rows that the reader may not see.
    hiding: OrdSet<Arc<str>>,
    /// Whether untracked nodes may have hidden rows too.
    more_may_hide: bool,
    /// The memory of the contributions and their keys.
    part_bytes: usize,
}

impl AnswerByNode {
    /// Returns the same result as [`answer_for`](super::answer_for), and the number of rows visited. `scan` and
    /// `rights` must not change between calls.
    pub fn update(
        &mut self,
        scan: NodeScan<'_>,
        state: &State,
        rights: &Rights,
    ) -> (Answer, usize) {
        let cursor = scan.cursor(state);
        let changed = self.changed_nodes(&cursor);
        if !reached("updated-answer", changed.is_some()) {
            *self = AnswerByNode::default();
        }
        // Whether rows are hidden must not depend on the filter, or they could be read by guessing.
        let all = RowFilter {
            health: scan.choice.health,
            ..RowFilter::default()
        };
        let (chooser, all) = (
            scan.choice.ready(scan.shape()),
            (!rights.reads_catalog() && !rights.is_anonymous()).then(|| all.ready(scan.shape())),
        );
        let (mut visited, mut rows) = (0, self.shown.take().map(|(_, rows)| rows));
        for node in changed.unwrap_or_else(|| scan.nodes(state)) {
            let (mut taken, seen) = scan.rows_of(state, &node, &chooser);
            filter_rows(&mut taken, rights);
            DefinitionMask::new(state, rights).apply(&mut taken);
            // Names carry no node, and the filter has looked at the instances behind them.
            let is_hidden =
                |row: &Arc<Node>| !rights.allows(Resource::Node.read(), row.spec.name.as_str());
            let has_hidden_names = matches!(taken, Rows::ServiceNames(_))
                && state.nodes().at(&node).is_some_and(is_hidden);
            if has_hidden_names {
                taken = Rows::ServiceNames(Vec::new());
            }
            if let Some(all) = &all {
                self.note_hiding(&node, || {
                    let mut rows = scan.rows_of(state, &node, all).0;
                    has_hidden_names && rows.count() > 0 || filter_rows(&mut rows, rights)
                });
            }
            let rows_differ = self.replace(node, taken);
            (visited, rows) = (visited + seen, rows.filter(|_| !rows_differ));
        }
        if self.hiding.is_empty() && self.more_may_hide {
            // `shown` is now `None`, so this scans all nodes.
            return self.update(scan, state, rights);
        }
        let rows = rows.unwrap_or_else(|| self.joined(scan.shape()).into());
        self.shown = Some((cursor, rows.clone()));
        (
            Answer {
                marks: scan.marks(state).at_least(rights.changed_at()),
                rows,
                filtered: !self.hiding.is_empty(),
            },
            visited,
        )
    }

    /// Memory use in bytes.
    pub fn bytes(&self) -> usize {
        let tables = table_bytes(&self.parts) + table_bytes(&self.names);
        let hiding = tree_bytes::<Arc<str>>(self.hiding.len())
            + self.hiding.iter().map(Arc::heap_size).sum::<usize>();
        // They are the result's rows, unless an equal list has taken their place there.
        let shown = self.shown.as_ref().map_or(0, |(_, rows)| rows.heap_bytes());

        size_of::<AnswerByNode>() + tables + self.part_bytes + hiding + shown
    }

    fn changed_nodes(&self, cursor: &ChangeCursor) -> Option<BTreeSet<Arc<str>>> {
        Some(
            self.shown
                .as_ref()?
                .0
                .changes_to(cursor)?
                .into_iter()
                .map(|place| place.node)
                .collect(),
        )
    }

    fn note_hiding(&mut self, node: &Arc<str>, hides_rows: impl FnOnce() -> bool) {
        self.hiding.remove(node);
        if self.hiding.len() >= MAX_HIDING {
            self.more_may_hide = true;
        } else if hides_rows() {
            self.hiding.insert(node.clone());
        }
    }

    /// Replaces a node's contribution. Returns whether the result's rows may have changed.
    fn replace(&mut self, node: Arc<str>, part: Rows) -> bool {
        let (old, new) = (
            self.parts.get(&node).cloned(),
            (part.count() > 0).then(|| Arc::new(part)),
        );
        if old == new {
            return false;
        }
        let bytes_of = |part: &Option<Arc<Rows>>| {
            let fixed = node.heap_size() + arc_bytes(size_of::<Rows>());
            part.as_ref().map_or(0, |part| fixed + part.pointer_bytes())
        };
        self.part_bytes = self.part_bytes + bytes_of(&new) - bytes_of(&old);

        // Count the new rows first, so that a name that stays never drops to zero.
        let rows_differ = [(&new, 1), (&old, -1)].map(|(part, step)| {
            part.as_ref()
                .is_some_and(|part| self.count_names(part, step))
        });
        match new {
            Some(part) => self.parts.insert(node, part),
            None => self.parts.remove(&node),
        };
        rows_differ.contains(&true)
    }

    /// Adjusts the counts. Returns whether a name or tag appeared or disappeared; `true` for other kinds of rows.
    fn count_names(&mut self, rows: &Rows, step: isize) -> bool {
        let Rows::ServiceNames(names) = rows else {
            return true;
        };
        let before = self.names.len();
        for (name, tags) in names {
            for key in tags
                .iter()
                .cloned()
                .map(Some)
                .chain([None])
                .map(|tag| (name.clone(), tag))
            {
                match self.names.get(&key).unwrap_or(&0) + step {
                    0 => self.names.remove(&key),
                    count => self.names.insert(key, count),
                };
            }
        }
        self.names.len() != before
    }

    fn joined(&self, shape: RowShape) -> Rows {
        let (mut nodes, mut checks, mut names) =
            (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
        if shape == RowShape::CatalogServices {
            self.names
                .keys()
                .for_each(|(name, tag)| names.entry(name.clone()).or_default().extend(tag.clone()));
            return Rows::ServiceNames(names.into_iter().collect());
        }
        for part in self.parts.values() {
            match &**part {
                Rows::Nodes(rows) => nodes.extend_from_slice(rows),
                Rows::Checks(rows) => checks.extend_from_slice(rows),
                _ => {}
            }
        }
        if shape == RowShape::Nodes {
            Rows::Nodes(nodes)
        } else {
            Rows::Checks(checks)
        }
    }
}

fn table_bytes<K, V>(table: &OrdMap<K, V>) -> usize {
    tree_bytes::<(K, V)>(table.len())
}

/// The nodes of one of `imbl`'s trees. A leaf has room for 16 items and is at least half full.
fn tree_bytes<T>(items: usize) -> usize {
    let leaves = items.div_ceil(8);
    let branches = leaves.saturating_sub(1).div_ceil(7);
    (leaves + branches) * arc_bytes(17 * size_of::<T>()) + branches * 17 * size_of::<usize>()
}
