//! Network coordinate updates: each agent sends its coordinate periodically, and the leader commits them in batches.

use crate::cluster::requests::{CallContext, Router};
use crate::gossip::GossipPool;
use crate::wire::Operation;
use muster_model::NodeName;
use muster_runtime::{Runtime, sleep};
use muster_state::Command;
use muster_state::coordinates::Located;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Target updates per second, for all agents together.
const RATE: f64 = 64.0;
const INTERVAL_MIN: Duration = Duration::from_secs(15);
/// How long the leader collects updates before it commits them.
pub(crate) const GATHER: Duration = Duration::from_secs(5);
/// Updates per log entry.
const BATCH: usize = 128;
/// Log entries per period. Further updates are dropped until their agent sends again.
const BATCHES: usize = 5;
/// The pending updates on the leader: the newest for each node.
#[derive(Debug, Default)]
pub struct GatheredCoordinates {
    said: Mutex<BTreeMap<NodeName, Located>>,
}

impl GatheredCoordinates {
    /// Queues an update, unless the queue is full.
    pub fn take(&self, located: Located) {
        let mut said = self.said.lock().expect("no panic while held");
        if said.len() < BATCH * BATCHES || said.contains_key(&located.node) {
            said.insert(located.node.clone(), located);
        } else {
            tracing::debug!(node = %located.node, "too many coordinate updates; dropping one");
        }
    }

    /// Drains the queue into commands, sorted by node name.
    pub fn batches(&self) -> Vec<Command> {
        let said: Vec<Located> =
            std::mem::take(&mut *self.said.lock().expect("no panic while held"))
                .into_values()
                .collect();
        said.chunks(BATCH)
            .map(|batch| Command::Locate(batch.to_vec()))
            .collect()
    }
}

/// Sends this agent's coordinate periodically. The interval grows with the cluster, so that the servers see a constant
/// rate.
pub async fn send_coordinates<R: Runtime>(lan: GossipPool<R>, router: Arc<Router<R>>) {
    loop {
        let alive = lan.member_list().alive_count();
        let interval = INTERVAL_MIN.max(Duration::from_secs_f64(alive as f64 / RATE));
        sleep::<R>(interval + interval.mul_f64(R::random() as f64 / u64::MAX as f64)).await;
        let coordinates = lan.coordinates().await;
        let node = router.config().node_name.clone();
        let Some(coordinate) = coordinates.get(&node).copied() else {
            continue;
        };

        let itself = router.access().itself();
        let update = Operation::Locate(Located { node, coordinate });
        if let Err(error) = router
            .operations()
            .operate::<()>(CallContext::of_agent(&itself), update)
            .await
        {
            tracing::debug!(%error, "coordinate update failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BATCH, BATCHES, GatheredCoordinates, Located};
    use muster_model::{Coordinate, NodeName};
    use muster_state::Command;

    fn located(n: usize, height: f64) -> Located {
        let coordinate = Coordinate {
            vec: [0.0; 8],
            error: 1.5,
            adjustment: 0.0,
            height,
        };
        Located {
            node: NodeName::parse(&format!("n{n:04}")).unwrap(),
            coordinate,
        }
    }

    #[test]
    fn the_newest_of_each_node_goes_into_few_entries() {
        let gathered = GatheredCoordinates::default();
        (0..200).for_each(|n| gathered.take(located(n, 1.0)));
        gathered.take(located(7, 2.0));
        let batches = gathered.batches();
        let sizes: Vec<usize> = batches
            .iter()
            .map(|one| {
                if let Command::Locate(said) = one {
                    said.len()
                } else {
                    0
                }
            })
            .collect();
        assert_eq!(sizes, [BATCH, 200 - BATCH]);
        assert!(matches!(&batches[0], Command::Locate(said) if said[7] == located(7, 2.0)));
        assert!(gathered.batches().is_empty());
    }

    #[test]
    fn what_is_too_much_waits_for_its_next_turn() {
        let gathered = GatheredCoordinates::default();
        (0..BATCH * BATCHES + 9).for_each(|n| gathered.take(located(n, 1.0)));
        gathered.take(located(0, 3.0));
        let said: usize = gathered
            .batches()
            .iter()
            .map(|one| {
                if let Command::Locate(said) = one {
                    said.len()
                } else {
                    0
                }
            })
            .sum();
        assert_eq!(said, BATCH * BATCHES);
    }
}
