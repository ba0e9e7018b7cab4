//! Decides how many served runs go at once. A run that has lagged is repeated, with fewer beside it.

use std::collections::VecDeque;

/// After so many attempts a run stays without a verdict.
const MAX_ATTEMPTS: usize = 5;

/// A run that has been started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunTicket {
    pub number: usize,
    attempt: usize,
    /// How often the limit had been lowered before. Runs that lag together lower it once.
    generation: usize,
}

#[derive(Debug)]
pub(crate) struct RunQueue {
    /// The number of each run, and its attempts so far.
    waiting: VecDeque<(usize, usize)>,
    running: usize,
    pub limit: usize,
    max_limit: usize,
    generation: usize,
}

impl RunQueue {
    pub fn new(runs: usize, max_limit: usize) -> RunQueue {
        assert!(max_limit > 0);
        let waiting = (0..runs).map(|number| (number, 0)).collect();
        RunQueue {
            waiting,
            running: 0,
            limit: max_limit,
            max_limit,
            generation: 0,
        }
    }

    pub fn start(&mut self) -> Option<RunTicket> {
        if self.running >= self.limit {
            return None;
        }
        let (number, attempts) = self.waiting.pop_front()?;

        self.running += 1;
        Some(RunTicket {
            number,
            attempt: attempts + 1,
            generation: self.generation,
        })
    }

    /// Returns whether the run's result stands.
    pub fn finish(&mut self, ticket: RunTicket, has_lagged: bool) -> bool {
        let running = self.running;
        self.running -= 1;

        let is_current = ticket.generation == self.generation;
        if !has_lagged {
            self.limit = self.max_limit.min(self.limit + usize::from(is_current));
            return true;
        }

        if is_current {
            self.limit = self.limit.min(running).div_ceil(2);
            self.generation += 1;
        }
        if ticket.attempt < MAX_ATTEMPTS {
            self.waiting.push_back((ticket.number, ticket.attempt));
        }
        ticket.attempt == MAX_ATTEMPTS
    }

    /// Starts no more runs.
    pub fn cancel(&mut self) {
        self.waiting.clear();
    }

    pub fn is_done(&self) -> bool {
        self.running == 0 && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_ATTEMPTS, RunQueue};

    #[test]
    fn runs_that_lag_together_halve_the_limit_once_and_are_repeated() {
        let mut queue = RunQueue::new(8, 100);
        let all = Vec::from_iter(std::iter::from_fn(|| queue.start()));
        assert_eq!(all.len(), 8);

        assert!(all.into_iter().all(|ticket| !queue.finish(ticket, true)));
        let again = Vec::from_iter(std::iter::from_fn(|| queue.start()));
        assert_eq!(
            Vec::from_iter(again.iter().map(|it| it.number)),
            [0, 1, 2, 3]
        );

        assert!(queue.finish(again[0], false));
        assert_eq!(std::iter::from_fn(|| queue.start()).count(), 2);
    }

    #[test]
    fn a_run_that_always_lags_ends() {
        let mut queue = RunQueue::new(1, 1);

        for attempt in 1..=MAX_ATTEMPTS {
            let ticket = queue.start().unwrap();
            assert_eq!(queue.finish(ticket, true), attempt == MAX_ATTEMPTS);
        }
        assert!(queue.is_done());
    }
}
