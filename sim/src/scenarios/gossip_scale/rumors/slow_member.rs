//! G2: a member that is slow itself extends its timeouts (Lifeguard's local health). No healthy member is declared dead
//! because of it, and few have to refute it.

use super::{SECOND, SUBJECT};
use crate::scenarios::gossip_scale::world::{GossipWorld, name_of};
use muster_gossip::EventKind;

const MEMBERS: usize = 12;
const SECONDS: u32 = 120;

pub(super) fn simulate(seed: u64) -> Result<(), String> {
    let mut world = GossipWorld::formed(seed, MEMBERS);
    world.slow = Some((SUBJECT, 2 * SECOND));
    world.run_for(SECONDS * SECOND);
    let mut deaths = world
        .noticed
        .iter()
        .filter(|noticed| noticed.event.kind == EventKind::Failed && noticed.by != SUBJECT);
    if let Some(death) = deaths.find(|noticed| *noticed.event.member.name() != name_of(SUBJECT)) {
        return Err(format!(
            "{} is healthy, and was declared dead",
            death.event.member.name()
        ));
    }
    // It probes once a second, and with the usual timeout every probe would end in a suspicion.
    let refutations: u64 = (1..MEMBERS)
        .map(|member| world.machine(member).stats().refutations)
        .sum();
    match refutations > u64::from(SECONDS / 4) {
        true => Err(format!(
            "healthy members had to refute {refutations} suspicions in {SECONDS} s"
        )),
        false => Ok(()),
    }
}
