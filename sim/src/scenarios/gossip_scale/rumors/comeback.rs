//! G4: a live, reachable member is not declared dead on the report of one that was partitioned.

use super::{ABSENT, SECOND, SUBJECT, deliver, is_failed, overhear, wait, with_missed_return};
use crate::scenarios::gossip_scale::world::{GossipWorld, addr_of, name_of};
use muster_gossip::{Doubt, EventKind, GossipInput};

fn is_suspected(world: &GossipWorld, options: usize, member: usize) -> bool {
    world
        .machine(options)
        .member(&name_of(member))
        .is_some_and(|member| member.doubt == Doubt::Suspected)
}

pub(super) fn missed_return(seed: u64) -> Result<(), String> {
    let (mut world, _) = with_missed_return(seed)?;
    let living = world.machine(SUBJECT).local().incarnation;
    world.pause(SUBJECT, 600 * SECOND);
    let is_spread = |world: &GossipWorld| {
        (2..6)
            .filter(|options| is_suspected(world, *options, SUBJECT))
            .count()
            > 2
    };
    let of_suspicion = overhear(&mut world, |world| wait(world, "the suspicion", is_spread))?;
    deliver(&mut world, ABSENT, &of_suspicion);
    let known = world
        .machine(ABSENT)
        .member(&name_of(SUBJECT))
        .map(|member| member.incarnation);
    match is_failed(&world, ABSENT, SUBJECT) && known >= Some(living) {
        true => Err(format!(
            "a member that is only suspected is called dead at its new incarnation {living}"
        )),
        false => Ok(()),
    }
}

pub(super) fn word_of_a_suspect(seed: u64) -> Result<(), String> {
    let mut world = GossipWorld::formed(seed, 6);
    world.link.groups[ABSENT] = 1;
    // The receiver is paused from the moment when it suspects the partitioned member.
    wait(&mut world, "the suspicion", |world| {
        is_suspected(world, 2, ABSENT)
    })?;
    world.pause(2, 3_600 * SECOND);
    let mut text = overhear(&mut world, |world| {
        wait(world, "the false death", |world| {
            is_failed(world, ABSENT, SUBJECT)
        })?;
        world.run_for(SECOND);
        Ok(())
    })?;
    text.retain(|(from, _)| *from == ABSENT);
    deliver(&mut world, 2, &text);
    if is_failed(&world, 2, SUBJECT) {
        Err("a living member was declared dead on the word of a suspected one".to_owned())
    } else {
        Ok(())
    }
}

pub(super) fn unheard_suspicions(seed: u64) -> Result<(), String> {
    // A suspicion that nobody confirms lasts 24 s.
    let lengths = (20..25).flat_map(|seconds| [(seconds, ABSENT, 2), (seconds, 2, ABSENT)]);

    for (seconds, joiner, contact) in lengths {
        let mut world = GossipWorld::formed(seed, 6);
        world.link.groups[ABSENT] = 1;
        world.run_for(seconds * SECOND);

        world.link.groups[ABSENT] = 0;
        let addrs = vec![addr_of(contact)];
        world.input(joiner, GossipInput::Join { ticket: 1, addrs });
        world.run_for(30 * SECOND);

        let false_death = world.noticed.iter().find(|noticed| {
            noticed.event.kind == EventKind::Failed
                && noticed.by != ABSENT
                && *noticed.event.member.name() != name_of(ABSENT)
        });
        if let Some(death) = false_death {
            let name = death.event.member.name();
            return Err(format!(
                "{name} was declared dead by a member that returned after {seconds} s"
            ));
        }
    }
    Ok(())
}
