//! G14: a member that left is listed for 24 hours, and a failed one for 72.

use super::{SECOND, is_failed, wait};
use crate::scenarios::gossip_scale::world::{GossipWorld, name_of};
use muster_gossip::GossipInput;

const OBSERVER: usize = 0;
const LEFT: usize = 1;
const FAILED: usize = 2;

pub(super) fn simulate(seed: u64) -> Result<(), String> {
    let mut world = GossipWorld::formed(seed, 3);
    world.input(LEFT, GossipInput::Leave);
    world.run_for(5 * SECOND);
    world.kill(LEFT);
    world.kill(FAILED);
    wait(&mut world, "the death", |world| {
        is_failed(world, OBSERVER, FAILED)
    })?;
    for [before, hours] in [0u32, 23, 25, 71, 73].array_windows() {
        // A pause skips the hours at no cost.
        let pause = (hours - before) * 3_600 * SECOND;
        world.pause(OBSERVER, pause);
        world.run_for(pause + 60 * SECOND);
        let listed =
            [LEFT, FAILED].map(|member| world.machine(OBSERVER).member(&name_of(member)).is_some());
        if listed != [*hours < 24, *hours < 72] {
            let [left, failed] = listed.map(|it| if it { "listed" } else { "gone" });
            return Err(format!(
                "after {hours} hours, the member that left is {left}, and the one that failed is {failed}"
            ));
        }
    }
    Ok(())
}
