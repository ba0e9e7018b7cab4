//! A command of the user's that runs under our eyes: its guard, all that it started, the signals it is to get, a clock
//! that goes on while the machine sleeps.

mod boottime_timer;
mod child_exit;
mod children;
pub(super) mod guard;
mod guard_channel;
mod guarded;
pub(super) mod parent_death;
mod signals;

pub(super) use boottime_timer::{BoottimeTimer, now};
pub(super) use child_exit::{ChildExit, say};
pub(super) use children::{RemainingChildren, reap};
pub(super) use guarded::{CommandEvent, GuardedCommand, our_stdin, run_to_end};
pub(super) use signals::{Notices, SignalNotice, interruption, pause};

/// What a command gets between SIGTERM and SIGKILL, unless there is less time.
pub(super) const GRACE: std::time::Duration = std::time::Duration::from_secs(5);

/// Waits for what is in `slot` and takes it out; for ever if there is nothing.
pub(super) async fn finished<T>(slot: &mut Option<futures_util::future::LocalBoxFuture<'_, T>>) -> T {
    let Some(future) = slot else { return std::future::pending().await };
    let value = future.await;
    *slot = None;
    value
}
