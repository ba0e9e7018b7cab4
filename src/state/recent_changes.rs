//! Recent changes of the catalog and of each large service, so that long lists can be updated without a scan.

use super::State;
use muster_model::simulation::bound;
use muster_model::{Index, Topic, Touched};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Below this many rows, a scan takes a fraction of the time of a write.
const LARGE_FROM: usize = 128;
/// Once one row in this many has changed, a scan is as fast as an incremental update.
const ROWS_PER_CHANGE: usize = 32;
/// Minimum and maximum changes per generation. A chain is dropped recursively, so it must stay short.
const GENERATION: (usize, usize) = (16, 1_024);

/// Whether changes are tracked for a service or catalog with this many rows.
pub fn is_large(rows: usize) -> bool {
    rows >= bound("shared-answer", LARGE_FROM, 1)
}

/// A changed instance, or a whole changed node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangedPlace {
    /// The node's name in lower case.
    pub node: Arc<str>,
    /// `None` for the whole node.
    pub id: Option<Arc<str>>,
}

/// A state's position in the change log of a service or of the catalog.
#[derive(Debug, Clone)]
pub struct ChangeCursor {
    /// Indexes of the last restore and the last change.
    position: (Index, Index),
    recent: RecentChanges,
}

impl ChangeCursor {
    /// Rises with every change.
    pub fn position(&self) -> (Index, Index) {
        self.position
    }

    /// The differences from `other`, deduplicated and ordered by node and ID. `None` if some are no longer tracked.
    /// `other` may be older, since readers on different threads can take views out of order.
    pub fn changes_to(&self, other: &ChangeCursor) -> Option<Vec<ChangedPlace>> {
        let (older, newer) = if self.position < other.position {
            (self, other)
        } else {
            (other, self)
        };
        let ((old_restore, old_index), (restore, index)) = (older.position, newer.position);
        // Indexes are not comparable across a restore.
        if old_restore != restore {
            return None;
        }
        if old_index == index {
            Some(Vec::new())
        } else {
            newer.recent.after(old_index)
        }
    }
}

impl State {
    /// A cursor over changes to a service's instances, their nodes and the checks of both.
    pub fn service_cursor(&self, name: &str) -> ChangeCursor {
        let position = (
            self.restored_at(),
            self.services.marks_of_health(name).index,
        );
        ChangeCursor {
            position,
            recent: self.services.recent_changes(name),
        }
    }

    /// A cursor over changes to the whole catalog, at node granularity.
    pub fn catalog_cursor(&self) -> ChangeCursor {
        ChangeCursor {
            position: (self.restored_at(), self.last_catalog_change()),
            recent: self.recent.clone(),
        }
    }

    pub(super) fn last_catalog_change(&self) -> Index {
        self.nodes
            .index
            .max(self.services.index)
            .max(self.checks.index)
    }

    /// Records the nodes touched by the command at `index`. `previous` is the index of the catalog's previous change.
    pub(super) fn note_changed_nodes(&mut self, previous: Index, index: Index, touched: &Touched) {
        let mut last = None;
        for topic in touched.topics() {
            if let Topic::Node(node) | Topic::NodeChecks(node) = topic
                && last != Some(node)
            {
                let rows = self.nodes.len() + self.services.len() + self.checks.len();
                // For every node after the first, the previous change is this command.
                self.recent.note(
                    rows,
                    if last.replace(node).is_some() {
                        index
                    } else {
                        previous
                    },
                    index,
                    node,
                    None,
                );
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

/// Always equal: the log is not in snapshots and affects no result.
impl PartialEq for RecentChanges {
    fn eq(&self, _: &RecentChanges) -> bool {
        true
    }
}

impl RecentChanges {
    /// Records a change at `index` to a set of `rows` rows that last changed at `previous`.
    pub(super) fn note(
        &mut self,
        rows: usize,
        previous: Index,
        index: Index,
        node: &Arc<str>,
        id: Option<&str>,
    ) {
        // A newly added name has no previous change, though it may have had other instances earlier.
        if !is_large(rows) || previous == 0 {
            self.0 = None;
            return;
        }
        let empty = Generation {
            after: previous,
            newest: None,
            len: 0,
        };
        let both = self.0.get_or_insert_with(|| {
            Arc::new(Generations {
                younger: empty.clone(),
                older: empty.clone(),
            })
        });
        let Generations { younger, older } = Arc::make_mut(both);
        if younger.len >= (rows / ROWS_PER_CHANGE).clamp(GENERATION.0, GENERATION.1) {
            *older = std::mem::replace(younger, empty);
        }
        let place = ChangedPlace {
            node: node.clone(),
            id: id.map(Arc::from),
        };
        younger.newest = Some(Arc::new(ChainedChange {
            index,
            place,
            before: younger.newest.take(),
        }));
        younger.len += 1;
    }

    fn after(&self, index: Index) -> Option<Vec<ChangedPlace>> {
        let Generations { younger, older } =
            self.0.as_deref().filter(|both| both.older.after <= index)?;
        let chains = [younger, older].map(|chain| {
            std::iter::successors(chain.newest.as_deref(), |change| change.before.as_deref())
        });
        let changes = chains
            .into_iter()
            .flatten()
            .take_while(|change| change.index > index);
        let mut places: Vec<_> = changes
            .map(|change| &change.place)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .cloned()
            .collect();
        // A whole node sorts before its instances.
        places.dedup_by(|later, earlier| earlier.id.is_none() && earlier.node == later.node);
        Some(places)
    }
}
