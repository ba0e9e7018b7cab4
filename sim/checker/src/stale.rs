//! Stale reads: the one guarantee, that they return a value that was written, and how far out of date they were.

use crate::Table;
use crate::history::{Action, History, Index, Nanos, Operation, Outcome, Verb};
use crate::lanes::{counted, printable};
use crate::witness::{Broken, Law, broken};
use std::collections::BTreeSet;
use std::fmt;

/// The first stale read of a value whose write was not yet invoked, or had no effect.
pub fn invented(history: &History) -> Option<Broken> {
    if history.operations.iter().all(Operation::is_linearizable) {
        return None;
    }

    let mut first: Table<(&str, &str), Nanos> = Table::default();
    for operation in history
        .operations
        .iter()
        .filter(|it| it.outcome != Outcome::Failed && !it.is_refused())
    {
        for (key, value) in operation.puts() {
            first
                .entry((key, value))
                .and_modify(|at| *at = operation.invoked.min(*at))
                .or_insert(operation.invoked);
        }
    }
    let extended: BTreeSet<_> = history
        .operations
        .iter()
        .flat_map(Operation::appends)
        .map(|(key, _)| key)
        .collect();
    history
        .operations
        .iter()
        .enumerate()
        .filter(|(_, it)| !it.is_linearizable() && !extended.contains(&it.key))
        .find_map(|(position, operation)| {
            let Outcome::Read {
                at,
                found: Some(found),
                ..
            } = &operation.outcome
            else {
                return None;
            };
            first
                .get(&(&*operation.key, &*found.value))
                .is_none_or(|written| written > at)
                .then(|| {
                    let says = format!(
                        "client {}'s stale read of {} shows {}, which nobody had written",
                        operation.client, operation.key, found.value
                    );
                    broken(history, position, Law::IndexHonesty, says)
                })
        })
}

/// How far the stale reads of a history were out of date.
///
/// A read is out of date by the time from when some client learned that its result was replaced until the read was
/// invoked. That is a lower bound: the store replaced it earlier.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Staleness {
    /// The number of stale reads that were answered.
    pub reads: usize,
    /// Those that were out of date: by how much, and the position in the history. Ascending.
    pub outdated: Vec<(Nanos, usize)>,
    /// The node that served the last of them; empty if unknown.
    pub worst_node: String,
}

impl Staleness {
    /// Measures the stale reads of a history.
    pub fn of(history: &History) -> Staleness {
        let reads = || {
            history
                .operations
                .iter()
                .enumerate()
                .filter(|(_, it)| !it.is_linearizable() && it.returned().is_some())
        };
        let mut keys: Table<&str, Evidence<'_>> = reads()
            .map(|(_, read)| (&*read.key, Evidence::default()))
            .collect();
        for operation in history
            .operations
            .iter()
            .filter(|it| it.outcome != Outcome::Failed && !it.is_refused())
        {
            let of_clauses = operation.action.clauses().iter().map(|clause| &*clause.key);
            for key in of_clauses
                .chain([&*operation.key])
                .collect::<BTreeSet<&str>>()
            {
                keys.get_mut(key)
                    .into_iter()
                    .for_each(|evidence| evidence.add(key, operation));
            }
        }
        keys.values_mut().for_each(Evidence::sort);
        let age = |(at, read): (usize, &Operation)| {
            Some((
                read.invoked
                    .checked_sub(keys[&*read.key].replaced_at(read)?)?,
                at,
            ))
        };
        let mut outdated: Vec<(Nanos, usize)> = reads()
            .filter_map(age)
            .filter(|(age, _)| *age > 0)
            .collect();
        outdated.sort_unstable();
        let worst_node = outdated
            .last()
            .map(|(_, at)| printable(&history.operations[*at].asked))
            .unwrap_or_default();
        Staleness {
            reads: reads().count(),
            outdated,
            worst_node,
        }
    }

    /// How far this percentile of the outdated reads was out of date; 0 if none was.
    pub fn percentile(&self, percent: usize) -> Nanos {
        self.outdated
            .get(
                (self.outdated.len() * percent.min(100))
                    .div_ceil(100)
                    .saturating_sub(1),
            )
            .map_or(0, |(age, _)| *age)
    }
}

impl fmt::Display for Staleness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Out of date: {} of {}",
            self.outdated.len(),
            counted(self.reads, "stale read")
        )?;
        let [median, p99, max] =
            [50, 99, 100].map(|percent| std::time::Duration::from_nanos(self.percentile(percent)));
        let node = if self.worst_node.is_empty() {
            String::new()
        } else {
            format!(" at {}", self.worst_node)
        };
        if self.outdated.is_empty() {
            write!(f, ".")
        } else {
            write!(
                f,
                ", by {median:.1?} (median), {p99:.1?} (99 %), {max:.1?} (worst{node})."
            )
        }
    }
}

/// What clients learned about one key, and when.
#[derive(Default)]
struct Evidence<'a> {
    /// The invocations and responses of the writes of each value, or of none. Once sorted: the latest response so far.
    writers: Table<Option<&'a str>, Vec<(Nanos, Nanos)>>,
    /// The invocations and responses of acknowledged writes. Once sorted: the earliest response from there on.
    writes: Vec<(Nanos, Nanos)>,
    /// The versions that were read, and when. Once sorted: the earliest time from there on.
    versions: Vec<(Index, Nanos)>,
    /// Appends and the ends of sessions produce values that no write names.
    has_unnamed_values: bool,
}

impl<'a> Evidence<'a> {
    fn add(&mut self, key: &str, operation: &'a Operation) {
        let mut write = |value: Option<&'a str>| {
            self.writers.entry(value).or_default().push((
                operation.invoked,
                operation.returned().unwrap_or(Nanos::MAX),
            ));
            self.writes
                .extend(operation.returned().map(|at| (operation.invoked, at)));
        };
        match (&operation.action, &operation.outcome) {
            (Action::Put { value } | Action::Cas { value, .. }, _) => write(Some(value)),
            (Action::Delete | Action::DeleteCas { .. }, _) => write(None),
            (
                _,
                Outcome::Read {
                    at,
                    found: Some(found),
                    ..
                },
            ) => self.versions.push((found.modify, *at)),
            (action, _) => action
                .clauses()
                .iter()
                .filter(|clause| *clause.key == *key)
                .for_each(|clause| match &clause.verb {
                    Verb::Put(value) => write(Some(value)),
                    Verb::Delete => write(None),
                    Verb::Append(_) | Verb::Acquire(_) => self.has_unnamed_values = true,
                    _ => {}
                }),
        }
    }

    fn sort(&mut self) {
        for writers in self.writers.values_mut() {
            writers.sort_unstable();
            (1..writers.len()).for_each(|at| writers[at].1 = writers[at].1.max(writers[at - 1].1));
        }
        for list in [&mut self.writes, &mut self.versions] {
            list.sort_unstable();
            (1..list.len())
                .rev()
                .for_each(|at| list[at - 1].1 = list[at - 1].1.min(list[at].1));
        }
    }

    /// When a client first learned of a later version, or of a write that followed every write of the read's result.
    fn replaced_at(&self, read: &Operation) -> Option<Nanos> {
        let Outcome::Read { at, found, headers } = &read.outcome else {
            return None;
        };
        let first_above = |list: &[(u64, Nanos)], bound| {
            list.get(list.partition_point(|(key, _)| Some(*key) <= bound))
                .map(|(_, at)| *at)
        };
        let writers = self
            .writers
            .get(&found.as_ref().map(|it| &*it.value))
            .map_or(&[][..], Vec::as_slice);
        let written = writers[..writers.partition_point(|(invoked, _)| invoked <= at)]
            .last()
            .map(|(_, returned)| *returned);
        let by_time = first_above(&self.writes, written).filter(|_| !self.has_unnamed_values);
        let index = found.as_ref().map_or(headers.index, |found| found.modify);
        let by_index = first_above(&self.versions, Some(index)).filter(|_| index > 0);
        by_time.into_iter().chain(by_index).min()
    }
}
