//! The views of one subscription that wait for a side thread.

use std::collections::BTreeSet;

/// A queue with one worker, so that an agent with a thousand long views delays another by only one of them.
#[derive(Debug, Default)]
pub(super) struct DeferredViews {
    urgent: BTreeSet<u64>,
    usual: RoundRobin,
    has_worker: bool,
}

impl DeferredViews {
    /// Returns whether the caller must start the worker.
    pub(super) fn push(&mut self, number: u64, is_urgent: bool) -> bool {
        if is_urgent {
            self.urgent.insert(number);
        } else {
            self.usual.insert(number);
        }
        !std::mem::replace(&mut self.has_worker, true)
    }

    /// After `None` the worker must end.
    pub(super) fn pop(&mut self) -> Option<u64> {
        let number = self.urgent.pop_first().or_else(|| self.usual.pop());
        number.inspect(|number| self.usual.remove(*number));

        self.has_worker = number.is_some();
        number
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.urgent.remove(&number);
        self.usual.remove(number);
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

    #[test]
    fn urgent_views_come_first_and_a_busy_one_starves_no_other() {
        let mut views = DeferredViews::default();
        let starts = [(1, false), (2, false), (3, false), (3, true)].map(|(n, u)| views.push(n, u));
        assert_eq!(starts, [true, false, false, false]);

        assert_eq!([views.pop(), views.pop()], [Some(3), Some(1)]);
        views.push(1, false);
        assert_eq!([views.pop(), views.pop()], [Some(2), Some(1)]);

        assert!(!views.push(4, false), "the worker is still at view 1");
        views.remove(4);
        assert_eq!(views.pop(), None);
        assert!(views.push(5, false));
    }
}
