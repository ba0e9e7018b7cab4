//! Lookahead: a value that must still be read, and that no remaining step writes, must not be overwritten.
//!
//! If each value is written once, this prunes most of the search.

use crate::compile::{Need, Problem, Step};
use crate::store::{ANY, Store, is_named};

/// How many unplaced steps read and write each value.
#[derive(Debug)]
pub struct Demand {
    /// Readers and writers by the value's number.
    counts: Vec<(i32, i32)>,
    /// For each cell, how many of its values have readers and no writer.
    orphans: Vec<i32>,
}

impl Demand {
    /// Counts these steps, all unplaced.
    pub fn new(problem: &Problem, steps: &[Step]) -> Demand {
        let mut demand = Demand { counts: vec![(0, 0); problem.cell_of.len()], orphans: vec![0; problem.start.len()] };
        steps.iter().for_each(|step| demand.count(problem, step, 1));
        demand
    }

    /// A step was placed (-1) or unplaced (1).
    pub fn count(&mut self, problem: &Problem, step: &Step, change: i32) {
        let deed = problem.deed(step);
        for (cell, effect) in deed.effects.iter().filter(|_| !deed.is_refused) {
            let needed = effect.needs().filter(|_| step.need == Need::Required);
            let Some(value) = needed.or(effect.provides()) else { continue };
            self.orphans[*cell as usize] -= self.orphaned(value);
            let (readers, writers) = &mut self.counts[value as usize];
            *if needed.is_some() { readers } else { writers } += change;
            self.orphans[*cell as usize] += self.orphaned(value);
        }
    }

    /// Whether a change since `mark` destroyed a value that a reader still needs.
    pub fn is_hopeless(&self, store: &Store, mark: usize) -> bool {
        store.changed(mark).any(|cell| {
            let value = store.cells()[cell as usize].value;
            value != ANY && self.orphans[cell as usize] > self.orphaned(value)
        })
    }

    fn orphaned(&self, value: u32) -> i32 {
        i32::from(is_named(value) && matches!(self.counts[value as usize], (1.., 0)))
    }
}
