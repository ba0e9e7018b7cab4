//! A program's way through its operations.

use super::{Plan, Program, Step};
use crate::record::prng::Prng;
use crate::world::runtime::KernelWait;
use crate::world::{self, now};
use std::sync::Arc;
use std::time::Duration;

/// A program does one thing at a time. After a long wait for an answer it leaves out what is more overdue than this.
const OVERDUE: Duration = Duration::from_millis(500);

/// Hands out the operations of one program, each at its time.
pub struct Schedule {
    /// The whole plan.
    pub plan: Arc<Plan>,
    program: usize,
    next: usize,
}

impl Schedule {
    /// One for each program of `plan`.
    pub fn all(plan: &Arc<Plan>) -> impl Iterator<Item = Schedule> {
        (0..plan.programs.len()).map(|program| Schedule { plan: plan.clone(), program, next: 0 })
    }

    /// Whose it is.
    pub fn program(&self) -> &Program {
        &self.plan.programs[self.program]
    }

    /// The program's own draws.
    pub fn rng(&self) -> Prng {
        Prng::new(self.plan.seed, "program", self.program().number.into())
    }

    /// Waits for the next operation. Its draws do not depend on which operations came before.
    pub async fn next(&mut self) -> Option<(Step, Prng)> {
        loop {
            let (step, passed) = (self.program().steps.get(self.next)?.clone(), Duration::from_nanos(now()));
            self.next += 1;
            if step.at + OVERDUE < passed {
                // This takes no time and no draw, so the plan without the operation plays the same.
                world::with(|w| w.left_out.insert((self.program, self.next - 1)));
                continue;
            }
            KernelWait::after(step.at.saturating_sub(passed)).await;
            // By the fraction of the second, so that it keeps its draws when a plan is moved by whole seconds.
            let rng = self.rng().of(step.at.subsec_nanos().into());
            return Some((step, rng));
        }
    }
}
