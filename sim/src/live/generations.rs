//! When the clients move to fresh keys and sessions.
//!
//! A write with an unknown outcome may take effect at any later time, and a session may expire at any time. So each
//! multiplies the search over all later operations on its key. Moving on keeps every search small, however long the
//! run is.

/// Enough for each client to contend for each key many times.
const OPERATIONS_PER_CLIENT: u32 = 100;
/// With few clients, a single timeout must not end a generation.
const MIN_UNKNOWN_WRITES: u32 = 4;

/// Counts the operations on the current generation of keys.
#[derive(Debug)]
pub(super) struct KeyGenerations {
    clients: u32,
    current: u32,
    operations: u32,
    unknown_writes: u32,
}

impl KeyGenerations {
    pub(super) fn new(clients: u32) -> KeyGenerations {
        KeyGenerations {
            clients,
            current: 0,
            operations: 0,
            unknown_writes: 0,
        }
    }

    /// The generation that clients write to. The first is 0.
    pub(super) fn current(&self) -> u32 {
        self.current
    }

    /// Counts an operation on a key of `generation`, and starts the next one if the current one is full.
    pub(super) fn count(&mut self, generation: u32, is_unknown: bool) {
        if generation != self.current {
            return;
        }
        self.operations += 1;
        self.unknown_writes += u32::from(is_unknown);

        // One fault leaves the writes of many clients open at once.
        let max_unknown = MIN_UNKNOWN_WRITES.max(self.clients / 2);
        if self.operations >= OPERATIONS_PER_CLIENT * self.clients
            || self.unknown_writes >= max_unknown
        {
            self.advance();
        }
    }

    /// Starts the next generation.
    pub(super) fn advance(&mut self) {
        *self = KeyGenerations {
            current: self.current + 1,
            ..KeyGenerations::new(self.clients)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::KeyGenerations;

    /// How many such operations end the first generation.
    fn length(clients: u32, is_unknown: bool) -> u32 {
        let mut generations = KeyGenerations::new(clients);
        let mut count = 0;
        while generations.current() == 0 {
            generations.count(0, is_unknown);
            count += 1;
        }
        count
    }

    #[test]
    fn a_generation_ends_after_many_operations_or_a_few_unknown_outcomes() {
        assert_eq!(length(15, false), 1_500);
        assert_eq!(length(15, true), 7);
        assert_eq!(length(1, true), 4);
    }

    #[test]
    fn late_operations_on_old_keys_do_not_end_the_next_generation() {
        let mut generations = KeyGenerations::new(1);
        generations.advance();

        (0..1_000).for_each(|_| generations.count(0, true));
        assert_eq!(generations.current(), 1);
    }
}
