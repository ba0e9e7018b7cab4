//! The depth-first search for a legal order of one partition's calls, resumable in slices.
//!
//! The search of the built-in model prunes by what each operation reads and writes. A user's step function is opaque,
//! so this one only memoizes configurations, and skips calls with an unknown outcome where they make no difference.

use super::{Call, Model};
use crate::Table;
use crate::search::Progress;
use std::collections::hash_map::Entry;
use std::hash::Hash;
use std::rc::Rc;

/// Numbers distinct values, so that a configuration is small and cheap to compare.
struct Interner<T> {
    numbers: Table<Rc<T>, usize>,
    values: Vec<Rc<T>>,
}

impl<T: Eq + Hash> Interner<T> {
    /// `first` gets the number 0.
    fn new(first: T) -> Interner<T> {
        let mut interner = Interner {
            numbers: Table::default(),
            values: Vec::new(),
        };
        interner.number(first);
        interner
    }

    /// The number of a value, and whether it is new.
    fn number(&mut self, value: T) -> (usize, bool) {
        match self.numbers.entry(Rc::new(value)) {
            Entry::Occupied(known) => (*known.get(), false),
            Entry::Vacant(free) => {
                self.values.push(free.key().clone());
                (*free.insert(self.values.len() - 1), true)
            }
        }
    }
}

/// The calls that were placed, and the state after them.
#[derive(PartialEq, Eq, Hash)]
struct Configuration {
    state: usize,
    /// The set of the placed calls with an unknown outcome.
    used: usize,
    /// How many answered calls are placed or open.
    opened: usize,
    /// The answered calls that may come next, by the time of their response. Empty once all are placed.
    open: Vec<usize>,
}

/// A search in progress. Calls are known by their position among those of all partitions.
pub struct Search<'a, M: Model> {
    model: &'a M,
    calls: &'a [Call<M::Input, M::Output>],
    /// The calls with a response, and those without, by invocation.
    answered: Vec<usize>,
    unknown: Vec<usize>,
    states: Interner<M::State>,
    sets: Interner<Vec<usize>>,
    seen: Interner<Configuration>,
    /// For each configuration but the first: the one before it, and the call in between.
    parents: Vec<(usize, usize)>,
    /// Configurations, each with the number of candidates that were tried in it.
    stack: Vec<(usize, usize)>,
    /// The greatest number of answered calls that were placed, and the first configuration with it.
    deepest: (usize, usize),
    room_taken: usize,
}

impl<'a, M: Model> Search<'a, M> {
    /// A search over the `members` of `calls`.
    pub fn new(
        model: &'a M,
        calls: &'a [Call<M::Input, M::Output>],
        mut members: Vec<usize>,
    ) -> Search<'a, M> {
        members.sort_by_key(|at| calls[*at].invoked);
        let (answered, unknown): (Vec<usize>, _) = members
            .into_iter()
            .partition(|at| calls[*at].response.is_some());
        let first = Configuration {
            state: 0,
            used: 0,
            opened: 0,
            open: Vec::new(),
        }
        .refilled(calls, &answered);
        let (states, sets, seen) = (
            Interner::new(model.initial()),
            Interner::new(Vec::new()),
            Interner::new(first),
        );
        let (parents, stack) = (vec![(0, 0)], vec![(0, 0)]);
        Search {
            model,
            calls,
            answered,
            unknown,
            states,
            sets,
            seen,
            parents,
            stack,
            deepest: (0, 0),
            room_taken: 0,
        }
    }

    /// Takes steps and counts `budget` and `room` down, until one is used up or the result is known.
    pub fn run(&mut self, budget: &mut u64, room: &mut usize) -> Progress {
        loop {
            let Some((at, tried)) = self.stack.last_mut() else {
                return Progress::Illegal;
            };
            let (at, here) = (*at, self.seen.values[*at].clone());
            let Some(due) = here
                .open
                .first()
                .and_then(|call| self.calls[*call].returned_at())
            else {
                return Progress::Linearizable;
            };
            if *budget == 0 {
                return Progress::Going;
            }
            *budget -= 1;
            let unknown = || {
                self.unknown
                    .get(*tried - here.open.len())
                    .filter(|call| self.calls[**call].invoked <= due)
            };
            let Some(call) = here.open.get(*tried).or_else(unknown).copied() else {
                self.stack.pop();
                continue;
            };
            *tried += 1;
            let Some(state) = self.apply(at, call) else {
                continue;
            };
            let size = self.enter(at, call, state);
            let Some(left) = room.checked_sub(size) else {
                return Progress::OutOfRoom;
            };
            (*room, self.room_taken) = (left, self.room_taken + size);
        }
    }

    /// The share of the budget's room that dropping this search frees.
    pub fn room_taken(&self) -> usize {
        self.room_taken
    }

    /// The longest order, the state after it, and the answered calls that were open there, the most urgent first.
    pub fn dead_end(&self) -> (Vec<usize>, &M::State, Vec<usize>) {
        let path = std::iter::successors(Some(self.deepest.1), |at| Some(self.parents[*at].0))
            .take_while(|at| *at > 0);
        let mut order: Vec<usize> = path.map(|at| self.parents[at].1).collect();
        order.reverse();
        let end = &self.seen.values[self.deepest.1];
        (order, &self.states.values[end.state], end.open.clone())
    }

    fn state(&self, configuration: usize) -> &M::State {
        &self.states.values[self.seen.values[configuration].state]
    }

    /// The state after `call`; `None` if it does not fit, or if the same state is reached with fewer unknown outcomes.
    /// Those may come later or never, so that configuration allows every order that this one would.
    fn apply(&self, at: usize, call: usize) -> Option<M::State> {
        let step = |at| {
            self.model.step(
                self.state(at),
                &self.calls[call].input,
                self.calls[call].output(),
            )
        };
        let is_unknown = |call: usize| self.calls[call].response.is_none();
        if is_unknown(call)
            && self.sets.values[self.seen.values[at].used]
                .binary_search(&call)
                .is_ok()
        {
            return None;
        }
        let (next, (parent, last)) = (step(at)?, self.parents[at]);
        let changes_nothing = is_unknown(call) && next == *self.state(at);
        let hides_last = at > 0 && is_unknown(last) && step(parent).as_ref() == Some(&next);
        (!changes_nothing && !hides_last).then_some(next)
    }

    /// Continues after `call`, unless that configuration was visited. Returns the room that this takes.
    fn enter(&mut self, at: usize, call: usize, state: M::State) -> usize {
        let (here, (state, is_new)) = (self.seen.values[at].clone(), self.states.number(state));
        let (mut used, mut size) = (here.used, 2 * usize::from(is_new));
        if self.calls[call].response.is_none() {
            let mut set = Vec::clone(&self.sets.values[used]);
            set.insert(set.partition_point(|other| *other < call), call);
            let (length, (number, is_new)) = (set.len(), self.sets.number(set));
            (used, size) = (number, size + usize::from(is_new) * (2 + length / 6));
        }
        let open = here
            .open
            .iter()
            .copied()
            .filter(|other| *other != call)
            .collect();
        let next = Configuration {
            state,
            used,
            opened: here.opened,
            open,
        }
        .refilled(self.calls, &self.answered);
        let (open, placed) = (next.open.len(), next.opened - next.open.len());
        let (next, true) = self.seen.number(next) else {
            return size;
        };
        self.parents.push((at, call));
        self.stack.push((next, 0));
        if placed > self.deepest.0 {
            self.deepest = (placed, next);
        }
        size + 3 + open / 6
    }
}

impl Configuration {
    /// Opens every answered call that is invoked before an open one returns.
    fn refilled<I, O>(mut self, calls: &[Call<I, O>], answered: &[usize]) -> Configuration {
        let deadline = |call: &usize| (calls[*call].returned_at(), *call);
        for call in &answered[self.opened..] {
            if self
                .open
                .first()
                .is_some_and(|due| calls[*due].returned_at() < Some(calls[*call].invoked))
            {
                break;
            }
            self.open.insert(
                self.open
                    .partition_point(|other| deadline(other) < deadline(call)),
                *call,
            );
            self.opened += 1;
        }
        self
    }
}
