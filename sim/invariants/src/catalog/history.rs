//! The catalog at every index according to the log, and when each server applied that index.

use super::observed::CatalogWrite;
use super::reference::{Catalog, CatalogNode};
use muster_checker::Nanos;
use muster_model::Index;
use sim_plan::catalog::Subject;
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A node before and after a change; `None`: it is not there.
type Pair = (Option<Arc<CatalogNode>>, Option<Arc<CatalogNode>>);

struct CatalogStep {
    index: Index,
    /// The catalog after this command.
    catalog: Catalog,
    /// The nodes that the command changed.
    changed: Vec<Pair>,
}

/// The catalog's history.
pub struct History {
    start: Catalog,
    steps: Vec<CatalogStep>,
    first_applied: BTreeMap<Index, Nanos>,
    /// Each server's applied index over time. Both values increase.
    progress: BTreeMap<HostId, Vec<(Nanos, Index)>>,
}

impl History {
    /// Replays the applied commands. The first record of each index counts.
    pub fn of(applied: &[CatalogWrite]) -> History {
        let mut entries: BTreeMap<Index, &CatalogWrite> = BTreeMap::new();
        let mut first_applied: BTreeMap<Index, Nanos> = BTreeMap::new();
        let mut progress: BTreeMap<HostId, Vec<(Nanos, Index)>> = BTreeMap::new();
        for entry in applied {
            entries.entry(entry.index).or_insert(entry);
            let first = first_applied.entry(entry.index).or_insert(entry.at);
            *first = entry.at.min(*first);
            let line = progress.entry(entry.server).or_default();
            // A restarted server applies some entries again.
            if line.last().is_none_or(|(_, index)| *index < entry.index) {
                line.push((entry.at, entry.index));
            }
        }
        let mut catalog = Catalog::default();
        let mut steps = Vec::new();
        for (index, entry) in entries {
            if let Some(command) = &entry.command {
                let before = catalog.clone();
                catalog.apply(command);
                let changed = difference(&before, &catalog);
                if !changed.is_empty() {
                    steps.push(CatalogStep {
                        index,
                        catalog: catalog.clone(),
                        changed,
                    });
                }
            }
        }
        History {
            start: Catalog::default(),
            steps,
            first_applied,
            progress,
        }
    }

    /// Every state but the empty one, by its index.
    pub fn states(&self) -> impl Iterator<Item = (Index, &Catalog)> {
        self.steps.iter().map(|step| (step.index, &step.catalog))
    }

    /// The catalog at an index.
    pub fn at(&self, index: Index) -> &Catalog {
        match self.steps.partition_point(|step| step.index <= index) {
            0 => &self.start,
            n => &self.steps[n - 1].catalog,
        }
    }

    /// Whether a row that the result depends on changed in `after + 1..=to`.
    pub fn is_grounded(&self, subject: &Subject, after: Index, to: Index) -> bool {
        let later = &self.steps[self.steps.partition_point(|step| step.index <= after)..];
        let steps = later.iter().take_while(|step| step.index <= to);

        steps
            .flat_map(|step| &step.changed)
            .any(|pair| grounds_differ(pair, subject))
    }

    /// When an index was first applied anywhere.
    pub fn first_applied(&self, index: Index) -> Option<Nanos> {
        self.first_applied.get(&index).copied()
    }

    /// When `server` reached `index`; `Nanos::MAX` if never.
    pub fn applied_at(&self, server: HostId, index: Index) -> Nanos {
        let line = self.progress.get(&server).map_or(&[][..], Vec::as_slice);
        line.get(line.partition_point(|(_, applied)| *applied < index))
            .map_or(Nanos::MAX, |(at, _)| *at)
    }

    /// The applied index of `server` at a time.
    pub fn reached(&self, server: HostId, at: Nanos) -> Index {
        let line = self.progress.get(&server).map_or(&[][..], Vec::as_slice);
        match line.partition_point(|(when, _)| *when <= at) {
            0 => 0,
            n => line[n - 1].1,
        }
    }
}

fn grounds_differ<'a>((before, after): &'a Pair, subject: &Subject) -> bool {
    let ground = |catalog_node: &'a Option<Arc<CatalogNode>>| {
        catalog_node
            .as_ref()
            .map(|catalog_node| catalog_node.ground(subject))
            .filter(|ground| !ground.is_empty())
    };
    ground(before) != ground(after)
}

fn difference(before: &Catalog, after: &Catalog) -> Vec<Pair> {
    let names: BTreeSet<&String> = before.nodes.keys().chain(after.nodes.keys()).collect();
    let pair = |name: &&String| {
        (
            before.nodes.get(*name).cloned(),
            after.nodes.get(*name).cloned(),
        )
    };
    let differs = |(one, other): &Pair| match (one, other) {
        (Some(one), Some(other)) => !Arc::ptr_eq(one, other) && one != other,
        (None, None) => false,
        (Some(_), None) | (None, Some(_)) => true,
    };
    names.iter().map(pair).filter(differs).collect()
}
