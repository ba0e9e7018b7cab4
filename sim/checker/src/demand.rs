//! Lookahead: a value that must still be read, and that no remaining step writes, must not be overwritten.
//!
//! If each value is written once, this prunes most of the search. Likewise, a counter must not pass a version that is
//! still needed.

use crate::compile::{Deed, Need, Problem, Step};
use crate::search::Start;
use crate::store::{ANY, Cell, Effect, Store, is_named};
use std::collections::BTreeMap;

/// How many unplaced steps read and write each value.
#[derive(Debug)]
pub struct Demand {
    /// Readers and writers by the value's number.
    counts: Vec<(i32, i32)>,
    /// For each cell, how many of its values have readers and no writer.
    orphans: Vec<i32>,
    /// The values that a deed has to append to. It counts as their reader.
    extended: BTreeMap<u32, Vec<u32>>,
    /// How many steps need each version of each counter. No entry is 0.
    versions: BTreeMap<(u32, u64), i32>,
}

impl Demand {
    /// Counts these steps, all unplaced.
    pub fn new(problem: &Problem, steps: &[Step], start: Start) -> Demand {
        // From an unknown state, a value may be read that none of the steps produces.
        let extended = if start == Start::Empty && !problem.appends.is_empty() {
            extended(problem, steps)
        } else {
            BTreeMap::new()
        };
        let mut demand = Demand {
            counts: vec![(0, 0); problem.cell_of.len()],
            orphans: vec![0; problem.start.len()],
            extended,
            versions: BTreeMap::new(),
        };
        steps.iter().for_each(|step| demand.count(problem, step, 1));
        demand
    }

    /// A step was placed (-1) or unplaced (1).
    pub fn count(&mut self, problem: &Problem, step: &Step, change: i32) {
        let deed = problem.deed(step);
        if step.need == Need::Required {
            self.count_version(deed, change);
        }

        let Demand {
            counts,
            orphans,
            extended,
            ..
        } = self;
        let mut add = |value: u32, (readers, writers): (i32, i32)| {
            let (orphans, counts) = (
                &mut orphans[problem.cell_of[value as usize] as usize],
                &mut counts[value as usize],
            );
            *orphans -= i32::from(is_orphan(*counts));
            *counts = (counts.0 + readers, counts.1 + writers);
            *orphans += i32::from(is_orphan(*counts));
        };
        for (_, effect) in deed.effects.iter().filter(|_| !deed.is_refused) {
            match effect.needs().filter(|_| step.need == Need::Required) {
                Some(value) => add(value, (change, 0)),
                None => effect
                    .provides(&problem.appends)
                    .for_each(|value| add(value, (0, change))),
            }
        }
        extended
            .get(&step.deed)
            .into_iter()
            .flatten()
            .for_each(|value| add(*value, (change, 0)));
    }

    fn count_version(&mut self, deed: &Deed, change: i32) {
        let needed = deed.effects.last();
        let Some(needed) = needed.and_then(|(cell, effect)| Some((*cell, effect.needs_count()?)))
        else {
            return;
        };

        let steps = self.versions.entry(needed).or_default();
        *steps += change;
        if *steps == 0 {
            self.versions.remove(&needed);
        }
    }

    /// Whether a step needs a value or a version that is lost, in a cell of the `deed` that was just placed.
    pub fn is_hopeless(&self, store: &Store, deed: &Deed) -> bool {
        deed.effects.iter().any(|(cell, _)| {
            let Cell { value, version, .. } = store.cells()[*cell as usize];
            let is_lost = value != ANY && self.orphans[*cell as usize] > self.orphaned(value);
            is_lost || self.is_passed(*cell, version)
        })
    }

    fn is_passed(&self, cell: u32, version: u64) -> bool {
        !self.versions.is_empty()
            && self
                .versions
                .range((cell, 0)..(cell, version))
                .next()
                .is_some()
    }

    fn orphaned(&self, value: u32) -> i32 {
        i32::from(is_named(value) && is_orphan(self.counts[value as usize]))
    }
}

fn is_orphan((readers, writers): (i32, i32)) -> bool {
    readers > 0 && writers == 0
}

/// If one append is the only source of a value that is read, then it needs the value before it, and so on. That gives
/// the order of all appends that a read shows.
fn extended(problem: &Problem, steps: &[Step]) -> BTreeMap<u32, Vec<u32>> {
    // For each value: the number of its sources, and the deed and the previous value of one that appends.
    let mut sources = vec![(0usize, None); problem.cell_of.len()];
    let mut needed = Vec::new();
    for step in steps.iter().filter(|step| !problem.deed(step).is_refused) {
        for (_, effect) in &problem.deed(step).effects {
            needed.extend(effect.needs().filter(|_| step.need == Need::Required));
            effect
                .provides(&problem.appends)
                .for_each(|value| sources[value as usize].0 += 1);
            if let Effect::Append(suffix) = effect {
                problem.appends[*suffix as usize]
                    .iter()
                    .for_each(|(before, after)| {
                        sources[*after as usize].1 = Some((step.deed, *before))
                    });
            }
        }
    }
    let mut extended: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    while let Some(value) = needed.pop() {
        if let (1, Some((deed, before))) = std::mem::take(&mut sources[value as usize]) {
            extended.entry(deed).or_default().push(before);
            needed.push(before);
        }
    }
    extended
}
