//! The views of one subscription that wait for a side thread.

use muster_model::Instant;
use std::collections::{BTreeMap, BTreeSet};

/// A queue with one worker, so that an agent with a thousand long views delays another by only one of them.
#[derive(Debug, Default)]
pub(super) struct DeferredViews {
    /// The views that have a deadline.
    deadlines: BTreeMap<u64, Instant>,
    by_deadline: BTreeSet<(Instant, u64)>,
    others: RoundRobin,
    /// The view that the worker has taken, if it has a deadline.
    running: Option<(Instant, u64)>,
    has_worker: bool,
}

impl DeferredViews {
    /// Returns whether the caller must start the worker. A view that is queued again keeps its earlier deadline.
    pub(super) fn push(&mut self, number: u64, deadline: Option<Instant>) -> bool {
        let earlier = self.dequeue(number);
        match earlier.into_iter().chain(deadline).min() {
            Some(deadline) => {
                self.deadlines.insert(number, deadline);
                self.by_deadline.insert((deadline, number));
            }
            None => self.others.insert(number),
        }
        !std::mem::replace(&mut self.has_worker, true)
    }

    /// The worker has finished its last view, and takes the next. After `None` it must end.
    pub(super) fn pop(&mut self) -> Option<u64> {
        // Taking turns keeps views that change all the time from starving the others.
        let had_deadline = self.running.take().is_some();
        if !had_deadline || self.others.is_empty() {
            self.running = self.by_deadline.first().copied();
        }

        let number = self.running.map(|(_, number)| number);
        let number = number.or_else(|| self.others.pop());
        self.has_worker = number.is_some();
        number.inspect(|number| _ = self.dequeue(*number))
    }

    /// The earliest deadline of a view that has no result yet, with its number.
    pub(super) fn next_deadline(&self) -> Option<(Instant, u64)> {
        self.by_deadline
            .first()
            .copied()
            .into_iter()
            .chain(self.running)
            .min()
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.dequeue(number);
        self.running.take_if(|(_, running)| *running == number);
    }

    /// Returns the view's deadline.
    fn dequeue(&mut self, number: u64) -> Option<Instant> {
        self.others.remove(number);
        let deadline = self.deadlines.remove(&number)?;
        self.by_deadline.remove(&(deadline, number));
        Some(deadline)
    }
}

/// A set of view numbers that is taken in turn, so that busy low numbers cannot starve the others.
#[derive(Debug, Default)]
pub(super) struct RoundRobin {
    numbers: BTreeSet<u64>,
    next: u64,
}

impl RoundRobin {
    pub(super) fn insert(&mut self, number: u64) {
        self.numbers.insert(number);
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.numbers.remove(&number);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.numbers.is_empty()
    }

    /// The number whose turn it is.
    pub(super) fn peek(&self) -> Option<u64> {
        let mut later = self.numbers.range(self.next..);
        later.next().or(self.numbers.first()).copied()
    }

    pub(super) fn pop(&mut self) -> Option<u64> {
        let number = self.peek()?;
        self.numbers.remove(&number);

        // A round that has served everybody leaves nobody to be fair to.
        self.next = if self.is_empty() {
            0
        } else {
            number.wrapping_add(1)
        };
        Some(number)
    }
}

#[cfg(test)]
mod tests {
    use super::DeferredViews;
    use muster_model::Instant;

    #[test]
    fn a_busy_view_starves_no_other() {
        let mut views = DeferredViews::default();
        let starts = [1, 2].map(|number| views.push(number, None));
        assert_eq!(starts, [true, false]);

        assert_eq!(views.pop(), Some(1));
        views.push(1, None);
        assert_eq!([views.pop(), views.pop()], [Some(2), Some(1)]);

        assert!(!views.push(4, None), "the worker is still at view 1");
        views.remove(4);
        assert_eq!(views.pop(), None);
        assert!(views.push(5, None));
    }

    #[test]
    fn a_deadline_gets_every_other_turn_and_holds_until_its_view_is_finished() {
        let at = Instant::from_nanos;
        let mut views = DeferredViews::default();
        for (number, deadline) in [(1, None), (2, Some(20)), (3, Some(10)), (3, Some(30))] {
            views.push(number, deadline.map(at));
        }

        let steps = [(); 4].map(|()| (views.pop(), views.next_deadline()));
        let expected = [
            (Some(3), Some((at(10), 3))),
            (Some(1), Some((at(20), 2))),
            (Some(2), Some((at(20), 2))),
            (None, None),
        ];
        assert_eq!(steps, expected);
    }
}
