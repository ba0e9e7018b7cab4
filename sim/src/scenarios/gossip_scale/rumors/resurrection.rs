//! G6: a message from before a member's death does not revive it, and its known incarnation never decreases.

use super::{ABSENT, SECOND, SUBJECT, deliver, is_failed, overhear, wait, with_missed_return};
use crate::scenarios::gossip_scale::world::{GossipWorld, name_of};

pub(super) fn simulate(seed: u64) -> Result<(), String> {
    let (mut world, of_return) = with_missed_return(seed)?;
    world.kill(SUBJECT);
    let of_death = overhear(&mut world, |world| {
        wait(world, "the second death", |world| {
            (2..6).all(|options| is_failed(world, options, SUBJECT))
        })?;
        world.run_for(SECOND);
        Ok(())
    })?;
    let incarnation = |world: &GossipWorld| {
        world
            .machine(ABSENT)
            .member(&name_of(SUBJECT))
            .map(|member| member.incarnation)
    };
    deliver(&mut world, ABSENT, &of_death);
    let before = incarnation(&world);
    deliver(&mut world, ABSENT, &of_return);
    if !is_failed(&world, ABSENT, SUBJECT) {
        return Err("a dead member is alive again, by a datagram from before its death".to_owned());
    }
    if incarnation(&world) < before {
        Err("an old datagram took a member's incarnation back".to_owned())
    } else {
        Ok(())
    }
}
