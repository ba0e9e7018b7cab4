//! C6: a blocking query never wakes spuriously: a row that its result depends on has changed, and no change wakes it
//! twice.

use super::history::History;
use super::observed::{CatalogObservations, ObservedRead};
use super::truth::at_least;
use sim_record::Violation;
use sim_record::judgements::judges;

pub(super) fn violations(seen: &CatalogObservations, history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    for read in seen.reads.iter().filter(|read| read.after > 0) {
        let mut faults = seen.injected.iter();
        let was_stopped = faults.any(|it| it.stops(read.invoked, read.returned));
        if judges("C6-woken-by-something", !was_stopped) {
            found.extend(woken(read, history));
        }
    }
    found
}

/// An early response has a newer index, explained by a relevant change. Since the index rises, no change wakes it
/// twice.
fn woken(observed_read: &ObservedRead, history: &History) -> Option<Violation> {
    if observed_read.returned >= observed_read.invoked + at_least(observed_read.wait) {
        return None;
    }
    let message = if observed_read.index <= observed_read.after {
        format!(
            "{:?} at {} after {} came back early with {}",
            observed_read.subject, observed_read.asked, observed_read.after, observed_read.index
        )
    } else {
        if history.is_grounded(
            &observed_read.subject,
            observed_read.after,
            observed_read.index,
        ) {
            return None;
        }
        format!(
            "{:?} at {} after {} was woken at {} by nothing that concerns it",
            observed_read.subject, observed_read.asked, observed_read.after, observed_read.index
        )
    };
    Some(Violation {
        id: "C6-woken-by-something",
        message,
        at: observed_read.returned,
    })
}
