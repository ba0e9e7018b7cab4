//! C11: an instance that its agent deregistered stays out of the catalog until it is registered again.

use super::history::History;
use super::observed::{CatalogObservations, InstanceOp};
use sim_record::Violation;
use sim_record::judgements::judged;

pub(super) fn violations(seen: &CatalogObservations, history: &History) -> Option<Violation> {
    seen.orders
        .iter()
        .enumerate()
        .filter(|(_, order)| order.action == InstanceOp::Deregister)
        .find_map(|(place, order)| {
            let (instance, done) = (&seen.instances[order.instance], order.done?);
            let next = seen.orders[place + 1..]
                .iter()
                .find(|next| next.instance == order.instance)
                .map_or(u64::MAX, |next| next.invoked);
            // If it was removed behind the agent's back, an older write of the agent may legitimately still arrive.
            if seen
                .wipes
                .iter()
                .any(|wipe| wipe.instance == order.instance)
            {
                return None;
            }
            let node = instance.agent.to_string();
            let states = history.states().filter_map(|(index, it)| {
                Some((
                    history.first_applied(index)?,
                    it.passes(&node, &instance.id),
                ))
            });
            let states: Vec<_> = states.take_while(|(at, _)| *at < next).collect();
            let gone = states.windows(2).position(|pair| {
                pair[1].0 >= order.invoked && pair[0].1.is_some() && pair[1].1.is_none()
            })?;

            judged("C11-no-ghost", 1);
            let (at, _) = states[gone + 1..]
                .iter()
                .find(|(at, there)| *at > done && there.is_some())?;
            let message = format!(
                "{} of {node} was deregistered, left the catalog, and is back",
                instance.id
            );
            Some(Violation {
                id: "C11-no-ghost",
                message,
                at: *at,
            })
        })
}
