//! Detects a TLS record that has arrived only in part.
//!
//! TLS yields no plaintext until a record is complete. The largest record exceeds TCP's initial congestion window, so
//! it takes an extra round trip on a connection that was idle. Neither side may take that time for silence.

use muster_model::Instant;

/// Its methods take the total bytes of ciphertext that the stream has read.
pub(super) struct PartialRecord {
    /// That total when the last plaintext was read.
    decrypted: u64,
    since: Option<Instant>,
}

impl PartialRecord {
    pub(super) fn none(ciphertext: u64) -> PartialRecord {
        PartialRecord {
            decrypted: ciphertext,
            since: None,
        }
    }

    /// Records a read that yielded no plaintext. Returns whether a record began with it.
    pub(super) fn note_pending(&mut self, ciphertext: u64, clock: fn() -> Instant) -> bool {
        let has_begun = ciphertext > self.decrypted && self.since.is_none();
        if has_begun {
            self.since = Some(clock());
        }
        has_begun
    }

    /// When the first bytes of the incomplete record arrived.
    pub(super) fn since(&self) -> Option<Instant> {
        self.since
    }
}
