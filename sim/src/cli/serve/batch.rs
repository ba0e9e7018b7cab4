//! Makes several served runs at once, each on a thread, as a [`RunQueue`] decides.

use crate::cli::{Failure, terminal};
use crate::tools::serve::RunQueue;
use std::sync::mpsc;
use std::time::Duration;

/// The runs at once, unless `--jobs` says otherwise.
pub(super) const MAX_AT_ONCE: usize = 20;
/// The pause between two starts. A cluster and its copies need most of their CPU time when they start.
const START_INTERVAL: Duration = Duration::from_millis(400);

/// Returns the result of each of `count` runs, or `None` for one that Ctrl-C has kept from starting.
pub(super) fn run_all<T: Send>(
    count: usize,
    jobs: usize,
    run: impl Fn(usize) -> Result<T, Failure> + Sync,
    has_lagged: impl Fn(&T) -> bool,
) -> Result<Vec<Option<T>>, Failure> {
    let mut queue = RunQueue::new(count, jobs);
    let mut results = Vec::from_iter(std::iter::repeat_with(|| None).take(count));
    let mut failure = None;
    let elapsed = terminal::stopwatch();
    let (sender, finished) = mpsc::channel();

    std::thread::scope(|scope| {
        while !queue.is_done() {
            if failure.is_some() || !terminal::should_continue() {
                queue.cancel();
            }
            if let Some(ticket) = queue.start() {
                let (sender, run) = (sender.clone(), &run);
                scope.spawn(move || drop(sender.send((ticket, run(ticket.number)))));
            }

            let done = results.iter().flatten().count();
            terminal::progress(&[format!("{done} of {count} runs, {} s", elapsed().as_secs())]);
            let Ok((ticket, result)) = finished.recv_timeout(START_INTERVAL) else {
                continue;
            };

            let limit = queue.limit;
            let stands = queue.finish(ticket, result.as_ref().is_ok_and(&has_lagged));
            if queue.limit < limit {
                terminal::complain(format!(
                    "The machine is busy: repeating the runs that lag, with {} at once. That takes longer.",
                    queue.limit
                ));
            }

            match result {
                Ok(result) if stands => results[ticket.number] = Some(result),
                Ok(_) => {}
                Err(error) => failure = Some(error),
            }
        }
    });

    terminal::progress(&[]);
    failure.map_or(Ok(results), Err)
}
