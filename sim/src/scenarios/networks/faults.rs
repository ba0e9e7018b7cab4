//! The faults of one round. None of them touches the core.

use super::check::Ledger;
use super::{CLIENTS, FAULTS_LAST};
use crate::harness::cluster::Cluster;
use crate::harness::real_agent::WholeAgent;
use crate::harness::script::tell;
use crate::plan::Plan;
use crate::record::Who;
use crate::record::fault::{Aim, Crash, Fault};
use crate::record::prng::Draws;
use crate::record::syntax::Words;
use crate::world::runtime::KernelWait;
use std::time::Duration;

/// The longest hold of packets that fails no write.
const MAX_HOLD: Duration = Duration::from_secs(2);

/// Lets one round's faults strike and end. A fault resets the disks that it touches, so `set_disks` follows each.
pub(super) async fn round(cluster: &Cluster<WholeAgent>, plan: &Plan, ledger: &Ledger, mut draws: Draws, set_disks: &impl Fn()) {
    let strike = async |faults: Vec<Fault>, lasts: Duration| {
        let in_force: Vec<_> = faults.iter().map(|fault| cluster.faults.strike(fault, None)).collect();
        set_disks();
        KernelWait::after(lasts).await;
        in_force.into_iter().for_each(|fault| cluster.faults.heal(fault));
        set_disks();
    };
    let mut servers = plan.servers.clone();
    servers.sort_by_cached_key(|_| draws.bits());
    if let Some(leader) = cluster.leader().filter(|_| draws.chance(600_000)) {
        servers.sort_by_key(|who| *who != leader);
    }
    let (outside, core) = servers.split_at(servers.len() / 2);
    match draws.below(6) {
        // These two excuse nothing.
        0 => strike(vec![Fault::Stop(Aim::At(outside[0]))], FAULTS_LAST).await,
        1 => {
            for _ in 0..4 {
                let client = *draws.pick(&CLIENTS);
                let links = |server: &Who| [Fault::ClogLink(*server, Aim::At(client)), Fault::ClogLink(client, Aim::At(*server))];
                strike(servers.iter().flat_map(links).collect(), MAX_HOLD).await;
                KernelWait::after(draws.millis(3_000..6_000)).await;
            }
        }
        _ => {
            tell(format!("the core is {}", core.to_vec().words()));
            ledger.note_disruption();
            strike(draw_faults(outside, core, &mut draws), FAULTS_LAST).await;
            ledger.note_disruption();
        }
    }
}

fn draw_faults(outside: &[Who], core: &[Who], draws: &mut Draws) -> Vec<Fault> {
    let mut faults = Vec::new();
    for who in outside.iter().copied() {
        let aim = Aim::At(who);
        let unlinked_from = |others: &[Who]| others.iter().map(|other| Fault::Unlink(who, *other)).collect::<Vec<_>>();
        let choices = [
            vec![Fault::Crash(aim, Crash::Process)],
            vec![Fault::Crash(aim, Crash::Power)],
            vec![Fault::Isolate(aim)],
            vec![Fault::Deafen(aim)],
            vec![Fault::Mute(aim)],
            vec![Fault::Freeze(aim)],
            // Client agents still reach it.
            unlinked_from(core),
            unlinked_from(core),
            unlinked_from(&core[..1]),
        ];
        faults.extend(draws.pick(&choices).clone());
    }
    // One client agent is left with a single server of the core, which may be the one that cannot reach the leader.
    if draws.chance(300_000) {
        faults.extend(outside.iter().chain(&core[1..]).map(|server| Fault::Unlink(CLIENTS[0], *server)));
    }
    faults
}
