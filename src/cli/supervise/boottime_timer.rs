//! A clock and a timer that include time spent suspended (`CLOCK_BOOTTIME`).
//!
//! The runtime's clock stops while the host is suspended, but a session's TTL on the server keeps running.

use muster_model::Instant;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::sys::system;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The time since boot, which all processes of the host share.
pub(crate) fn now() -> Instant {
    Tokio::boot_time()
}

/// A resettable timer.
pub(crate) struct BoottimeTimer(AsyncFd<OwnedFd>);

impl BoottimeTimer {
    /// Creates a disarmed timer.
    #[allow(
        deprecated,
        reason = "sound for a descriptor that is owned; the constructor that replaces it is unsafe to call"
    )]
    pub(crate) fn new() -> io::Result<BoottimeTimer> {
        let timer = system().boot_timer()?;
        Ok(BoottimeTimer(AsyncFd::with_interest(
            timer,
            Interest::READABLE,
        )?))
    }

    /// Waits until [`now`] reaches `deadline`.
    pub(crate) async fn at(&self, deadline: Instant) -> io::Result<()> {
        system().arm_boot_timer(self.0.as_fd(), deadline)?;
        while now() < deadline {
            self.0.readable().await?.clear_ready();
        }
        Ok(())
    }

    /// Waits for `duration`, like [`BoottimeTimer::at`].
    pub(crate) async fn after(&self, duration: Duration) -> io::Result<()> {
        self.at(now() + duration).await
    }
}

#[cfg(test)]
mod tests {
    use super::{BoottimeTimer, now};
    use muster_runtime::Runtime;
    use muster_runtime::tokio::Tokio;
    use std::time::Duration;

    #[test]
    fn an_alarm_rings_when_its_time_has_come_and_can_be_set_again() {
        Tokio::block_on(async {
            let alarm = BoottimeTimer::new().unwrap();
            for wait in [
                Duration::ZERO,
                Duration::from_millis(20),
                Duration::from_millis(5),
            ] {
                let deadline = now() + wait;
                alarm.at(deadline).await.unwrap();
                assert!(now() >= deadline);
            }
            let early = now();
            alarm.at(early).await.unwrap();
        });
    }
}
