//! Timeouts of a case.

use std::time::Duration;

/// Which timeouts apply: the case's own, or short ones for a case that is expected to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// The case's own timeouts.
    Full,
    /// Timeouts are shortened, so that a few hundred listed cases fail in seconds. Sleeps are not: they are part of a
    /// case's meaning.
    Short,
}

impl Patience {
    /// Short, unless `CONFORMANCE_PATIENCE=full` is set.
    pub fn of_a_listed_case() -> Patience {
        match std::env::var("CONFORMANCE_PATIENCE").as_deref() {
            Ok("full") => Patience::Full,
            Ok(_) | Err(_) => Patience::Short,
        }
    }

    /// How long a step is retried.
    pub fn until(self, asked: Duration) -> Duration {
        self.at_most(asked, Duration::from_millis(600))
    }

    /// The time within which a background request must return.
    pub fn within(self, asked: Duration) -> Duration {
        self.at_most(asked, Duration::from_secs(2))
    }

    /// The read timeout of a request.
    pub fn request(self, asked: Duration) -> Duration {
        self.at_most(asked, Duration::from_secs(5))
    }

    /// The time within which an agent must be ready.
    pub fn start(self) -> Duration {
        self.at_most(Duration::from_secs(30), Duration::from_secs(10))
    }

    /// How often an agent is started before it counts as failed: a port may have been taken in between.
    pub fn starts(self) -> usize {
        match self {
            Patience::Full => 2,
            Patience::Short => 1,
        }
    }

    fn at_most(self, asked: Duration, short: Duration) -> Duration {
        match self {
            Patience::Full => asked,
            Patience::Short => asked.min(short),
        }
    }
}
