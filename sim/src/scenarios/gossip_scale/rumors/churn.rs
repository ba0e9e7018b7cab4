//! G7 and G6 under random membership changes: members die, leave, return and change their tags. Afterwards everyone
//! knows everyone's current tags, and no earlier datagram changes that when it arrives again.

use super::{SECOND, deliver, overhear, wait};
use crate::scenarios::gossip_scale::world::{GossipWorld, addr_of, name_of};
use muster_gossip::{EventKind, GossipInput, Tags};
use sim_record::Prng;

const MEMBERS: usize = 5;
const CHANGES: u64 = 6;

pub(super) fn simulate(seed: u64) -> Result<(), String> {
    let (mut world, mut rng) = (
        GossipWorld::formed(seed, MEMBERS),
        Prng::new(seed, "churn", 0),
    );
    let datagrams = overhear(&mut world, |world| {
        (0..CHANGES).try_for_each(|number| change(world, number, &mut rng))
    })?;
    let noticed = world.noticed.len();
    (0..MEMBERS).for_each(|member| deliver(&mut world, member, &datagrams));
    world.run_for(30 * SECOND);
    let event = world.noticed.get(noticed).map(|noticed| &noticed.event);
    event.map_or(Ok(()), |event| {
        Err(format!(
            "an old datagram caused the event {:?} about {}",
            event.kind,
            event.member.name()
        ))
    })
}

fn change(world: &mut GossipWorld, number: u64, rng: &mut Prng) -> Result<(), String> {
    let (member, kind) = (rng.below(MEMBERS as u64) as usize, rng.below(3));
    if kind == 1 {
        world.input(member, GossipInput::Leave);
        world.run_for(5 * SECOND);
    }
    if kind > 0 {
        world.kill(member);
        world.run_for(rng.millis(0..30_000));
        world.restart(member);
    }
    if rng.chance(700_000) {
        set_tags(world, member, number)?;
    }
    let noticed = world.noticed.len();
    world.input(
        member,
        GossipInput::Join {
            ticket: number,
            addrs: vec![addr_of((member + 1) % MEMBERS)],
        },
    );
    wait(world, "agreement on every member's state and tags", agree)?;
    world.run_for(5 * SECOND);
    let own = world
        .machine(member)
        .member(&name_of(member))
        .ok_or("a member does not know itself")?;
    let mut joins = world.noticed[noticed..]
        .iter()
        .map(|it| &it.event)
        .filter(|it| it.kind == EventKind::Joined && it.member.name() == own.name());
    if joins.any(|it| it.member.tags() != own.tags()) {
        Err(format!(
            "{} has joined with the tags of its last life",
            own.name()
        ))
    } else {
        Ok(())
    }
}

pub(super) fn quick_restart(seed: u64) -> Result<(), String> {
    let mut world = GossipWorld::formed(seed, MEMBERS);
    for life in 0..2 {
        world.restart(0);
        set_tags(&mut world, 0, life)?;
        world.input(
            0,
            GossipInput::Join {
                ticket: life,
                addrs: vec![addr_of(1)],
            },
        );
        wait(&mut world, "agreement on the new tags", agree)?;
        world.run_for(5 * SECOND);
    }
    Ok(())
}

fn set_tags(world: &mut GossipWorld, member: usize, number: u64) -> Result<(), String> {
    let own = world
        .machine(member)
        .member(&name_of(member))
        .ok_or("a member does not know itself")?;
    let pairs = own
        .tags()
        .as_map()
        .clone()
        .into_iter()
        .chain([("rack".to_owned(), number.to_string())]);
    let tags = Tags::parse(pairs.collect()).expect("short tags");
    world.input(member, GossipInput::SetTags { tags });
    Ok(())
}

fn agree(world: &GossipWorld) -> bool {
    let tags = |by: usize, of: usize| {
        world
            .machine(by)
            .member(&name_of(of))
            .map(|member| member.tags().clone())
    };
    world.all_alive_to_all()
        && (0..MEMBERS).all(|of| (0..MEMBERS).all(|by| tags(by, of) == tags(of, of)))
}
