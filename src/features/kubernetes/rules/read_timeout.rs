//! The timeout for reading all rows of the node.
//!
//! The holder writes nothing during that read. A timeout that suits a large node on a slow link would let one silent
//! server stop the sync for minutes, so it begins short and follows the time that reads take.

use super::calls::CALL_TIMEOUT;
use super::options::SyncOptions;
use muster_model::Instant;
use std::time::Duration;

/// For a large node on a slow link.
const MAX_READ_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(super) struct FullReadTimeout {
    timeout: Duration,
    /// When the last read began.
    began: Instant,
}

impl FullReadTimeout {
    pub(super) fn new() -> FullReadTimeout {
        FullReadTimeout {
            timeout: CALL_TIMEOUT,
            began: Instant::ZERO,
        }
    }

    /// For each request of a read. A dry run holds nothing up, and has few attempts.
    pub(super) fn current(&self, options: &SyncOptions) -> Duration {
        if options.is_dry_run {
            return MAX_READ_TIMEOUT;
        }
        self.timeout
    }

    pub(super) fn begin(&mut self, now: Instant) {
        self.began = now;
    }

    pub(super) fn succeed(&mut self, now: Instant) {
        self.timeout = self.with_margin(now);
    }

    /// A quick error says nothing about the link, and changes nothing.
    pub(super) fn fail(&mut self, now: Instant) {
        self.timeout = self.timeout.max(self.with_margin(now));
    }

    fn with_margin(&self, now: Instant) -> Duration {
        (2 * now.since(self.began)).clamp(CALL_TIMEOUT, MAX_READ_TIMEOUT)
    }
}
