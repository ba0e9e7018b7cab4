//! Ends a run in which a task spins. Time passes only between two polls, so a task that waits for it without yielding
//! would hang the run.

use std::backtrace::Backtrace;
use std::cell::Cell;

/// Readings of the clock at one instant that count as spinning.
const MAX_READINGS: u32 = 1_000_000;
/// The callers that a report names.
const MAX_CALLERS: usize = 4;
/// Crates whose functions say nothing about the place of a loop.
const PLUMBING: [&str; 9] = [
    "std",
    "core",
    "alloc",
    "tokio",
    "futures_util",
    "madsim",
    "async_task",
    "muster_runtime",
    "sim_world",
];

/// Counts a reading of the clock at the simulated time `now`.
///
/// # Panics
/// If there are too many. The panic has the place of the reading.
#[track_caller]
pub(super) fn count_reading(now: u64) {
    thread_local!(static READINGS: Cell<(u64, u32)> = const { Cell::new((0, 0)) });

    let (then, readings) = READINGS.get();
    READINGS.set((now, if then == now { readings + 1 } else { 0 }));

    assert!(
        readings != MAX_READINGS,
        "a task spins: it has read the clock a million times without yielding{}",
        callers(&Backtrace::force_capture().to_string())
    );
}

/// A line for each of the innermost functions in `backtrace`. The loop is often further out than the reading.
fn callers(backtrace: &str) -> String {
    let mut functions: Vec<&str> = backtrace
        .lines()
        .filter_map(|line| Some(line.split_once(": ")?.1))
        .map(|function| function.trim_end_matches("::{{closure}}"))
        .filter(|function| {
            let path = function.trim_start_matches('<').split_once("::");
            path.is_some_and(|(first, _)| !first.contains(' ') && !PLUMBING.contains(&first))
        })
        .collect();

    functions.dedup();
    functions.truncate(MAX_CALLERS);
    let lines = functions.iter().map(|it| format!("\n      in {it}"));
    lines.collect()
}
