//! B3: a blocking query returns early only after a change.

use super::DRIFT;
use sim_record::Violation;
use sim_record::observation::Watched;

/// An early response has a newer index, and no response has index 0.
pub(super) fn violation(watch: &Watched) -> Option<Violation> {
    let early = watch.returned < watch.invoked + watch.wait - watch.wait / DRIFT;
    let message = if watch.headers.index == 0 {
        format!("a blocking read of {} was answered with index 0", watch.key)
    } else if early && watch.headers.index <= watch.after {
        format!(
            "a blocking read of {} after {} came back early with {}",
            watch.key, watch.after, watch.headers.index
        )
    } else {
        return None;
    };
    Some(Violation {
        id: "B3-index-rises",
        message,
        at: watch.returned,
    })
}
