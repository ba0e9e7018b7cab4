//! The faults of one round. None of them affects the core.

use super::check::RequestLog;
use super::{CLIENTS, FAULTS_LAST};
use crate::harness::script::note;
use crate::harness::{Cluster, RealAgent};
use sim_plan::Plan;
use sim_record::{Crash, Fault, FaultTarget, HostId, PlanSyntax, Prng};
use sim_world::runtime::KernelWait;
use std::time::Duration;

/// The longest packet delay that must not fail a write.
const MAX_HOLD: Duration = Duration::from_secs(2);

/// Injects and heals one round's faults. A fault resets the disks that it touches, so `set_disks` follows each.
pub(super) async fn round(
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
    ledger: &RequestLog,
    mut rng: Prng,
    set_disks: &impl Fn(),
) {
    let inject = async |faults: Vec<Fault>, lasts: Duration| {
        let active: Vec<_> = faults
            .iter()
            .map(|fault| cluster.faults.inject(fault, None))
            .collect();
        set_disks();
        KernelWait::after(lasts).await;
        active
            .into_iter()
            .for_each(|fault| cluster.faults.heal(fault));
        set_disks();
    };
    let mut servers = plan.servers.clone();
    servers.sort_by_cached_key(|_| rng.bits());
    if let Some(leader) = cluster.leader().filter(|_| rng.chance(600_000)) {
        servers.sort_by_key(|host| *host != leader);
    }
    let (outside, core) = servers.split_at(servers.len() / 2);
    match rng.below(6) {
        // These two faults suspend no time limit.
        0 => inject(vec![Fault::Stop(FaultTarget::At(outside[0]))], FAULTS_LAST).await,
        1 => {
            for _ in 0..4 {
                let client = *rng.pick(&CLIENTS);
                let links = |server: &HostId| {
                    [
                        Fault::ClogLink(*server, FaultTarget::At(client)),
                        Fault::ClogLink(client, FaultTarget::At(*server)),
                    ]
                };
                inject(servers.iter().flat_map(links).collect(), MAX_HOLD).await;
                KernelWait::after(rng.millis(3_000..6_000)).await;
            }
        }
        _ => {
            note(format!("the core is {}", core.to_vec().words()));
            ledger.note_disruption();
            inject(generate_faults(outside, core, &mut rng), FAULTS_LAST).await;
            ledger.note_disruption();
        }
    }
}

fn generate_faults(outside: &[HostId], core: &[HostId], rng: &mut Prng) -> Vec<Fault> {
    let mut faults = Vec::new();
    for host in outside.iter().copied() {
        let target = FaultTarget::At(host);
        let unlinked_from = |others: &[HostId]| {
            others
                .iter()
                .map(|other| Fault::Unlink(host, *other))
                .collect::<Vec<_>>()
        };
        let choices = [
            vec![Fault::Crash(target, Crash::Process)],
            vec![Fault::Crash(target, Crash::Power)],
            vec![Fault::Isolate(target)],
            vec![Fault::Deafen(target)],
            vec![Fault::Mute(target)],
            vec![Fault::Freeze(target)],
            // Client agents still reach it.
            unlinked_from(core),
            unlinked_from(core),
            unlinked_from(&core[..1]),
        ];
        faults.extend(rng.pick(&choices).clone());
    }
    // One client agent is left with a single server of the core, which may be the one that cannot reach the leader.
    if rng.chance(300_000) {
        faults.extend(
            outside
                .iter()
                .chain(&core[1..])
                .map(|server| Fault::Unlink(CLIENTS[0], *server)),
        );
    }
    faults
}
