//! B3: a blocking read comes back early only with news.

use super::DRIFT;
use crate::record::Violation;
use crate::record::observation::Watched;

/// An answer before the wait is over has news; no answer has index 0.
pub(super) fn violation(watch: &Watched) -> Option<Violation> {
    let early = watch.returned < watch.invoked + watch.wait - watch.wait / DRIFT;
    let message = if watch.headers.index == 0 {
        format!("a blocking read of {} was answered with index 0", watch.key)
    } else if early && watch.headers.index <= watch.after {
        format!("a blocking read of {} after {} came back early with {}", watch.key, watch.after, watch.headers.index)
    } else {
        return None;
    };
    Some(Violation { id: "B3-index-rises", message, at: watch.returned })
}
