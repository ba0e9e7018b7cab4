//! Supervision of user commands: the guard process, descendants, signal forwarding, and a clock that counts suspended
//! time.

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
pub(super) use signals::{Notices, SignalNotice, interruption, pause, termination};

/// The grace period between SIGTERM and SIGKILL, unless the lease leaves less time.
pub(super) const GRACE: std::time::Duration = std::time::Duration::from_secs(5);

/// Awaits and removes the future in `slot`. Never completes if the slot is empty.
pub(super) async fn finished<T>(
    slot: &mut Option<futures_util::future::LocalBoxFuture<'_, T>>,
) -> T {
    let Some(future) = slot else {
        return std::future::pending().await;
    };
    let value = future.await;
    *slot = None;
    value
}
