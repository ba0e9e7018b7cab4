//! The catalog at every index according to the log, and when each server applied that index.

use super::observed::CatalogWrite;
use crate::state_model::Catalog;
use muster_checker::Nanos;
use muster_model::Index;
use sim_record::HostId;
use std::collections::BTreeMap;

struct CatalogStep {
    index: Index,
    /// The catalog after this command.
    catalog: Catalog,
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
                if catalog != before {
                    steps.push(CatalogStep {
                        index,
                        catalog: catalog.clone(),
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

    /// When an index was first applied anywhere.
    pub fn first_applied(&self, index: Index) -> Option<Nanos> {
        self.first_applied.get(&index).copied()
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
