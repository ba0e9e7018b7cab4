//! The index-guided check: the Raft indexes in the responses imply an order, which is replayed once and compared with
//! real time.
//!
//! Every completed operation has a position in the log: a write its own index, a read any index at which it would have
//! seen its result. One sweep over time maintains a floor, the greatest position returned so far. An operation invoked
//! after that with a lower position is stale. Positions span the whole store, so this checks strict serializability,
//! which is stronger than per-key linearizability. Choosing the least possible position for each operation is exact: a
//! lower position never forbids what a higher one allows.

mod log;
mod position;
mod swaps;
mod writers;

pub use log::{Change, Coverage, Log, Written};

use super::history::{Clock, History, Nanos, Operation};
use crate::Index;
use crate::counterexample::Part;
use crate::lanes::{moment, printable};
use position::{Place, Positions};
use std::fmt;

/// The invariants that this check covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Law {
    /// R9: every acknowledged write is in the log.
    AcknowledgedIsCommitted,
    /// K6: no request is applied twice, a refused one never.
    AtMostOnce,
    /// K1, K2: a result is not older than one that returned before its invocation.
    RealTime,
    /// K4: a read returns a value that was written, with its true indexes.
    IndexHonesty,
    /// K4: a conditional write takes effect exactly if the version is the one it names.
    CasHonesty,
}

impl Law {
    /// The invariant's ID and name, as shown in reports.
    pub fn id(self) -> &'static str {
        match self {
            Law::AcknowledgedIsCommitted => "R9-acknowledged-is-committed",
            Law::AtMostOnce => "K6-at-most-once",
            Law::RealTime => "K2-real-time-order",
            Law::IndexHonesty => "K4-index-honesty",
            Law::CasHonesty => "K4-cas-honesty",
        }
    }
}

/// A violation, and the operation that exposed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// The violated invariant.
    pub law: Law,
    /// A one-sentence description.
    pub says: String,
    /// The operation that shows it, as a position in the history.
    pub operation: usize,
    /// When that operation was invoked.
    pub at: Nanos,
    /// The operations that the description names, in order of invocation.
    pub parts: Vec<Part>,
    /// The unit of the times.
    pub clock: Clock,
}

impl Broken {
    /// Adds another operation that the description names.
    fn naming(mut self, history: &History, other: Option<usize>) -> Broken {
        self.parts.extend(other.map(|at| Part::of(history, at)));
        self.parts
            .sort_by_key(|part| (part.operation.invoked, part.at));
        self
    }

    /// A line for each of [`parts`](Self::parts), with its key, client and times.
    pub fn listing(&self) -> String {
        let line = |part: &Part| {
            format!(
                "      {}, key {}\n",
                part.row().line(|at| moment(at, self.clock)),
                printable(&part.operation.key)
            )
        };
        self.parts.iter().map(line).collect()
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} ", self.law.id(), self.says)?;
        match self.clock {
            Clock::Time => write!(
                f,
                "(t={}.{:03} s)",
                self.at / 1_000_000_000,
                self.at / 1_000_000 % 1_000
            ),
            Clock::Lines | Clock::Entries => write!(f, "({})", moment(self.at, self.clock)),
        }
    }
}

/// Checks the history by its indexes alone.
pub fn verify(history: &History) -> Result<(), Broken> {
    let log = Log::observed(history)?;
    verify_with(history, &log)
}

/// Checks the history by the log that the cluster really applied.
pub fn verify_with(history: &History, log: &Log) -> Result<(), Broken> {
    let writers = writers::Writers::of(history, log);
    writers::check(history, log, &writers)?;
    sweep(history, &Positions::new(history, log, &writers)?)?;
    swaps::check(history, &writers)
}

/// The greatest position returned so far, and by which operation.
#[derive(Debug, Clone, Copy, Default)]
struct Floor {
    index: Index,
    by: Option<usize>,
}

/// Invocations sort before responses of the same time: operations that touch are concurrent.
fn sweep(history: &History, positions: &Positions<'_>) -> Result<(), Broken> {
    let placed = history
        .operations
        .iter()
        .enumerate()
        .filter(|(at, _)| positions.place(*at) != Place::Anywhere);
    // Sorted by response time: what returned before an invocation precedes it, and recorders write in this order.
    let mut order: Vec<(Nanos, usize)> = placed
        .map(|(at, it)| (it.returned().unwrap_or(it.invoked), at))
        .collect();
    order.sort();
    let mut floors: Vec<(Nanos, Floor)> = Vec::new();
    for (time, at) in order {
        let operation = &history.operations[at];
        let is_before = |(since, _): &(Nanos, Floor)| *since < operation.invoked;
        let recent = floors.len().saturating_sub(16);
        let among = if floors.get(recent).is_some_and(is_before) {
            &floors[recent..]
        } else {
            &floors[..recent]
        };
        let floor = among[..among.partition_point(is_before)]
            .last()
            .map_or(Floor::default(), |(_, floor)| *floor);
        let index = settle(history, positions, at, floor)?;
        if operation.returned().is_some()
            && floors
                .last()
                .is_none_or(|(_, highest)| index > highest.index)
        {
            floors.push((
                time,
                Floor {
                    index,
                    by: Some(at),
                },
            ));
        }
    }
    Ok(())
}

/// The least possible position of the operation.
fn settle(
    history: &History,
    positions: &Positions<'_>,
    at: usize,
    floor: Floor,
) -> Result<Index, Broken> {
    let stale = |stands: Index| {
        let operation = &history.operations[at];
        let by = floor.by.map(|by| {
            format!(
                "{} was answered at index {}",
                told(&history.operations[by]),
                floor.index
            )
        });
        let by = by.unwrap_or_else(|| "the beginning".to_owned());
        let subject = if operation.action.writes() {
            format!("{} stands at", told(operation))
        } else {
            let label = super::lanes::label(operation);
            format!(
                "client {}'s read ({label}) is stale: it is from",
                operation.client
            )
        };

        let says = format!("{subject} index {stands}, but before it was sent, {by}");
        broken(history, at, Law::RealTime, says).naming(history, floor.by)
    };
    match positions.place(at) {
        Place::Anywhere => Ok(0),
        Place::At(index) if index > floor.index => Ok(index),
        Place::At(index) => Err(stale(index)),
        Place::Within { from, until } => {
            let index = from.max(floor.index);
            if index < until {
                Ok(index)
            } else {
                Err(stale(from))
            }
        }
        Place::Search => positions.search(at, floor.index).ok_or_else(|| stale(0)),
    }
}

pub(crate) fn broken(history: &History, operation: usize, law: Law, says: String) -> Broken {
    Broken {
        law,
        says,
        operation,
        at: history.operations[operation].invoked,
        parts: vec![Part::of(history, operation)],
        clock: Clock::Time,
    }
}

fn told(operation: &Operation) -> String {
    format!(
        "client {}'s {}",
        operation.client,
        super::lanes::label(operation)
    )
}

#[cfg(test)]
mod tests;
