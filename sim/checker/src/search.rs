//! The search for a legal order of steps, resumable in slices.
//!
//! Calls and returns are kept in one list ordered by time. The calls before the first return are *open*: one of them
//! comes next. The search places one that fits, takes it and its return out of the list and starts over; if none is
//! left to try, it backtracks. A configuration (placed set, state) that was already explored is not entered again.
//!
//! Five rules prune orders that cannot be the only legal ones:
//!
//! 1. A step that only reads, and fits, is placed at once, and no alternative is tried.
//! 2. Of open steps that do the same, only the one that returns first is tried.
//! 3. An unanswered step comes as late as it can, and only where it matters: see [`Search::is_idle_before`].
//! 4. No value is lost that is still needed: see [`Demand`].
//! 5. An unanswered write does not raise a counter that an open step needs as it is: see [`Search::overtakes`].

use crate::compile::{Need, Problem, Step};
use crate::demand::Demand;
use crate::history::Nanos;
use crate::seen::{Seen, Visit};
use crate::store::{ANY, Cell, Effect, Store, scatter};
use std::collections::BTreeMap;

/// The state of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Steps are left to try.
    Going,
    /// There is a legal order.
    Linearizable,
    /// There is no legal order.
    Illegal,
    /// The memo table is full, so the result is unknown.
    OutOfRoom,
}

/// The state of the store before the first step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Nothing: the steps are those from the beginning of the history.
    Empty,
    /// Anything: earlier steps were left out.
    Unknown,
}

/// The legal prefix that reaches furthest in time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deepest {
    /// The steps that took effect, in order.
    pub placed: Vec<u32>,
    /// The step that returned before it could be placed.
    pub stuck: u32,
}

/// The next candidate in a configuration. The variants are tried in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cursor {
    /// Checks whether this node's call is read-only and legal here.
    Looking(u32),
    /// The call of this node.
    Open(u32),
    /// The next step of this queue, if it was invoked before the step `due` returns.
    Unanswered { queue: u32, due: u32 },
    /// No candidate is left.
    Spent,
}

/// A placement with its undo information.
#[derive(Debug, Clone, Copy)]
struct Placed {
    step: u32,
    mark: usize,
    resume: Cursor,
}

/// Equivalent unanswered steps, used in the order of their invocation.
#[derive(Debug, Default)]
struct Queue {
    steps: Vec<u32>,
    used: usize,
}

const HEAD: u32 = 0;
const END: u32 = u32::MAX;

/// A search in progress.
#[derive(Debug)]
pub struct Search<'a, S> {
    problem: &'a Problem,
    /// In the order of [`Problem::steps`].
    steps: Vec<Step>,
    /// Node 0 is the head, `1..=n` the calls, `n+1..=2n` the returns. Unanswered steps have queues instead.
    next: Vec<u32>,
    previous: Vec<u32>,
    queues: Vec<Queue>,
    cursor: Cursor,
    store: Store,
    demand: Option<Demand>,
    stack: Vec<Placed>,
    /// The fingerprint of the set of placed steps.
    placed: u128,
    required_left: usize,
    seen: S,
    room: usize,
    progress: Progress,
    furthest: Nanos,
    deepest: Option<Deepest>,
    /// When the step that is stuck in `deepest` returned, and a count that grows with each required step placed.
    depth: Option<(Nanos, usize)>,
}

impl<'a, S: Seen> Search<'a, S> {
    /// A search over `steps` that remembers at most `room` configurations.
    pub fn new(problem: &'a Problem, steps: Vec<Step>, start: Start, room: usize) -> Search<'a, S> {
        let nodes = 2 * steps.len() + 1;
        assert!(nodes < END as usize, "a history is held in 32-bit indexes");
        let required_left = steps
            .iter()
            .filter(|step| step.need == Need::Required)
            .count();
        let cells = if start == Start::Empty {
            problem.start.clone()
        } else {
            vec![Cell::UNKNOWN; problem.start.len()]
        };
        let mut search = Search {
            problem,
            next: vec![END; nodes],
            previous: vec![END; nodes],
            queues: Vec::new(),
            cursor: Cursor::Spent,
            store: Store::new(cells, problem.appends.clone()),
            demand: Some(Demand::new(problem, &steps, start)),
            stack: Vec::new(),
            placed: 0,
            required_left,
            seen: S::default(),
            room,
            progress: if required_left == 0 {
                Progress::Linearizable
            } else {
                Progress::Going
            },
            furthest: 0,
            deepest: None,
            depth: None,
            steps,
        };
        search.link();
        search.cursor = Cursor::Looking(search.next[HEAD as usize]);
        search
    }

    /// Records the longest order found. Disables lookahead, so that the order is as long as a person would find it.
    pub fn explaining(self) -> Search<'a, S> {
        Search {
            deepest: Some(Deepest::default()),
            demand: None,
            ..self
        }
    }

    /// Calls sort before returns of the same time: operations that touch are concurrent.
    fn link(&mut self) {
        let n = self.steps.len() as u32;
        let mut order: Vec<(Nanos, u32)> = Vec::with_capacity(2 * self.steps.len());
        let mut queues: BTreeMap<u32, usize> = BTreeMap::new();
        for (at, step) in (0u32..).zip(&self.steps) {
            if step.need != Need::Unanswered {
                order.extend([(step.invoked, at + 1), (step.returned, at + 1 + n)]);
                continue;
            }
            let queue = *queues.entry(step.deed).or_insert(self.queues.len());
            self.queues.resize_with(queues.len(), Queue::default);
            self.queues[queue].steps.push(at);
        }
        order.sort_unstable();
        let mut last = HEAD;
        for (_, node) in order {
            self.next[last as usize] = node;
            self.previous[node as usize] = last;
            last = node;
        }
    }

    /// Takes steps and counts `budget` down until it is used up. A decided result is final.
    pub fn run(&mut self, budget: &mut u64) -> Progress {
        while self.progress == Progress::Going && *budget > 0 {
            *budget -= 1;
            self.step();
        }
        self.progress
    }

    /// The latest time at which it backtracked.
    pub fn furthest(&self) -> Nanos {
        self.furthest
    }

    /// The memo table.
    pub fn seen(&mut self) -> &mut S {
        &mut self.seen
    }

    /// The longest order found, if [`Self::explaining`] enabled recording it.
    pub fn deepest(&self) -> Option<&Deepest> {
        self.deepest.as_ref().filter(|_| self.depth.is_some())
    }

    fn step(&mut self) {
        let n = self.steps.len() as u32;
        match self.cursor {
            Cursor::Looking(node) if node > n => {
                self.cursor = Cursor::Open(self.next[HEAD as usize])
            }
            Cursor::Looking(node) => {
                self.cursor = Cursor::Looking(self.next[node as usize]);
                self.look(node - 1);
            }
            Cursor::Open(node) if node > n => {
                self.cursor = Cursor::Unanswered {
                    queue: 0,
                    due: node - n - 1,
                }
            }
            Cursor::Open(node) => {
                self.cursor = Cursor::Open(self.next[node as usize]);
                self.attempt(node - 1);
            }
            Cursor::Unanswered { queue, due } => {
                let is_requested = |at: &&u32| {
                    self.steps[**at as usize].invoked <= self.steps[due as usize].returned
                };
                // Queues are sorted by their first invocation.
                let Some(waiting) = self
                    .queues
                    .get(queue as usize)
                    .filter(|it| it.steps.first().filter(is_requested).is_some())
                else {
                    return self.give_up(due);
                };
                self.cursor = Cursor::Unanswered {
                    queue: queue + 1,
                    due,
                };
                if let Some(at) = waiting.steps.get(waiting.used).filter(is_requested) {
                    self.attempt(*at);
                }
            }
            Cursor::Spent if self.stack.is_empty() => self.progress = Progress::Illegal,
            Cursor::Spent => self.take_back(),
        }
    }

    /// Rule 1. A step that reveals a version or a value does not count as read-only.
    fn look(&mut self, at: u32) {
        let mark = self.store.mark();
        if self.problem.deed(&self.steps[at as usize]).writes() || !self.apply(at) {
            return;
        }
        if self.store.mark() > mark {
            return self.store.rewind(mark);
        }
        self.cursor = Cursor::Spent;
        self.place(at, mark);
    }

    fn attempt(&mut self, at: u32) {
        let (step, mark) = (self.steps[at as usize], self.store.mark());
        let counter = self.problem.deed(&step).counter();
        let unknown_counter =
            counter.filter(|cell| self.store.cells()[*cell as usize].version == 0);
        if (unknown_counter.is_some() && self.only_narrows(&step)) || !self.apply(at) {
            return;
        }

        let is_needless = match step.need {
            Need::Unanswered if !self.store.differs_from(mark) || self.overtakes(&step) => true,
            _ => {
                self.has_earlier_twin(at)
                    || self
                        .last_unanswered()
                        .is_some_and(|last| self.is_idle_before(last, &step, unknown_counter))
            }
        };
        if is_needless {
            return self.store.rewind(mark);
        }
        self.place(at, mark);
        if self
            .demand
            .as_ref()
            .is_some_and(|demand| demand.is_hopeless(&self.store, self.problem.deed(&step)))
        {
            return self.take_back();
        }
        self.remember();
    }

    /// `due` has returned, and nothing else fits before it.
    fn give_up(&mut self, due: u32) {
        self.cursor = Cursor::Spent;
        self.furthest = self.furthest.max(self.steps[due as usize].returned);
        let (due_at, depth) = (
            self.steps[due as usize].returned,
            self.steps.len() - self.required_left,
        );
        // An unanswered step at the end of an order explains nothing.
        let is_deeper = self.steps[due as usize].need == Need::Required
            && self.last_unanswered().is_none()
            && Some((due_at, depth)) > self.depth;
        if let Some(deepest) = self.deepest.as_mut().filter(|_| is_deeper) {
            let is_skipped = |it: &Placed| {
                it.resume == Cursor::Spent && self.steps[it.step as usize].need == Need::Possible
            };
            *deepest = Deepest {
                placed: self
                    .stack
                    .iter()
                    .filter(|it| !is_skipped(it))
                    .map(|it| it.step)
                    .collect(),
                stuck: due,
            };
            self.depth = Some((due_at, depth));
        }
        if self.steps[due as usize].need == Need::Possible && self.last_unanswered().is_none() {
            self.place(due, self.store.mark());
            self.remember();
        }
    }

    fn apply(&mut self, at: u32) -> bool {
        let deed = self.problem.deed(&self.steps[at as usize]);
        if deed.is_refused {
            self.store.may_refuse(&deed.effects)
        } else {
            self.store.apply(&deed.effects)
        }
    }

    /// The steps whose calls precede the first return.
    fn open(&self) -> impl Iterator<Item = u32> {
        let nodes = std::iter::successors(Some(self.next[HEAD as usize]), |node| {
            self.next.get(*node as usize).copied()
        });
        nodes
            .take_while(|node| *node <= self.steps.len() as u32)
            .map(|node| node - 1)
    }

    /// Rule 2. An unanswered step returns last of all.
    fn has_earlier_twin(&self, at: u32) -> bool {
        let step = &self.steps[at as usize];
        let need = if step.need == Need::Unanswered {
            Need::Required
        } else {
            step.need
        };
        self.open().any(|other| {
            other < at
                && self.steps[other as usize].deed == step.deed
                && self.steps[other as usize].need == need
        })
    }

    /// Rule 3 on an unknown counter: whether an unanswered step would only replace unknown values, which fit whatever
    /// its own would.
    fn only_narrows(&self, step: &Step) -> bool {
        let mut effects = self.problem.deed(step).effects.iter();
        step.need == Need::Unanswered
            && effects.all(|(cell, _)| self.store.cells()[*cell as usize].value == ANY)
    }

    /// Rule 5, for the `unanswered` step that was just applied. A counter never falls, so an open step that needs a
    /// lower one could not be placed any more. If that step is optional and due, it can be left out first.
    fn overtakes(&self, unanswered: &Step) -> bool {
        let Some(cell) = self.problem.deed(unanswered).counter() else {
            return false;
        };
        let version = self.store.cells()[cell as usize].version;

        self.open().any(|at| {
            let step = &self.steps[at as usize];
            let is_due = matches!(self.cursor, Cursor::Unanswered { due, .. } if due == at);
            let effects = self.problem.deed(step).effects.iter();
            let mut needed = effects
                .filter(|(other, _)| *other == cell)
                .filter_map(|(_, effect)| effect.needs_count());
            (is_due || step.need == Need::Required) && needed.any(|needed| needed < version)
        })
    }

    fn last_unanswered(&self) -> Option<&Step> {
        self.stack
            .last()
            .map(|placed| &self.steps[placed.step as usize])
            .filter(|step| step.need == Need::Unanswered)
    }

    /// Rule 3: whether `next` is independent of the `unanswered` step just before it. If `next` overwrites all its
    /// writes, `unanswered` can be omitted. If they share no cell, `unanswered` can come later.
    ///
    /// An increment overwrites nothing, except on an `unknown_counter`, where the earlier one has left no trace.
    fn is_idle_before(&self, unanswered: &Step, next: &Step, unknown_counter: Option<u32>) -> bool {
        let (first, second) = (self.problem.deed(unanswered), self.problem.deed(next));
        let effects_on = |cell: u32| {
            second
                .effects
                .iter()
                .filter(move |(at, _)| *at == cell)
                .map(|(_, effect)| *effect)
        };
        let is_session = |cell: u32| {
            second
                .effects
                .iter()
                .any(|(_, effect)| *effect == Effect::Acquire(cell))
        };
        let needs_session = |cell: u32| {
            first
                .effects
                .iter()
                .any(|(_, effect)| *effect == Effect::Acquire(cell))
        };
        let are_apart = first
            .effects
            .iter()
            .all(|(cell, _)| effects_on(*cell).next().is_none() && !is_session(*cell))
            && !second.effects.iter().any(|(cell, _)| needs_session(*cell));
        let is_overwritten = |cell: u32| {
            unknown_counter == Some(cell)
                || matches!(
                    effects_on(cell).next(),
                    Some(Effect::Write { .. } | Effect::Delete)
                )
        };
        // A put leaves the holder as it is.
        let overwrites = !self.problem.has_sessions
            && !second.is_refused
            && first
                .effects
                .iter()
                .all(|(cell, effect)| !effect.writes() || is_overwritten(*cell));
        overwrites || (are_apart && next.need != Need::Unanswered)
    }

    /// Places a step whose effects have happened since `mark`.
    fn place(&mut self, at: u32, mark: usize) {
        self.stack.push(Placed {
            step: at,
            mark,
            resume: self.cursor,
        });
        self.count(at, -1);
        match (self.steps[at as usize].need, self.cursor) {
            (Need::Unanswered, Cursor::Unanswered { queue, .. }) => {
                self.queues[queue as usize - 1].used += 1
            }
            _ => [at + 1, at + 1 + self.steps.len() as u32]
                .into_iter()
                .for_each(|node| self.unlink(node)),
        }
        self.cursor = Cursor::Looking(self.next[HEAD as usize]);
        if self.required_left == 0 {
            self.progress = Progress::Linearizable;
        }
    }

    fn take_back(&mut self) {
        let Placed {
            step: at,
            mark,
            resume,
        } = self.stack.pop().expect("a step is placed");
        self.store.rewind(mark);
        self.count(at, 1);
        match (self.steps[at as usize].need, resume) {
            (Need::Unanswered, Cursor::Unanswered { queue, .. }) => {
                self.queues[queue as usize - 1].used -= 1
            }
            _ => [at + 1 + self.steps.len() as u32, at + 1]
                .into_iter()
                .for_each(|node| self.relink(node)),
        }
        self.cursor = resume;
    }

    fn count(&mut self, at: u32, change: i32) {
        let step = &self.steps[at as usize];
        // No cell has this position, so a step never hashes like a cell.
        self.placed ^= scatter([at.into(), 0, u64::MAX]);
        self.required_left =
            self.required_left
                .wrapping_add_signed(if step.need == Need::Required {
                    change as isize
                } else {
                    0
                });
        if let Some(demand) = &mut self.demand {
            demand.count(self.problem, step, change);
        }
    }

    /// Backtracks if the configuration was visited. The restriction of rule 3 is part of the configuration.
    fn remember(&mut self) {
        if self.progress != Progress::Going {
            return;
        }
        let last = self
            .last_unanswered()
            .map_or(u64::MAX, |step| step.deed.into());
        let fingerprint = self.placed ^ self.store.fingerprint() ^ scatter([last, 1, u64::MAX]);
        let mut seen = std::mem::take(&mut self.seen);
        let visit = seen.visit(fingerprint, || self.configuration(last), self.room);
        self.seen = seen;
        match visit {
            Visit::New => {}
            Visit::Known => self.take_back(),
            Visit::Full => self.progress = Progress::OutOfRoom,
        }
    }

    /// The open steps determine the placed ones: all others that were invoked before the first open one returns.
    fn configuration(&self, last: u64) -> Vec<u64> {
        let cells = (0..)
            .zip(self.store.cells())
            .flat_map(|(at, cell)| cell.words(at));
        let used = self.queues.iter().map(|queue| queue.used as u64);
        cells
            .chain(used)
            .chain([last])
            .chain(self.open().map(u64::from))
            .collect()
    }

    fn unlink(&mut self, node: u32) {
        let (before, after) = (self.previous[node as usize], self.next[node as usize]);
        self.next[before as usize] = after;
        if after != END {
            self.previous[after as usize] = before;
        }
    }

    /// Undoes the latest [`Self::unlink`] that is not undone (Knuth's dancing links).
    fn relink(&mut self, node: u32) {
        let (before, after) = (self.previous[node as usize], self.next[node as usize]);
        self.next[before as usize] = node;
        if after != END {
            self.previous[after as usize] = node;
        }
    }
}
