//! Delays between the threads of one agent.
//!
//! Every lock, channel and timer ends a wait by waking a task. So one delay here reaches all of them, and the product
//! needs no point of its own for it.

use super::KernelWait;
use sim_record::Prng;
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::ready;
use std::time::Duration;

/// The share of wake-ups that are delayed, in parts per million.
const DELAYED_PPM: u32 = 15_000;
/// A thread waits for a core, and now and then for a whole time slice.
const MAX_DELAYS: [(u64, Duration); 2] = [
    (7, Duration::from_millis(1)),
    (1, Duration::from_millis(20)),
];

thread_local! {
    /// `None` in a run without preemption.
    static DRAWS: RefCell<Option<Prng>> = const { RefCell::new(None) };
}

/// From now on, some wake-ups of the agents' tasks are late in this thread's run.
pub fn enable(seed: u64) {
    DRAWS.set(Some(Prng::new(seed, "preemption", 1)));
}

fn draw_delay() -> Option<Duration> {
    let delay = DRAWS.with_borrow_mut(|draws| {
        let rng = draws.as_mut()?;
        rng.chance(DELAYED_PPM).then(|| {
            let max = rng.weighted(MAX_DELAYS);
            rng.duration(&(Duration::ZERO..max))
        })
    })?;

    let host_id = crate::me();
    crate::with(|w| w.host(host_id).is_agent).then_some(delay)
}

/// Runs `task`, and now and then holds one of its polls back.
pub(super) async fn preemptible<T>(task: impl Future<Output = T>) -> T {
    let mut task = pin!(task);
    let mut delay = None;

    poll_fn(|context| {
        if delay.is_none() {
            delay = draw_delay().map(|time| Box::pin(KernelWait::after(time)));
        }
        if let Some(wait) = &mut delay {
            ready!(wait.as_mut().poll(context));
            delay = None;
        }
        task.as_mut().poll(context)
    })
    .await
}
