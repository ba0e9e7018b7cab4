//! B4, K5: a prefix read returns exactly the state at its index.

use super::Reference;
use sim_record::Violation;
use sim_record::judgements::judged;
use sim_record::observation::Listed;

pub(super) fn violations(listings: &[Listed], reference: &Reference) -> Vec<Violation> {
    judged("B4-one-snapshot", listings.len());
    listings
        .iter()
        .filter_map(|listed| mixed(listed, reference))
        .collect()
}

fn mixed(listed: &Listed, reference: &Reference) -> Option<Violation> {
    let was = reference.below(&listed.prefix, listed.headers.index);
    let same = was.len() == listed.keys.len()
        && was
            .iter()
            .zip(&listed.keys)
            .all(|((key, entry), (shown, found))| {
                key == shown && found.as_ref().is_none_or(|f| f == entry)
            });
    (!same).then(|| {
        let message = format!(
            "reading {}* shows {:?} under X-Consul-Index {}, where it was {was:?}",
            listed.prefix, listed.keys, listed.headers.index
        );
        Violation {
            id: "B4-one-snapshot",
            message,
            at: listed.returned,
        }
    })
}
