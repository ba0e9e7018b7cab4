//! G13: a suspicion that nobody else confirms lasts its longest time, however often its one accuser repeats it.

use super::{SECOND, SUBJECT};
use crate::scenarios::gossip_scale::world::GossipWorld;
use muster_gossip::EventKind;

/// In a pool of this size a suspicion lasts from 4 s, with two confirmations, to 24 s.
const MEMBERS: usize = 4;
const SECONDS: u32 = 23;

pub(super) fn simulate(seed: u64) -> Result<(), String> {
    let mut world = GossipWorld::formed(seed, MEMBERS);
    world.link.groups[SUBJECT] = 1;
    world.run_for(SECONDS * SECOND);
    let death = world
        .noticed
        .iter()
        .find(|noticed| noticed.event.kind == EventKind::Failed && noticed.by == SUBJECT);
    death.map_or(Ok(()), |death| {
        Err(format!(
            "{} was declared dead within {SECONDS} s, on one accusation",
            death.event.member.name()
        ))
    })
}
