//! Gossip messages that arrive late, twice or from the wrong member. Each case tests one invariant in its own pool.

mod churn;
mod comeback;
mod lone_accuser;
mod queries;
mod reaping;
mod resurrection;
mod slow_member;

use super::world::{GossipWorld, addr_of, name_of};
use crate::harness::Findings;
use crate::harness::script::note;
use bytes::Bytes;
use muster_gossip::{GossipInput, MemberStatus};
use sim_record::Violation;
use sim_record::judgements::judged;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// The invariant, a description, and the function that runs the case.
type Case = (&'static str, &'static str, fn(u64) -> Result<(), String>);

const CASES: [Case; 12] = [
    (
        "G6-no-resurrection",
        "a member dies twice; another hears of its second life only afterwards",
        resurrection::simulate,
    ),
    (
        "G4-living-stay-alive",
        "a member has missed that another came back, and hears it suspected",
        comeback::missed_return,
    ),
    (
        "G4-living-stay-alive",
        "a member that is suspected itself calls a living one dead",
        comeback::word_of_a_suspect,
    ),
    (
        "G4-living-stay-alive",
        "a member returns shortly before its own suspicions expire",
        comeback::unheard_suspicions,
    ),
    (
        "G7-membership-converges",
        "half of 60 members restart at once without state",
        mass_restart,
    ),
    (
        "G7-membership-converges",
        "members die, leave, return and change their tags; then old datagrams arrive",
        churn::simulate,
    ),
    (
        "G7-membership-converges",
        "two halves of a pool are partitioned for ten minutes",
        halves,
    ),
    (
        "G7-membership-converges",
        "a member restarts unnoticed, with other tags at the same incarnation",
        churn::quick_restart,
    ),
    (
        "G2-slow-member-doubts-itself",
        "one member gets everything seconds late",
        slow_member::simulate,
    ),
    (
        "G13-lone-accuser-waits",
        "a member that is cut off suspects all others",
        lone_accuser::simulate,
    ),
    (
        "G14-reaped-in-time",
        "one member leaves and one fails, and days pass",
        reaping::simulate,
    ),
    (
        "G12-answers-count-once",
        "members answer a query twice, and too late",
        queries::simulate,
    ),
];

/// Runs all cases.
pub async fn rumors() -> Findings {
    let seed = sim_world::with(|w| w.seed);
    let check = |(id, story, case): Case| {
        judged(id, 1);
        let message = case(seed).err()?;
        note(story.to_owned());
        Some(Violation {
            id,
            message,
            at: sim_world::now(),
        })
    };
    Findings {
        violations: CASES.into_iter().filter_map(check).collect(),
        counts: [("cases", CASES.len() as u64)].into(),
    }
}

fn mass_restart(seed: u64) -> Result<(), String> {
    let took = super::restart::mass_restart(seed).values[0];
    if took <= 30.0 {
        Ok(())
    } else {
        Err(format!(
            "everyone was alive to everyone after {took:.0} s, and 30 s are allowed"
        ))
    }
}

fn halves(seed: u64) -> Result<(), String> {
    let mut world = GossipWorld::formed(seed, 6);
    world.link.groups[3..].fill(1);
    world.run_for(600 * SECOND);
    world.link.groups.fill(0);
    wait(&mut world, "the reunion", GossipWorld::all_alive_to_all)
}

fn is_failed(world: &GossipWorld, options: usize, member: usize) -> bool {
    world
        .machine(options)
        .member(&name_of(member))
        .is_some_and(|member| member.status == MemberStatus::Failed)
}

/// Runs until `condition` holds. If that takes minutes, the case's setup has failed, which is a violation too.
fn wait(
    world: &mut GossipWorld,
    what: &str,
    condition: impl Fn(&GossipWorld) -> bool,
) -> Result<(), String> {
    world.run_until(world.now() + 300 * SECOND, &condition);
    if condition(world) {
        Ok(())
    } else {
        Err(format!("{what} has not happened in five minutes"))
    }
}

/// The datagrams that are sent while `simulate` runs.
fn overhear(
    world: &mut GossipWorld,
    simulate: impl FnOnce(&mut GossipWorld) -> Result<(), String>,
) -> Result<Vec<(usize, Bytes)>, String> {
    world.overheard = Some(Vec::new());
    simulate(world).map(|()| world.overheard.take().unwrap_or_default())
}

fn deliver(world: &mut GossipWorld, to: usize, datagrams: &[(usize, Bytes)]) {
    for (from, bytes) in datagrams.iter().filter(|(from, _)| *from != to) {
        world.input(
            to,
            GossipInput::Datagram {
                from: addr_of(*from),
                bytes: bytes.clone(),
            },
        );
    }
}

/// The member that the cases are about, and the one that misses updates of it.
const SUBJECT: usize = 0;
const ABSENT: usize = 1;

/// Six members, of which [`SUBJECT`] has died and returned. [`ABSENT`] has been partitioned and paused since the death.
/// Also returns the datagrams that announced the return.
fn with_missed_return(seed: u64) -> Result<(GossipWorld, Vec<(usize, Bytes)>), String> {
    let mut world = GossipWorld::formed(seed, 6);
    world.kill(SUBJECT);
    wait(&mut world, "the first death", |world| {
        (1..6).all(|options| is_failed(world, options, SUBJECT))
    })?;
    world.link.groups[ABSENT] = 1;
    world.pause(ABSENT, 3_600 * SECOND);
    world.restart(SUBJECT);
    let reported = overhear(&mut world, |world| {
        world.input(
            SUBJECT,
            GossipInput::Join {
                ticket: 1,
                addrs: vec![addr_of(2)],
            },
        );
        wait(world, "the return", |world| {
            (2..6).all(|options| !is_failed(world, options, SUBJECT))
        })
    })?;
    // Until the broadcasts have ended.
    world.run_for(60 * SECOND);
    Ok((world, reported))
}
