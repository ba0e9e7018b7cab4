//! A counterexample as text: a lane for each client, time from left to right.

use crate::counterexample::Counterexample;
use crate::history::{Action, Clause, Clock, Found, Mode, Nanos, Operation, Outcome, Verb};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

/// The operation and its response in a few words, such as `put 1-7` or `get: 1-7 @12`.
pub fn label(operation: &Operation) -> String {
    let asked = match &operation.action {
        Action::Put { value } => format!("put {value}"),
        Action::Cas { value, expect } => format!("cas {value} over @{expect}"),
        Action::Get { mode: Mode::Default } => "get".to_owned(),
        Action::Get { mode: Mode::Consistent } => "get?consistent".to_owned(),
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

/// Escapes and truncates a text for display in a terminal.
pub fn printable(text: &str) -> String {
    const MAX_LEN: usize = 200;
    let shown: String = text.chars().take(MAX_LEN).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect();
    if text.chars().nth(MAX_LEN).is_some() { shown + "..." } else { shown }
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
        [Clause { key, verb: Verb::CheckValue(from) }, Clause { key: same, verb: Verb::Put(to) }] if key == same => {
            format!("cas {to} over {}", or(from, "nothing"))
        }
        _ => clauses.iter().map(words).collect::<Vec<_>>().join(", "),
    }
}

/// The letter that stands for a part: `a` to `z`, then `aa`.
pub fn letter(part: usize) -> String {
    let last = char::from(b'a' + (part % 26) as u8);
    if part < 26 { last.to_string() } else { letter(part / 26 - 1) + &last.to_string() }
}

const COLUMN: usize = 4;
/// Larger counterexamples are listed without a timeline.
const DRAWN: usize = 20;
/// Only the last this many operations are listed.
const LISTED: usize = 100;

/// The counterexample as text.
pub fn render(counterexample: &Counterexample) -> String {
    let Counterexample { key, parts, useless, longest, stuck, clock } = counterexample;
    let mut out = format!("key {}: no order of these {} operations explains every answer\n", printable(key), parts.len());
    let clients: BTreeSet<u32> = parts.iter().filter(|_| parts.len() <= DRAWN).map(|part| part.operation.client).collect();
    for client in clients {
        let _ = writeln!(out, "  client {client:<4} {}", lane(counterexample, client).trim_end());
    }
    for (at, part) in parts.iter().enumerate().skip(parts.len().saturating_sub(LISTED)) {
        let Operation { client, asked, invoked, .. } = &part.operation;
        let until = part.operation.returned().map_or_else(String::new, |at| format!(" {}", moment(at, *clock)));
        let asked = if asked.is_empty() { String::new() } else { format!(" at {}", printable(asked)) };
        let _ = writeln!(
            out,
            "  {:>2}  {:<34} client {client}{asked}, {} ..{until}",
            letter(at),
            label(&part.operation),
            moment(*invoked, *clock)
        );
    }
    if *useless > 0 {
        let _ = writeln!(out, "  other writes that could come in between do not help ({useless})");
    }
    let order: Vec<String> = longest.iter().skip(longest.len().saturating_sub(LISTED)).map(|part| letter(*part)).collect();
    let order = if order.is_empty() { "empty".to_owned() } else { order.join(", ") };
    let _ =
        writeln!(out, "  the longest legal order is {order}; then {} has no place: {}", letter(*stuck), label(&parts[*stuck].operation));
    out
}

/// A lane shows the order of invocations and responses, not durations.
fn lane(counterexample: &Counterexample, client: u32) -> String {
    let times = counterexample.parts.iter().flat_map(|part| [Some(part.operation.invoked), part.operation.returned()]).flatten();
    let columns: BTreeMap<Nanos, usize> = times.collect::<BTreeSet<_>>().into_iter().zip(0..).collect();
    let mut cells = vec![' '; (columns.len() + 2) * COLUMN];
    for (at, part) in counterexample.parts.iter().enumerate().filter(|(_, part)| part.operation.client == client) {
        let from = columns[&part.operation.invoked] * COLUMN;
        let until = part.operation.returned().map_or(cells.len() - 1, |at| columns[&at] * COLUMN + COLUMN - 2);
        cells[from..until].fill('-');
        cells[from] = '|';
        cells[until] = if part.operation.returned().is_some() { '|' } else { '>' };
        for (cell, character) in cells[from + 1..until].iter_mut().zip(letter(at).chars()) {
            *cell = character;
        }
    }
    cells.into_iter().collect()
}

/// Seconds with microseconds, or a position in the file.
fn moment(at: Nanos, clock: Clock) -> String {
    match clock {
        Clock::Time => format!("{}.{:06}s", at / 1_000_000_000, at / 1_000 % 1_000_000),
        Clock::Lines => format!("line {at}"),
        Clock::Entries => format!("entry {at}"),
    }
}
