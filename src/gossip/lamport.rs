//! Lamport clocks (Lamport 1978): an event gets a later time than every event its origin has seen.

/// Highest time accepted. Clocks advance by one per event, so a higher one is bogus.
pub const MAX_LAMPORT: u64 = 1 << 48;

/// One member's logical clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Lamport {
    last: u64,
}

impl Lamport {
    /// Resumes from `last`.
    pub fn of(last: u64) -> Lamport {
        Lamport {
            last: last.min(MAX_LAMPORT),
        }
    }

    /// The latest time issued or witnessed.
    pub fn last(self) -> u64 {
        self.last
    }

    /// Advances the clock and returns the time for a new event.
    pub fn tick(&mut self) -> u64 {
        // Saturates: at the end of the range only ordering is lost.
        self.last = (self.last + 1).min(MAX_LAMPORT);
        self.last
    }

    /// Advances the clock to a time seen in a message.
    pub fn witness(&mut self, at: u64) {
        self.last = self.last.max(at.min(MAX_LAMPORT));
    }
}

#[cfg(test)]
mod tests {
    use super::{Lamport, MAX_LAMPORT};

    #[test]
    fn what_comes_after_what_was_heard_is_later() {
        let mut clock = Lamport::default();
        assert_eq!(clock.tick(), 1);
        clock.witness(40);
        clock.witness(3);
        assert_eq!(clock.tick(), 41);
    }

    #[test]
    fn a_lie_does_not_carry_the_clock_beyond_its_range() {
        let mut clock = Lamport::default();
        clock.witness(u64::MAX);
        assert_eq!((clock.tick(), clock.last()), (MAX_LAMPORT, MAX_LAMPORT));
    }
}
