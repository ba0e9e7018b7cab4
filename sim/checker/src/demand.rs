//! Looking ahead: a value that is still to be read, and that nobody is left to write, must not be overwritten.
//!
//! Where each value is written once, this leaves the search few wrong turns to take.

use crate::compile::{Need, Problem, Step};
use crate::store::{ANY, Store, is_named};

/// Who among the steps without a place needs each value, and who writes it.
#[derive(Debug)]
pub struct Demand {
    /// Readers and writers by the value's number.
    counts: Vec<(i32, i32)>,
    /// For each cell, how many of its values have readers and no writer.
    orphans: Vec<i32>,
}

impl Demand {
    /// Of these steps, none of which has a place.
    pub fn new(problem: &Problem, steps: &[Step]) -> Demand {
        let mut demand = Demand { counts: vec![(0, 0); problem.cell_of.len()], orphans: vec![0; problem.start.len()] };
        steps.iter().for_each(|step| demand.count(problem, step, 1));
        demand
    }

    /// A step has got its place (-1) or lost it (1).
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

    /// Whether a change since `mark` has left a reader without its value for good.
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
