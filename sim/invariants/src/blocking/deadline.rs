//! B2: a blocking query returns when its wait is over.

use super::{SLACK, longest, ms};
use sim_record::Violation;
use sim_record::observation::Watched;

pub(super) fn violation(watch: &Watched) -> Option<Violation> {
    let bound = watch.invoked + longest(watch) + SLACK;
    (watch.returned > bound).then(|| {
        let message = format!(
            "a blocking read of {} took {} ms of {} ms",
            watch.key,
            ms(watch.returned - watch.invoked),
            ms(watch.wait)
        );
        Violation {
            id: "B2-wait-ends",
            message,
            at: watch.returned,
        }
    })
}
