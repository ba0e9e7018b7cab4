//! Ends a request that makes no progress. Its [`RequestClock`] decides when.

use super::SWEEP_INTERVAL;
use super::body::{ApiBody, DISCARD_TIMEOUT};
use crate::support::request_clock::RequestClock;
use hyper::Method;
use muster_api::ApiError;
use muster_config::Config;
use muster_model::ErrorKind;
use muster_runtime::{Elapsed, Runtime};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::Duration;

/// What the last attempt at a request may take beyond the holds.
const LAST_ATTEMPT: Duration = Duration::from_secs(10);

/// What is kept of the promised time for sending the error, which may wait for an unread body.
const RESPONSE_MARGIN: Duration = DISCARD_TIMEOUT.saturating_mul(2);

/// A sweep may be delayed by this much, and still find a request before it expires.
const SWEEP_MARGIN: Duration = Duration::from_secs(1);

/// The time within which an agent responds to a request that makes no progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResponseDeadline(Duration);

impl ResponseDeadline {
    pub(super) fn of(config: &Config) -> ResponseDeadline {
        ResponseDeadline::new(config.rpc_hold_timeout, config.server)
    }

    /// A client agent may hold a request for `hold`, and then its server may.
    pub(super) fn new(hold: Duration, is_server: bool) -> ResponseDeadline {
        let holds = if is_server { 1 } else { 2 };
        ResponseDeadline(hold * holds + LAST_ATTEMPT)
    }

    /// The time without progress at which a request ends.
    fn limit(self) -> Duration {
        self.0 - RESPONSE_MARGIN
    }

    /// The time without progress after which a request cannot wait for another sweep.
    pub(super) fn late_after(self) -> Duration {
        self.limit() - SWEEP_INTERVAL - SWEEP_MARGIN
    }

    /// Awaits `work` until the request expires. The caller pins it, so that no future holds a second copy.
    pub(super) fn enforce<R: Runtime, F: Future>(
        self,
        clock: &RequestClock,
        mut work: Pin<&mut F>,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        let mut timer = None;

        poll_fn(move |cx| {
            if let Poll::Ready(output) = work.as_mut().poll(cx) {
                return Poll::Ready(Ok(output));
            }

            // Progress only postpones the expiry, so a timer for an earlier one can stay.
            while let Some(expiry) = clock.expiry(self.limit()) {
                if R::now() >= expiry {
                    return Poll::Ready(Err(Elapsed));
                }
                let sleep = timer.get_or_insert_with(|| Box::pin(R::sleep_until(expiry)));
                ready!(sleep.as_mut().poll(cx));
                timer = None;
            }
            Poll::Pending
        })
    }

    /// The error for a request that has expired.
    pub(super) fn refusal(self, method: &Method, body: &ApiBody) -> ApiError {
        let limit = self.limit();

        // No endpoint acts before it has the whole body.
        if body.is_awaited() {
            let text = format!(
                "Request body: nothing has arrived for {limit:?}. The request had no effect: send it again"
            );
            return ApiError {
                status: 408,
                ..ApiError::of_kind(ErrorKind::Unavailable, text)
            };
        }

        let advice = "run 'muster doctor' to look for a hung disk or a lost server";
        if method.is_safe() {
            let text =
                format!("The request has made no progress for {limit:?}. Try again, or {advice}");
            return ApiError::of_kind(ErrorKind::Unavailable, text);
        }

        let text = format!(
            "The request has made no progress for {limit:?}; it may still take effect. Check whether it has before you \
             repeat it, and {advice}"
        );
        ApiError::of_kind(ErrorKind::UnknownOutcome, text)
    }
}

#[cfg(test)]
mod tests {
    use super::{ResponseDeadline, SWEEP_INTERVAL};
    use std::time::Duration;

    #[test]
    fn the_defaults_are_those_of_the_guarantees() {
        let hold = Duration::from_secs(7);
        let seconds = |is_server| ResponseDeadline::new(hold, is_server).0.as_secs();

        assert_eq!([true, false].map(seconds), [17, 24]);
    }

    #[test]
    fn a_sweep_comes_before_the_expiry_even_without_a_hold() {
        let deadline = ResponseDeadline::new(Duration::ZERO, true);

        assert!(deadline.late_after() > Duration::ZERO);
        assert!(deadline.late_after() + SWEEP_INTERVAL < deadline.limit());
    }
}
