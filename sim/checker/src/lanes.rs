//! A counterexample as text: a lane for each client, time from left to right.

use crate::history::{Action, Clause, Clock, Found, Mode, Nanos, Operation, Outcome, Verb};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

/// The operation and its response in a few words, such as `put 1-7` or `get: 1-7 @12`.
pub fn label(operation: &Operation) -> String {
    let asked = match &operation.action {
        Action::Put { value } => format!("put {value}"),
        Action::Cas { value, expect } => format!("cas {value} over @{expect}"),
        Action::Get {
            mode: Mode::Default,
        } => "get".to_owned(),
        Action::Get {
            mode: Mode::Consistent,
        } => "get?consistent".to_owned(),
        Action::Get { mode: Mode::Stale } => "get?stale".to_owned(),
        Action::Delete => "delete".to_owned(),
        Action::DeleteCas { expect } => format!("delete @{expect}"),
        Action::Transaction(clauses) => transaction(clauses),
    };
    let text = match &operation.outcome {
        Outcome::Wrote { took: true, .. } => asked,
        Outcome::Wrote { took: false, .. } => format!("{asked}: refused"),
        Outcome::Read { found, .. } => format!("{asked}: {}", entry(found.as_ref())),
        Outcome::Failed => format!("{asked}: failed"),
        Outcome::Unknown => format!("{asked}: no answer"),
    };
    printable(&text)
}

/// Escapes a text for display in a terminal. Of a long one it keeps both ends.
pub fn printable(text: &str) -> String {
    const KEPT: usize = 100;
    let (length, shown) = (
        text.chars().count(),
        text.chars()
            .map(|c| if c.is_control() { '\u{fffd}' } else { c }),
    );
    if length <= 2 * KEPT {
        return shown.collect();
    }
    shown
        .clone()
        .take(KEPT)
        .chain("...".chars())
        .chain(shown.skip(length - KEPT))
        .collect()
}

/// A number with its noun: `1 key`, `2 keys`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn entry(found: Option<&Found>) -> String {
    match found {
        Some(found) if found.modify > 0 => format!("{} @{}", found.value, found.modify),
        Some(found) => found.value.to_string(),
        None => "nothing".to_owned(),
    }
}

fn transaction(clauses: &[Clause]) -> String {
    let or = |text: &Option<Arc<str>>, none: &str| text.as_deref().unwrap_or(none).to_owned();
    let words = |Clause { key, verb }: &Clause| match verb {
        Verb::Put(value) => format!("put {key}={value}"),
        Verb::Append(suffix) => format!("append {suffix} to {key}"),
        Verb::Delete => format!("delete {key}"),
        Verb::Read(found) => format!("get {key}: {}", entry(found.as_ref())),
        Verb::ReadHolder(session) => format!("held by {}", or(session, "nobody")),
        Verb::CheckValue(value) => format!("if {key} is {}", or(value, "nothing")),
        Verb::CheckIndex(index) => format!("if {key} is @{index}"),
        Verb::Acquire(session) => format!("acquire {key} for {session}"),
        Verb::Release(session) => format!("release {key} for {session}"),
        Verb::CreateSession(_) => format!("create session {key}"),
        Verb::DestroySession => format!("destroy session {key}"),
    };
    match clauses {
        [
            Clause {
                key,
                verb: Verb::CheckValue(from),
            },
            Clause {
                key: same,
                verb: Verb::Put(to),
            },
        ] if key == same => {
            format!("cas {to} over {}", or(from, "nothing"))
        }
        _ => clauses.iter().map(words).collect::<Vec<_>>().join(", "),
    }
}

/// The letter that stands for a part: `a` to `z`, then `aa`.
pub fn letter(part: usize) -> String {
    let last = char::from(b'a' + (part % 26) as u8);
    if part < 26 {
        last.to_string()
    } else {
        letter(part / 26 - 1) + &last.to_string()
    }
}

const COLUMN: usize = 4;
/// Larger counterexamples are listed without a timeline.
const DRAWN: usize = 20;
/// Of a longer order only the end is listed, and as many of the operations that are not in it.
const LISTED: usize = 40;

/// One operation of a [`Listing`].
pub struct Row<'a> {
    /// `None` for an initial value.
    pub client: Option<u32>,
    /// The node that received the request; empty if unknown.
    pub asked: &'a str,
    pub words: String,
    pub invoked: Nanos,
    pub returned: Option<Nanos>,
    /// Is listed instead of the two times, which then only give the order.
    pub interval: Option<&'a str>,
}

impl Row<'_> {
    /// The operation, its client and its times.
    pub fn line(&self, moment: impl Fn(Nanos) -> String) -> String {
        let until = self
            .returned
            .map_or_else(String::new, |at| format!(" {}", moment(at)));
        let asked = if self.asked.is_empty() {
            String::new()
        } else {
            format!(" at {}", printable(self.asked))
        };
        let interval = self.interval.map_or_else(
            || format!("{} ..{until}", moment(self.invoked)),
            str::to_owned,
        );
        let place = self
            .client
            .map(|client| format!("client {client}{asked}, {interval}"));
        format!(
            "{:<34} {}",
            self.words,
            place.as_deref().unwrap_or("before all others")
        )
    }
}

/// Operations without a legal order.
pub struct Listing<'a> {
    /// Sorted by invocation.
    pub rows: Vec<Row<'a>>,
    /// The longest legal order, as positions in `rows`.
    pub longest: &'a [usize],
    /// The row that has no place after it.
    pub stuck: usize,
    /// A line before the conclusion.
    pub remark: Option<String>,
}

impl Listing<'_> {
    /// The text. Every operation that its conclusion names is listed.
    pub fn render(&self, moment: impl Fn(Nanos) -> String) -> String {
        let (earlier, order) = self
            .longest
            .split_at(self.longest.len().saturating_sub(LISTED));
        let placed: BTreeSet<&usize> = self.longest.iter().collect();
        let others = (0..self.rows.len())
            .rev()
            .filter(|at| !placed.contains(at))
            .take(LISTED);
        let listed: BTreeSet<usize> = others
            .chain(order.iter().copied())
            .chain([self.stuck])
            .collect();
        let rows: Vec<&Row<'_>> = listed.iter().map(|at| &self.rows[*at]).collect();
        let mut out = String::new();
        if rows.len() < self.rows.len() {
            let _ = writeln!(
                out,
                "  only the {} nearest to the violation are listed",
                rows.len()
            );
        }
        for client in rows
            .iter()
            .filter(|_| rows.len() <= DRAWN)
            .filter_map(|row| row.client)
            .collect::<BTreeSet<u32>>()
        {
            let _ = writeln!(
                out,
                "  client {client:<4} {}",
                lane(&rows, client).trim_end()
            );
        }
        for (at, row) in rows.iter().enumerate() {
            let _ = writeln!(out, "  {:>2}  {}", letter(at), row.line(&moment));
        }
        out.extend(self.remark.iter().map(|remark| format!("  {remark}\n")));
        let name = |at: &usize| letter(listed.range(..*at).count());
        let order = if order.is_empty() {
            "empty".to_owned()
        } else {
            order.iter().map(name).collect::<Vec<_>>().join(", ")
        };
        let after = if earlier.is_empty() {
            String::new()
        } else {
            format!("after {}, ", counted(earlier.len(), "earlier operation"))
        };
        let (stuck, words) = (name(&self.stuck), &self.rows[self.stuck].words);
        let _ = writeln!(
            out,
            "  {after}the longest legal order is {order}; then {stuck} has no place: {words}"
        );
        out
    }
}

/// A lane shows the order of invocations and responses, not durations.
fn lane(rows: &[&Row<'_>], client: u32) -> String {
    let times = rows
        .iter()
        .filter(|row| row.client.is_some())
        .flat_map(|row| [Some(row.invoked), row.returned])
        .flatten();
    let columns: BTreeMap<Nanos, usize> = times
        .collect::<BTreeSet<_>>()
        .into_iter()
        .zip(0..)
        .collect();
    let mut cells = vec![' '; (columns.len() + 2) * COLUMN];
    for (at, row) in rows
        .iter()
        .enumerate()
        .filter(|(_, row)| row.client == Some(client))
    {
        let from = columns[&row.invoked] * COLUMN;
        let until = row
            .returned
            .map_or(cells.len() - 1, |at| columns[&at] * COLUMN + COLUMN - 2);
        cells[from..until].fill('-');
        cells[from] = '|';
        cells[until] = if row.returned.is_some() { '|' } else { '>' };
        for (cell, character) in cells[from + 1..until].iter_mut().zip(letter(at).chars()) {
            *cell = character;
        }
    }
    cells.into_iter().collect()
}

/// Seconds with microseconds, or a position in the file.
pub fn moment(at: Nanos, clock: Clock) -> String {
    match clock {
        Clock::Time if (1..10_000).contains(&at) => format!("{at}ns"),
        Clock::Time => format!("{}.{:06}s", at / 1_000_000_000, at / 1_000 % 1_000_000),
        Clock::Lines => format!("line {at}"),
        Clock::Entries => format!("entry {at}"),
    }
}
