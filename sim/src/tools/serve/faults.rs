//! The faults of a served cluster: those of its file, or those that its seed draws.

use super::ServeSpec;
use crate::harness::{Cluster, RealAgent};
use crate::tools::what_if;
use sim_plan::{FaultKind, FaultProfile, Plan, ScenarioOverrides};
use sim_record::Fault;
use sim_world::runtime::KernelWait;
use std::time::Duration;

/// What a seed can draw. A long freeze strikes only client agents: the servers would be without a quorum most of the
/// time.
pub(crate) const SERVED_FAULTS: [FaultKind; 10] = {
    use FaultKind::{
        Delay, Freeze, LongFreeze, Loss, OneWay, Partition, PowerLoss, ProcessCrash, Reset, Stop,
    };
    [
        Partition,
        OneWay,
        Loss,
        Delay,
        Reset,
        ProcessCrash,
        PowerLoss,
        Stop,
        Freeze,
        LongFreeze,
    ]
};
/// The client agents have lanes of their own for these, because the generator prefers the leader.
const OF_CLIENTS: [FaultKind; 3] = [
    FaultKind::Partition,
    FaultKind::ProcessCrash,
    FaultKind::LongFreeze,
];
/// The last quarter of a run has no faults, or at most this much.
const MAX_RECOVERY: Duration = Duration::from_secs(30);

/// Injects and heals all faults, starting after the warm-up. `hosts` is the cluster's plan.
pub(super) async fn inject(spec: &ServeSpec, hosts: &Plan, cluster: &Cluster<RealAgent>) {
    KernelWait::after(spec.warm_up).await;

    match &spec.drawn_faults {
        Some(kinds) => {
            cluster
                .inject_faults(&generate(hosts, kinds, spec.duration))
                .await
        }
        None => what_if::inject(&spec.story, cluster).await,
    }
}

fn generate(hosts: &Plan, kinds: &[FaultKind], duration: Duration) -> Plan {
    let storm = duration - MAX_RECOVERY.min(duration / 4);
    let profile = FaultProfile {
        lasts: storm,
        ..FaultProfile::BESIDE_PROGRAMS
    };
    let among = |is_meant: fn(&FaultKind) -> bool| -> &'static [FaultKind] {
        Vec::from_iter(kinds.iter().copied().filter(is_meant)).leak()
    };
    let mut plan = Plan {
        storm,
        ..hosts.clone()
    };

    // No kinds would mean any.
    let of_cluster = among(|kind| *kind != FaultKind::LongFreeze);
    if !of_cluster.is_empty() {
        plan.generate_faults(&profile, &ScenarioOverrides::only(of_cluster));
    }
    let of_clients = among(|kind| OF_CLIENTS.contains(kind));
    if !of_clients.is_empty() && !plan.clients.is_empty() {
        let second = plan.faults_aimed_at(plan.clients.clone(), &profile, of_clients);
        plan.scheduled_faults.extend(second.scheduled_faults);
    }

    plan.scheduled_faults
        .retain(|it| !matches!(it.fault, Fault::Unlink(one, other) if one == other));
    plan.scheduled_faults.sort_by_key(|it| it.at);
    plan
}

#[cfg(test)]
mod tests {
    use super::{Duration, FaultKind, Plan, SERVED_FAULTS, generate};
    use sim_record::HostId;

    #[test]
    fn a_seed_repeats_its_faults_and_leaves_time_to_recover() {
        let plan = |seed, kinds: &[FaultKind]| {
            let hosts = Plan {
                servers: (1..=3).map(HostId).collect(),
                clients: (4..=6).map(HostId).collect(),
                ..Plan::empty("play", seed)
            };
            generate(&hosts, kinds, Duration::from_secs(60)).scheduled_faults
        };

        for seed in 0..20 {
            let faults = plan(seed, &SERVED_FAULTS);
            assert!(
                faults == plan(seed, &SERVED_FAULTS) && faults != plan(seed + 1, &SERVED_FAULTS)
            );
            assert!(
                faults
                    .iter()
                    .all(|it| it.at + it.lasts <= Duration::from_secs(45))
            );

            let freezes = plan(seed, &[FaultKind::LongFreeze]);
            assert!(
                !freezes.is_empty() && freezes.iter().all(|it| it.fault.hosts(None)[0] > HostId(3))
            );
            assert_eq!(plan(seed, &[]), []);
        }
    }
}
