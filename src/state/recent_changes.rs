//! Where the catalog, and each large service, changed lately. With that a long list is updated without a scan.

use super::State;
use crate::model::simulation::bound;
use crate::model::{Index, Topic, Touched};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Fewer rows are scanned in a small part of the time that a write takes.
const LARGE_FROM: usize = 128;
/// After changes to one row in so many, a scan is as quick as an update.
const ROWS_PER_CHANGE: usize = 32;
/// The least and the most changes in one generation. A chain is dropped by recursion, so it must stay short.
const GENERATION: (usize, usize) = (16, 1_024);

/// Whether the changes of a service or catalog with so many rows are remembered.
pub fn is_large(rows: usize) -> bool {
    rows >= bound("shared-answer", LARGE_FROM, 1)
}

/// An instance that came, changed or went, or all that is on one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangedPlace {
    /// The node's name in lower case.
    pub node: Arc<str>,
    /// `None` for the whole node.
    pub id: Option<Arc<str>>,
}

/// Where one state stands among the changes of a service, or of the catalog.
#[derive(Debug, Clone)]
pub struct ChangeCursor {
    /// The last restore, and the last change.
    position: (Index, Index),
    recent: RecentChanges,
}

impl ChangeCursor {
    /// Rises with every change.
    pub fn position(&self) -> (Index, Index) {
        self.position
    }

    /// What differs at `other`, by node and ID, and nothing twice. `None` if some of it is forgotten. `other` may be
    /// the older: readers on two threads do not take their views in order.
    pub fn changes_to(&self, other: &ChangeCursor) -> Option<Vec<ChangedPlace>> {
        let (older, newer) = if self.position < other.position { (self, other) } else { (other, self) };
        let ((old_restore, old_index), (restore, index)) = (older.position, newer.position);
        // Indexes from before a restore say nothing about what came after it.
        if old_restore != restore {
            return None;
        }
        if old_index == index { Some(Vec::new()) } else { newer.recent.after(old_index) }
    }
}

impl State {
    /// Among the changes of a service's instances, their nodes and the checks of both.
    pub fn service_cursor(&self, name: &str) -> ChangeCursor {
        let position = (self.restored_at(), self.services.marks_of_health(name).index);
        ChangeCursor { position, recent: self.services.recent_changes(name) }
    }

    /// Among the changes of all nodes, instances and checks. It tells whole nodes only.
    pub fn catalog_cursor(&self) -> ChangeCursor {
        ChangeCursor { position: (self.restored_at(), self.last_catalog_change()), recent: self.recent.clone() }
    }

    pub(super) fn last_catalog_change(&self) -> Index {
        self.nodes.index.max(self.services.index).max(self.checks.index)
    }

    /// Notes the nodes that the command at `index` has touched. Before it the catalog last changed at `previous`.
    pub(super) fn note_changed_nodes(&mut self, previous: Index, index: Index, touched: &Touched) {
        let mut last = None;
        for topic in touched.topics() {
            if let Topic::Node(node) | Topic::NodeChecks(node) = topic
                && last != Some(node)
            {
                let rows = self.nodes.len() + self.services.len() + self.checks.len();
                // For a second node, the change before is this command's own.
                self.recent.note(rows, if last.replace(node).is_some() { index } else { previous }, index, node, None);
            }
        }
    }
}

/// The last changes of one service, or of the catalog. Clones share them.
///
/// They form two chains, or generations. When the younger is full, the older is dropped.
#[derive(Debug, Clone, Default)]
pub(super) struct RecentChanges(Option<Arc<Generations>>);

#[derive(Debug, Clone)]
struct Generations {
    younger: Generation,
    older: Generation,
}

#[derive(Debug, Clone)]
struct Generation {
    /// The last change before this generation began.
    after: Index,
    newest: Option<Arc<ChainedChange>>,
    len: usize,
}

#[derive(Debug)]
struct ChainedChange {
    index: Index,
    place: ChangedPlace,
    before: Option<Arc<ChainedChange>>,
}

/// Snapshots leave them out, and no answer depends on them: two states are equal whatever they remember.
impl PartialEq for RecentChanges {
    fn eq(&self, _: &RecentChanges) -> bool {
        true
    }
}

impl RecentChanges {
    /// Notes a change at `index` among so many `rows`, which last changed at `previous`.
    pub(super) fn note(&mut self, rows: usize, previous: Index, index: Index, node: &Arc<str>, id: Option<&str>) {
        // A name that has just come has no previous change. It may have had other instances before it went.
        if !is_large(rows) || previous == 0 {
            self.0 = None;
            return;
        }
        let empty = Generation { after: previous, newest: None, len: 0 };
        let both = self.0.get_or_insert_with(|| Arc::new(Generations { younger: empty.clone(), older: empty.clone() }));
        let Generations { younger, older } = Arc::make_mut(both);
        if younger.len >= (rows / ROWS_PER_CHANGE).clamp(GENERATION.0, GENERATION.1) {
            *older = std::mem::replace(younger, empty);
        }
        let place = ChangedPlace { node: node.clone(), id: id.map(Arc::from) };
        younger.newest = Some(Arc::new(ChainedChange { index, place, before: younger.newest.take() }));
        younger.len += 1;
    }

    fn after(&self, index: Index) -> Option<Vec<ChangedPlace>> {
        let Generations { younger, older } = self.0.as_deref().filter(|both| both.older.after <= index)?;
        let chains = [younger, older].map(|chain| std::iter::successors(chain.newest.as_deref(), |change| change.before.as_deref()));
        let changes = chains.into_iter().flatten().take_while(|change| change.index > index);
        let mut places: Vec<_> = changes.map(|change| &change.place).collect::<BTreeSet<_>>().into_iter().cloned().collect();
        // A whole node sorts before its instances.
        places.dedup_by(|later, earlier| earlier.id.is_none() && earlier.node == later.node);
        Some(places)
    }
}
