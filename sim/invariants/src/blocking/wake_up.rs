//! B1: a blocking query is woken by the change that it waits for.

use super::{SLACK, ms};
use crate::Reference;
use sim_record::Violation;
use sim_record::observation::Watched;

pub(super) fn violation(watch: &Watched, reference: &Reference) -> Option<Violation> {
    let change = reference.changed_after(&watch.key, watch.after)?;
    let applied = reference.first_applied(change)?.max(watch.invoked);
    (watch.returned > applied + SLACK).then(|| {
        let message = format!(
            "a blocking read of {} after {} slept {} ms over the change at {change}",
            watch.key,
            watch.after,
            ms(watch.returned - applied)
        );
        Violation {
            id: "B1-no-lost-wake-up",
            message,
            at: watch.returned,
        }
    })
}
