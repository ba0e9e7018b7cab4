//! Faults that wait until a node reaches a point in the product's code.
//!
//! A node cannot be killed from within its own task. So the point only reports that it was reached, and the injector
//! strikes at the same virtual instant, before any timer fires or any packet arrives.

use madsim::task::NodeId;
use muster_model::simulation::switches;
use sim_invariants::fallbacks::is_fallback;
use sim_record::HostId;
use sim_world as world;
use std::cell::RefCell;
use std::sync::Arc;
use tokio::sync::mpsc;

thread_local! {
    static ARMED: RefCell<Vec<ArmedTrap>> = const { RefCell::new(Vec::new()) };
}

/// A trap has been sprung: its number in the plan, and the host.
pub(super) type Sprung = (usize, HostId);

struct ArmedTrap {
    number: usize,
    point: Arc<str>,
    nodes: Vec<(NodeId, HostId)>,
    sprung: mpsc::UnboundedSender<Sprung>,
}

/// Reports to `sprung` when one of `hosts` next reaches `point`, once.
pub(super) fn arm(
    number: usize,
    point: &Arc<str>,
    hosts: &[HostId],
    sprung: &mpsc::UnboundedSender<Sprung>,
) {
    let nodes = world::with(|w| {
        let all = w.nodes().into_iter().map(|node| (node, w.host_id(node)));
        all.filter(|(_, host)| hosts.contains(host)).collect()
    });
    let trap = ArmedTrap {
        number,
        point: point.clone(),
        nodes,
        sprung: sprung.clone(),
    };

    ARMED.with_borrow_mut(|armed| armed.push(trap));
    watch_coverage_points();
}

/// From now on, the product's coverage points spring traps, and its fallbacks are recorded.
pub(crate) fn watch_coverage_points() {
    switches(|run| run.trap = Some(on_coverage_point));
}

fn on_coverage_point(point: &'static str) -> bool {
    if is_fallback(point) {
        let fallback = (world::now(), world::me(), point);
        world::with(|w| w.seen.with(|record| record.fallbacks.push(fallback)));
    }
    spring(point)
}

/// Removes a trap, unless it has been sprung.
pub(super) fn disarm(number: usize) {
    ARMED.with_borrow_mut(|armed| armed.retain(|trap| trap.number != number));
}

/// Called by the product, perhaps while the world is borrowed.
fn spring(point: &'static str) -> bool {
    let host_in = |trap: &ArmedTrap| {
        let running = madsim::plugin::node();
        let (_, host) = trap.nodes.iter().find(|(node, _)| *node == running)?;
        Some(*host)
    };

    let found = ARMED.with_borrow_mut(|armed| {
        let (place, host) = (0..armed.len())
            .filter(|place| *armed[*place].point == *point)
            .find_map(|place| Some((place, host_in(&armed[place])?)))?;
        Some((armed.remove(place), host))
    });

    found.is_some_and(|(trap, host)| trap.sprung.send((trap.number, host)).is_ok())
}
