//! R18: a server reports a wrong state, a wrong entry or a damaged file only if a fault has caused one.

use muster_model::IncidentKind;
use sim_record::HostId;
use sim_world::damage::DamageLedger;

pub(super) const ID: &str = "R18-no-false-alarm";

/// Whether the damage so far explains this incident on `host`.
pub(super) fn is_explained(damage: &DamageLedger, host: HostId, kind: IncidentKind) -> bool {
    match kind {
        IncidentKind::StateMismatch => !damage.ever_altered.is_empty(),
        // Once an altered state has spread, a sound server can be outvoted.
        IncidentKind::StateDiverged => {
            damage.ever_altered.contains(&host)
                || damage.ever_altered.len() > 1
                || is_clone(host) && !damage.ever_altered.is_empty()
        }
        IncidentKind::LogReverted | IncidentKind::LogDamaged | IncidentKind::SnapshotDamaged => {
            damage.troubled.contains(&host)
        }
        // No fault changes an entry in memory, and a frame's checksum covers the wire.
        IncidentKind::CorruptEntry => false,
        _ => true,
    }
}

/// A clone inherits its original's open incidents.
fn is_clone(host: HostId) -> bool {
    host == sim_plan::outsiders::SERVER_CLONE
}

#[cfg(test)]
mod tests {
    use super::{DamageLedger, HostId, IncidentKind, is_explained};

    #[test]
    fn only_the_altered_server_may_find_that_it_has_diverged() {
        let mut damage = DamageLedger::default();
        assert!(!is_explained(
            &damage,
            HostId(1),
            IncidentKind::StateMismatch
        ));

        damage.ever_altered.insert(HostId(1));
        let may_report = |host| is_explained(&damage, HostId(host), IncidentKind::StateDiverged);
        assert_eq!([1, 2].map(may_report), [true, false]);
    }
}
