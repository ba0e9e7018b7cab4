//! Iterates over a client's operations in virtual time.

use super::{Plan, Program, Step, Workload};
use sim_record::{HostId, Prng};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::sync::Arc;
use std::time::Duration;

/// A client runs one operation at a time. After a slow response it skips operations that are later than this.
const OVERDUE: Duration = Duration::from_millis(500);

/// Hands out the operations of one client, each at its time.
pub struct Schedule {
    /// The whole plan.
    pub plan: Arc<Plan>,
    program: usize,
    next: usize,
}

impl Schedule {
    /// One schedule for each client of `plan`.
    pub fn all(plan: &Arc<Plan>) -> impl Iterator<Item = Schedule> {
        (0..plan.programs.len()).map(|program| Schedule {
            plan: plan.clone(),
            program,
            next: 0,
        })
    }

    /// The schedules of one workload's clients.
    pub fn of(plan: &Arc<Plan>, workload: Workload) -> impl Iterator<Item = Schedule> {
        Schedule::all(plan).filter(move |it| it.program().job.workload() == workload)
    }

    /// The client whose operations these are.
    pub fn program(&self) -> &Program {
        &self.plan.programs[self.program]
    }

    /// The client's number and host.
    pub fn client(&self) -> (u32, HostId) {
        (self.program().number, self.program().machine)
    }

    /// The client's own random stream.
    pub fn rng(&self) -> Prng {
        Prng::new(self.plan.seed, "program", self.program().number.into())
    }

    /// Waits for the next operation. Its random stream is independent of earlier operations.
    pub async fn next(&mut self) -> Option<(Step, Prng)> {
        loop {
            let (step, passed) = (
                self.program().steps.get(self.next)?.clone(),
                Duration::from_nanos(now()),
            );
            self.next += 1;
            if step.at + OVERDUE < passed {
                // Skipping consumes no time and no randomness, so the plan without this operation runs identically.
                world::with(|w| w.left_out.insert((self.program, self.next - 1)));
                continue;
            }
            KernelWait::after(step.at.saturating_sub(passed)).await;
            // Keyed by the fraction of the second, so that shifting a plan by whole seconds keeps the stream.
            let rng = self.rng().of(step.at.subsec_nanos().into());
            return Some((step, rng));
        }
    }
}
