//! R9: when an acknowledged write was lost. The checker finds that the log lacks it, and knows only when it was sent.

use muster_checker::witness::{Broken, Law};
use sim_record::Record;

/// Moves the violation to the first election after the acknowledgement, which makes the loss final: until then the
/// entry could still be committed. Explanations and shrinking keep what precedes a violation, and so the fault that
/// cost the entry.
pub(super) fn date(broken: &mut Broken, record: &Record) {
    if broken.law != Law::AcknowledgedIsCommitted {
        return;
    }

    // The write may have waited for the election of the leader that acknowledged it.
    let acknowledged = broken.parts.iter().find_map(|it| it.operation.returned());
    let acknowledged = acknowledged.unwrap_or(broken.at);

    // A leader that commits nothing leaves the other servers' logs as they are.
    let has_committed = |term| record.applied.iter().any(|entry| entry.term == term);
    let mut elections = record.roles.iter();
    let Some(next) = elections.find(|it| it.at > acknowledged && has_committed(it.term)) else {
        return;
    };

    broken.at = next.at;
    broken.says += &format!(": {} leads term {} without it", next.server, next.term);
}
