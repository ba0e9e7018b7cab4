//! Adapts the size of appends and snapshot chunks to the link.

use crate::wire::APPEND_BYTES;
use muster_rpc::transfer_time;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// One second at 1 Mbit/s.
const MIN_BYTES: usize = 128 << 10;
/// The target duration of a full batch. A follower confirms a batch only when it has all of it.
const TARGET: Duration = Duration::from_secs(2);
/// The factor by which one fast RPC may grow the batch.
const MAX_GROWTH: usize = 4;
/// With two batches in flight the link is never idle while one is confirmed.
const WINDOW_BATCHES: usize = 2;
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

    /// No further batch is sent while this many bytes await a reply.
    pub(super) fn window_bytes(&self) -> usize {
        self.bytes() * WINDOW_BATCHES
    }

    /// Adapts to an RPC that succeeded after `took`. `bytes` includes those that were in flight before it.
    pub(super) fn succeeded(&self, bytes: usize, took: Duration) {
        // A small RPC says little about bandwidth.
        if bytes < self.bytes() / 2 {
            return;
        }

        let within_target = bytes as u128 * TARGET.as_micros() / took.as_micros().max(1);
        self.set((within_target as usize).min(bytes * MAX_GROWTH));
    }

    /// Adapts to an RPC that failed.
    pub(super) fn failed(&self) {
        self.set(self.bytes() / 2);
    }

    fn set(&self, bytes: usize) {
        self.0
            .store(bytes.clamp(MIN_BYTES, APPEND_BYTES), Ordering::Relaxed);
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
            for _ in 0..4 {
                let took = Duration::from_secs_f64(size.bytes() as f64 / bandwidth as f64);
                size.succeeded(size.bytes(), took);
            }
            size.bytes()
        };

        assert_eq!(settle(100_000_000), APPEND_BYTES);
        size.succeeded(100, Duration::from_secs(5));
        assert_eq!(
            size.bytes(),
            APPEND_BYTES,
            "a slow small append is the disk's doing"
        );

        assert_eq!(settle(20_000), MIN_BYTES);
        assert_eq!(settle(131_072), 262_144);
        size.failed();
        assert_eq!(size.bytes(), 131_072);
    }
}
