//! A bounded buffer for the tail of a stream.

/// The last bytes written, and the total count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputTail {
    limit: usize,
    kept: Vec<u8>,
    written: u64,
}

impl OutputTail {
    /// Keeps up to `limit` bytes. It allocates on the first write, and never more than twice the limit.
    pub fn new(limit: usize) -> OutputTail {
        OutputTail {
            limit,
            kept: Vec::new(),
            written: 0,
        }
    }

    /// The most bytes kept.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Appends `bytes`, and drops the oldest beyond the limit.
    pub fn write(&mut self, bytes: &[u8]) {
        self.written = self.written.saturating_add(bytes.len() as u64);
        let bytes = &bytes[bytes.len().saturating_sub(self.limit)..];
        if self.kept.len() + bytes.len() > self.limit.saturating_mul(2) {
            // Moves at most `limit` bytes per `limit` bytes written, so the cost is amortized O(1) per byte.
            let keep = self.limit - bytes.len();
            self.kept.drain(..self.kept.len() - keep);
        }
        self.kept.extend_from_slice(bytes);
    }

    /// The last bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.kept[self.kept.len().saturating_sub(self.limit)..]
    }

    /// How many bytes were written.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Whether bytes were dropped.
    pub fn is_cut(&self) -> bool {
        self.written > self.bytes().len() as u64
    }

    /// The tail as text. Invalid UTF-8 becomes U+FFFD.
    pub fn text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(self.bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::OutputTail;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_tail_is_the_end_of_all_that_was_written(limit in 0usize..20, pieces in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..50), 0..12)) {
            let mut tail = OutputTail::new(limit);
            let mut all = Vec::new();
            for piece in &pieces {
                tail.write(piece);
                all.extend_from_slice(piece);
                prop_assert_eq!(tail.bytes(), &all[all.len().saturating_sub(limit)..]);
                prop_assert_eq!((tail.written(), tail.is_cut()), (all.len() as u64, all.len() > limit));
                prop_assert!(tail.kept.len() <= 2 * limit);
            }
        }
    }
}
