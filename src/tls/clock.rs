//! The clock for checking certificate validity.

use muster_runtime::Runtime;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

/// The runtime's wall clock, for rustls.
pub struct WallClock<R>(PhantomData<fn() -> R>);

impl<R: Runtime> WallClock<R> {
    /// Reads the wall clock of `R`.
    pub fn new() -> WallClock<R> {
        WallClock(PhantomData)
    }

    /// The current time.
    pub fn unix_time() -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_nanos(R::wall().as_unix_nanos()))
    }
}

impl<R: Runtime> Default for WallClock<R> {
    fn default() -> WallClock<R> {
        WallClock::new()
    }
}

impl<R> fmt::Debug for WallClock<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WallClock")
    }
}

impl<R: Runtime> TimeProvider for WallClock<R> {
    fn current_time(&self) -> Option<UnixTime> {
        Some(WallClock::<R>::unix_time())
    }
}
