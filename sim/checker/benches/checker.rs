//! Benchmarks both checkers on synthetic histories: `cargo bench -p muster-checker`.
#![allow(clippy::disallowed_methods, reason = "it measures real time")]

use muster_checker::rounds::Budget;
use muster_checker::{
    Action, Found, Headers, History, Mode, Operation, Outcome, Verb, check_apart_from_indexes,
    witness,
};
use std::sync::Arc;
use std::time::Instant;

/// The same allocator as `muster-sim`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Parameters of a synthetic history.
#[derive(Clone, Copy)]
struct Shape {
    operations: u64,
    clients: u64,
    keys: u64,
    /// One in this many writes gets no response.
    unanswered: u64,
    /// Five values that are written again and again and compared by value, as in Jepsen's test of a register.
    has_few_values: bool,
}

fn chance(turn: u64, purpose: u64) -> u64 {
    let mixed = (turn ^ purpose << 40).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 24
}

/// A linearizable history in which every client always has a request in flight, ordered by response time.
fn history(shape: Shape) -> History {
    let mut entries: Vec<Option<Found>> = vec![None; shape.keys as usize];
    let mut free_at = vec![0; shape.clients as usize];
    let operation = |turn: u64| {
        let (client, key, now) = (
            (turn % shape.clients) as usize,
            chance(turn, 0) % shape.keys,
            (turn + 1) * 10,
        );
        let (invoked, at) = (
            free_at[client] + 1,
            now + chance(turn, 1) % (shape.clients * 10 - 2),
        );
        let (entry, key) = (&mut entries[key as usize], Arc::from(format!("key/{key}")));
        free_at[client] = at;
        let text = |purpose| {
            Arc::<str>::from(
                if shape.has_few_values {
                    chance(turn, purpose) % 5
                } else {
                    turn
                }
                .to_string(),
            )
        };
        let (action, took) = match chance(turn, 4) % 5 {
            0 if shape.has_few_values => {
                let took = entry.as_ref().is_some_and(|it| it.value == text(3));
                (
                    Action::on_key(&key, [Verb::CheckValue(Some(text(3))), Verb::Put(text(2))]),
                    took,
                )
            }
            0 | 1 => (Action::Put { value: text(2) }, true),
            _ => (
                Action::Get {
                    mode: Mode::Default,
                },
                false,
            ),
        };
        let modify = if shape.has_few_values { 0 } else { turn + 1 };
        let outcome = match entry.as_ref() {
            _ if action.writes() && chance(turn, 5).is_multiple_of(shape.unanswered) => {
                Outcome::Unknown
            }
            _ if action.writes() => Outcome::Wrote { at, took },
            found => {
                let headers = Headers {
                    index: found.map_or(0, |it| it.modify),
                    ..Headers::default()
                };
                Outcome::Read {
                    at,
                    found: found.map(|it| Found {
                        value: (*it.value).into(),
                        ..*it
                    }),
                    headers,
                }
            }
        };
        if took {
            *entry = Some(Found {
                value: text(2),
                modify,
                create: entry.as_ref().map_or(modify, |it| it.create),
            });
        }
        Operation {
            client: client as u32,
            asked: "".into(),
            key,
            action,
            invoked,
            outcome,
        }
    };
    let mut operations: Vec<Operation> = (0..shape.operations).map(operation).collect();
    operations.sort_by_key(|operation| operation.returned().unwrap_or(operation.invoked));
    History { operations }
}

/// Prints the median of five runs.
fn measure(what: &str, work: impl Fn() -> String) {
    let mut runs = [(); 5].map(|()| {
        let (began, result) = (Instant::now(), work());
        (began.elapsed(), result)
    });
    runs.sort();
    println!(
        "{what:<72} {:>8.1} ms  {}",
        runs[2].0.as_secs_f64() * 1e3,
        runs[2].1
    );
}

fn search(what: &str, history: &History) {
    measure(what, || {
        let report =
            check_apart_from_indexes(history, Budget::for_recording(history.operations.len()));
        let parts = report
            .counterexample
            .as_ref()
            .map(|it| format!(", {} operations shown", it.parts.len()))
            .unwrap_or_default();
        format!("{:?}, {} steps{parts}", report.verdict(), report.steps)
    });
}

fn main() {
    let one_key = Shape {
        operations: 10_000,
        clients: 10,
        keys: 1,
        unanswered: u64::MAX,
        has_few_values: false,
    };
    let million = history(Shape {
        operations: 1_000_000,
        keys: 8,
        ..one_key
    });
    measure("indexes: 1,000,000 operations, 10 clients, 8 keys", || {
        format!("{:?}", witness::verify(&million))
    });
    search("search: the same", &million);
    search(
        "search: 10,000 operations, 10 clients, one key",
        &history(one_key),
    );
    search(
        "search: 50 clients",
        &history(Shape {
            clients: 50,
            ..one_key
        }),
    );
    search(
        "search: 10 clients, 5 % of writes unanswered",
        &history(Shape {
            unanswered: 20,
            ..one_key
        }),
    );
    search(
        "search: five values, compared by value",
        &history(Shape {
            has_few_values: true,
            ..one_key
        }),
    );
    search(
        "search: five values, 5 % of writes unanswered",
        &history(Shape {
            has_few_values: true,
            unanswered: 20,
            ..one_key
        }),
    );
    let mut wrong = history(Shape {
        operations: 100_000,
        unanswered: 100,
        ..one_key
    });
    let mut reads =
        wrong
            .operations
            .iter_mut()
            .skip(50_000)
            .filter_map(|it| match &mut it.outcome {
                Outcome::Read { found, .. } => Some(found),
                _ => None,
            });
    let old = reads.next().and_then(|found| found.clone());
    reads
        .nth(1_000)
        .into_iter()
        .for_each(|found| found.clone_from(&old));
    search(
        "search: 100,000 operations with one stale read, and its counterexample",
        &wrong,
    );
}
