//! The hosts of other clusters, and those that the faults `clone` and `meet` bring into a run.

use super::{Plan, ScheduledFault};
use sim_record::{Fault, FaultTarget, HostId, Runbook};
use std::ops::RangeInclusive;
use std::time::Duration;

/// A plan with such a fault cannot use these hosts.
pub const RESERVED: RangeInclusive<HostId> = HostId(231)..=HostId(237);
/// The servers of the second cluster.
pub const FOREIGN_SERVERS: [HostId; 3] = [HostId(231), HostId(232), HostId(233)];
/// The only server of the cluster that a migration leaves. It stands in for Consul.
pub const OLD_SERVER: HostId = FOREIGN_SERVERS[0];
/// The client agent that stays in the second cluster.
pub const FOREIGN_CLIENT: HostId = HostId(234);
/// All agents that stay in the second cluster.
pub const FOREIGN_AGENTS: [HostId; 4] = [
    FOREIGN_SERVERS[0],
    FOREIGN_SERVERS[1],
    FOREIGN_SERVERS[2],
    FOREIGN_CLIENT,
];
/// The client agent that moves between the clusters. It starts in ours, and no user talks to it.
pub const WANDERER: HostId = HostId(235);
/// Where the clone of a server runs.
pub const SERVER_CLONE: HostId = HostId(236);
/// Where the clone of a client agent runs.
pub const CLIENT_CLONE: HostId = HostId(237);
/// Where the server of the runbook `abandoned-recovery` runs.
pub const ABANDONED_SERVER: HostId = HostId(238);

/// The time for an original to recover before its clone starts, and for the clone to go away.
const MARGIN: Duration = Duration::from_secs(5);

/// Whether the host, though among a plan's `clients`, is the only server of another datacenter.
pub fn is_remote(host: HostId) -> bool {
    (20..40).contains(&host.0)
}

impl Plan {
    /// Whether any of its faults is of the `wanted` kind.
    pub fn has_fault(&self, wanted: impl Fn(&Fault) -> bool) -> bool {
        self.scheduled_faults
            .iter()
            .any(|scheduled| wanted(&scheduled.fault))
    }

    /// Whether a second cluster runs beside the plan's own.
    pub fn has_second_cluster(&self) -> bool {
        self.has_fault(|fault| matches!(fault, Fault::Meet(..)))
    }

    /// Whether it needs [`ABANDONED_SERVER`].
    pub fn abandons_recovery(&self) -> bool {
        self.has_fault(|fault| *fault == Fault::Runbook(Runbook::AbandonedRecovery))
    }

    /// Drops the faults that could silence a host while its clone runs. The clone would then rightly be taken for the
    /// node at a new address.
    pub(super) fn keep_originals_answering(&mut self) {
        let mut clones: Vec<ScheduledFault> = Vec::new();
        for scheduled in &self.scheduled_faults {
            if matches!(scheduled.fault, Fault::CloneHost(..))
                && !clones.iter().any(|clone| are_near(clone, scheduled))
            {
                clones.push(scheduled.clone());
            }
        }

        self.scheduled_faults.retain(|other| {
            clones.iter().all(|clone| {
                clone == other
                    || !are_near(clone, other)
                    || spares(&other.fault, &clone.fault.hosts(None))
            })
        });
    }
}

fn are_near(one: &ScheduledFault, other: &ScheduledFault) -> bool {
    one.at < other.at + other.lasts + MARGIN && other.at < one.at + one.lasts + MARGIN
}

/// Whether every running agent still reaches `originals` under this fault.
fn spares(fault: &Fault, originals: &[HostId]) -> bool {
    match fault {
        Fault::Crash(FaultTarget::At(host), _)
        | Fault::RevertDisk(host)
        | Fault::Rot(FaultTarget::At(host), ..)
        | Fault::BadSector(FaultTarget::At(host), ..) => !originals.contains(host),
        Fault::Meet(..) | Fault::AlterState(_) | Fault::TransferLeader(_) => true,
        _ => !fault.harms(),
    }
}
