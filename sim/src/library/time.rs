//! The clocks of a host. They drift, stop and jump as the faults decide, and waiting takes no real time.

use super::context;
use muster_runtime::{self as runtime, Runtime};
use sim_world as world;
use sim_world::runtime::Sim;
use std::time::{Duration, SystemTime};

/// No run lasts so long, and a deadline this far ahead does not overflow.
const FOREVER: Duration = Duration::from_secs(365 * 86_400);

/// Waits for `duration` on this host's monotonic clock. A frozen host wakes late.
pub async fn sleep(duration: Duration) {
    context::me();
    // Even a sleep of zero lets other tasks run.
    runtime::sleep::<Sim>(duration.clamp(Duration::from_micros(1), FOREVER)).await;
}

/// Runs `future` for at most `duration`, and then drops it.
pub async fn timeout<F: IntoFuture>(duration: Duration, future: F) -> Result<F::Output, Elapsed> {
    context::me();
    runtime::timeout::<Sim, _>(duration.min(FOREVER), future.into_future())
        .await
        .map_err(|_| Elapsed)
}

/// A [`timeout`] has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the timeout has expired")]
pub struct Elapsed;

/// This host's monotonic clock, from an arbitrary origin. It drifts, stops while the host is suspended, and starts
/// again after a power loss.
#[track_caller]
pub fn now() -> Duration {
    context::me();
    Duration::from_nanos(Sim::now().as_nanos())
}

/// This host's wall clock, which starts at 2026-01-01. It drifts, and may stand still or jump either way.
#[track_caller]
pub fn wall() -> SystemTime {
    context::me();
    SystemTime::UNIX_EPOCH + Duration::from_nanos(Sim::wall().as_unix_nanos())
}

/// The time since the run began: the same on all hosts, and untouched by faults. No real program has such a clock, so
/// use it only in invariants. Reports and pages show this time.
#[track_caller]
pub fn true_time() -> Duration {
    context::me();
    Duration::from_nanos(world::now())
}
