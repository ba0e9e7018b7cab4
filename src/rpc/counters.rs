//! RPC counters for `/v1/agent/metrics`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// Live counters of one [`RpcPool`](super::RpcPool) or one [`serve`](super::serve).
        #[derive(Debug, Default)]
        pub struct Counters { $($(#[$doc])* pub(super) $name: AtomicU64),* }

        /// A snapshot of the counters.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct CounterValues { $($(#[$doc])* pub $name: u64),* }

        impl Counters {
            /// Reads the counters one by one, so under load they may be slightly inconsistent.
            pub fn tally(&self) -> CounterValues {
                CounterValues { $($name: self.$name.load(Relaxed)),* }
            }
        }
    };
}

counters! {
    /// Connections that completed the hello.
    connected,
    /// Failed dials, and hellos that were rejected or timed out.
    refused,
    /// Connections rejected by the per-address limit.
    over_limit,
    /// Connections rejected by the limit on open files.
    out_of_files,
    /// Those of the `connected` ones that a server no longer serves.
    closed,
    /// Malformed frames. Each closed its connection.
    malformed,
    /// Connections lost with calls in flight.
    lost,
    /// Requests sent or received.
    requests,
    /// Requests that the caller cancelled before the reply.
    abandoned,
}

pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Relaxed);
}
