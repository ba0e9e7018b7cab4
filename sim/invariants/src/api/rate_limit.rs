//! Predicts when `limits.request_limits` may reject a write.

use super::{ApiCall, ApiRun, SECOND};

/// A bucket holds this many seconds' worth of requests.
const BURST_SECONDS: f64 = 10.0;
/// A write that is sent again is charged again.
const CHARGES_PER_WRITE: f64 = 2.0;

/// Whether the writes before `call` may have emptied a server's bucket.
pub(super) fn may_be_exceeded(run: &ApiRun, call: &ApiCall) -> bool {
    let Some(rate) = run.write_rate else {
        return false;
    };

    // A write that a fault has held up is charged when it arrives, which may be as late as it ends.
    let is_earlier = |other: &&ApiCall| other.method != "GET" && other.time.start <= call.time.end;
    let writes = run.calls.iter().filter(is_earlier);
    let mut ends: Vec<_> = writes.map(|it| it.time.end).collect();
    ends.sort_unstable_by(|one, other| other.cmp(one));

    (1..).zip(ends).any(|(count, since)| {
        let seconds = call.time.start.saturating_sub(since) as f64 / SECOND as f64;
        f64::from(count) * CHARGES_PER_WRITE > rate * (BURST_SECONDS + seconds)
    })
}
