//! Adapts the size of appends and snapshot chunks to the link.

use crate::raft::wire::APPEND_BYTES;
use crate::rpc::transfer_time;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// One second at 1 Mbit/s.
const MIN_BYTES: usize = 128 << 10;
/// The target duration of a full batch. A follower confirms a batch only when it has all of it, and an older release
/// sends no keepalive meanwhile.
const TARGET: Duration = Duration::from_secs(2);
/// An RPC's time besides the transfer: round trips and the follower's disk.
const HANDLING: Duration = Duration::from_secs(10);

/// The current batch size for one follower.
#[derive(Debug)]
pub(super) struct BatchSize(AtomicUsize);

impl Default for BatchSize {
    fn default() -> BatchSize {
        BatchSize(AtomicUsize::new(MIN_BYTES))
    }
}

impl BatchSize {
    pub(super) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Adapts to an RPC of `bytes` that succeeded after `took`, or failed. Small ones say little about bandwidth.
    pub(super) fn observe(&self, bytes: usize, took: Option<Duration>) {
        let next = match took {
            None => self.bytes() / 2,
            Some(_) if bytes < self.bytes() / 2 => return,
            Some(took) => ((bytes as u128 * TARGET.as_micros() / took.as_micros().max(1)) as usize)
                .min(bytes * 4),
        };
        self.0
            .store(next.clamp(MIN_BYTES, APPEND_BYTES), Ordering::Relaxed);
    }
}

/// The timeout of an RPC of `bytes`. A dead peer is detected sooner, by its silence.
pub(super) fn timeout_for(bytes: usize) -> Duration {
    HANDLING + transfer_time(bytes)
}

#[cfg(test)]
mod tests {
    use super::{APPEND_BYTES, BatchSize, MIN_BYTES};
    use std::time::Duration;

    #[test]
    fn batches_follow_the_link_within_their_bounds() {
        let size = BatchSize::default();
        let settle = |bandwidth: usize| {
            (0..4).for_each(|_| {
                size.observe(
                    size.bytes(),
                    Some(Duration::from_secs_f64(
                        size.bytes() as f64 / bandwidth as f64,
                    )),
                )
            });
            size.bytes()
        };
        assert_eq!(settle(100_000_000), APPEND_BYTES);
        size.observe(100, Some(Duration::from_secs(5)));
        assert_eq!(
            size.bytes(),
            APPEND_BYTES,
            "a slow small append is the disk's doing"
        );
        assert_eq!((settle(20_000), settle(131_072)), (MIN_BYTES, 262_144));
        size.observe(1, None);
        assert_eq!(size.bytes(), 131_072);
    }
}
