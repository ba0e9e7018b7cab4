//! B4: the body and the index of a blocking query come from the same state.

use crate::Reference;
use sim_record::Violation;
use sim_record::observation::Watched;

pub(super) fn violation(watch: &Watched, reference: &Reference) -> Option<Violation> {
    let was = reference.at(&watch.key, watch.headers.index);
    (was != watch.found).then(|| {
        let message = format!(
            "a blocking read of {} shows {:?} under X-Consul-Index {}, where it was {was:?}",
            watch.key, watch.found, watch.headers.index
        );
        Violation {
            id: "B4-one-snapshot",
            message,
            at: watch.returned,
        }
    })
}
