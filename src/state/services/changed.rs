//! Where a large service changed lately, so that a list of its instances can be updated without a scan.

use crate::model::Index;
use crate::model::simulation::bound;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Fewer instances are scanned in a small part of the time that a write takes.
const LARGE_FROM: usize = 128;
/// After changes to one instance in so many, a scan is as quick as an update.
const INSTANCES_PER_CHANGE: usize = 32;
/// The least and the most changes in one generation. A chain is dropped by recursion, so it must stay short.
const GENERATION: (usize, usize) = (16, 1_024);

/// Whether the changes of a service with so many instances are remembered.
pub fn is_large(instances: usize) -> bool {
    instances >= bound("shared-answer", LARGE_FROM, 1)
}

/// An instance that came, changed or went, or all instances of a service on one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangedPlace {
    /// The node's name in lower case.
    pub node: Arc<str>,
    /// `None` if the node itself or one of its own checks changed.
    pub id: Option<Arc<str>>,
}

/// The last changes of one service. Clones share them.
///
/// They form two chains, or generations. When the younger is full, the older is dropped.
#[derive(Debug, Clone, Default)]
pub struct RecentChanges(Option<Arc<Generations>>);

#[derive(Debug, Clone)]
struct Generations {
    younger: Generation,
    older: Generation,
}

#[derive(Debug, Clone)]
struct Generation {
    /// The service's last change before this generation began.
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
    /// Notes a change at `index` of a service that has so many `instances` now, and last changed at `previous`.
    pub(super) fn note(&mut self, instances: usize, previous: Index, index: Index, node: &Arc<str>, id: Option<&str>) {
        // A name that has just come has no previous change. It may have had other instances before it went.
        if !is_large(instances) || previous == 0 {
            self.0 = None;
            return;
        }
        let empty = Generation { after: previous, newest: None, len: 0 };
        let both = self.0.get_or_insert_with(|| Arc::new(Generations { younger: empty.clone(), older: empty.clone() }));
        let Generations { younger, older } = Arc::make_mut(both);
        if younger.len >= (instances / INSTANCES_PER_CHANGE).clamp(GENERATION.0, GENERATION.1) {
            *older = std::mem::replace(younger, empty);
        }
        let place = ChangedPlace { node: node.clone(), id: id.map(Arc::from) };
        younger.newest = Some(Arc::new(ChainedChange { index, place, before: younger.newest.take() }));
        younger.len += 1;
    }

    /// What changed after `index`, by node and ID, and nothing twice. `None` if some of it is forgotten.
    pub fn after(&self, index: Index) -> Option<Vec<ChangedPlace>> {
        let Generations { younger, older } = self.0.as_deref().filter(|both| both.older.after <= index)?;
        let chains = [younger, older].map(|chain| std::iter::successors(chain.newest.as_deref(), |change| change.before.as_deref()));
        let changes = chains.into_iter().flatten().take_while(|change| change.index > index);
        let mut places: Vec<_> = changes.map(|change| &change.place).collect::<BTreeSet<_>>().into_iter().cloned().collect();
        // A whole node sorts before its instances.
        places.dedup_by(|later, earlier| earlier.id.is_none() && earlier.node == later.node);
        Some(places)
    }
}
