//! Virtual time for unit tests.
//!
//! The clock advances only while every task waits for a timer, so a busy host cannot make a timeout
//! expire. A test that asserts that no election or timeout happens needs that. It must not wait for
//! a socket or a thread of its own, because the clock would run ahead meanwhile.

use super::Tokio;
use crate::Runtime;
use std::cell::Cell;
use std::future::Future;

thread_local! {
    static IS_ON: Cell<bool> = const { Cell::new(false) };
}

/// Whether [`Tokio`]'s clocks are virtual on this thread.
pub(super) fn is_on() -> bool {
    IS_ON.get()
}

/// Runs `test` and all its tasks on this thread, on virtual time.
pub fn block_on<F: Future>(test: F) -> F::Output {
    // Fixes the clock's origin before the runtime pauses its own clock.
    Tokio::now();

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .on_thread_start(|| IS_ON.set(true))
        .build()
        .expect("a runtime starts");

    IS_ON.set(true);
    let output = runtime.block_on(Box::pin(test));
    drop(runtime);
    IS_ON.set(false);

    output
}

#[test]
fn the_clocks_follow_timers_and_not_the_host() {
    use std::time::Duration;

    block_on(async {
        let began = Tokio::now();
        let booted = Tokio::boot_time();

        #[expect(clippy::disallowed_methods, reason = "a stall of the host")]
        std::thread::sleep(Duration::from_millis(20));
        assert_eq!(Tokio::now(), began);

        crate::sleep::<Tokio>(Duration::from_secs(3600)).await;
        assert_eq!(Tokio::now().since(began).as_secs(), 3600);
        assert_eq!(Tokio::boot_time().since(booted).as_secs(), 3600);
    });
}
