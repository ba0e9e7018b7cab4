//! Sequence numbers that order the agent's writes, however late they arrive.
//!
//! An abandoned write can still take effect until a later one has been applied. While that is possible, a no-op write
//! (a barrier) precedes each full sync, so that no late write can invalidate the read.

use super::interface::{FetchId, WriteId};
use muster_model::NodeId;
use muster_state::{MAX_LIFE_STEP, WriteOrder};

#[derive(Debug)]
pub(super) struct WriteNumbers {
    node: NodeId,
    life: u64,
    last: u64,
    /// Writes up to this number belong to an earlier `life`.
    began: u64,
    /// Writes up to this number may have been abandoned and may still arrive.
    adrift: Option<u64>,
    barrier: Option<(WriteId, FetchId)>,
}

impl WriteNumbers {
    pub fn new(node: NodeId, life: u64) -> WriteNumbers {
        // Writes from before the restart may still be in flight.
        WriteNumbers {
            node,
            life,
            last: 0,
            began: 0,
            adrift: (life > 1).then_some(0),
            barrier: None,
        }
    }

    /// Numbers the next write. `open` are the older writes that are still awaited.
    pub fn next<'a>(&mut self, open: impl Iterator<Item = &'a WriteId>) -> (WriteId, WriteOrder) {
        self.last += 1;
        let open = open
            .map(|write| write.0)
            .filter(|number| *number > self.began)
            .collect();
        (
            WriteId(self.last),
            WriteOrder {
                optional: Default::default(),
                node: self.node,
                life: self.life,
                number: self.last,
                open,
            },
        )
    }

    /// Records that a write was abandoned.
    pub fn given_up(&mut self) {
        self.adrift = Some(self.last);
    }

    /// Records that a write reached the state machine, applied or rejected. That fences off all writes abandoned before
    /// it was sent.
    pub fn arrived(&mut self, write: WriteId) {
        // Example: write 5 is abandoned while 6 and 7 are in flight, so `adrift` is 7. Both name 5 as still open, so 5
        // may be applied after them. Write 8 does not: once it was applied, the state rejects 5.
        self.adrift = self.adrift.filter(|adrift| write.0 <= *adrift);
    }

    /// Whether an abandoned write may still arrive.
    pub fn is_adrift(&self) -> bool {
        self.adrift.is_some()
    }

    /// Moves past `life`, which the servers have fenced off, unless that is done already. If ours is too far ahead to
    /// be accepted, it moves back.
    pub fn outlive(&mut self, life: u64) {
        if life >= self.life || self.life - life > MAX_LIFE_STEP {
            self.life = life.saturating_add(1);
            self.began = self.last;
            self.adrift = Some(self.last);
        }
    }

    /// Records `write` as the barrier for `fetch`.
    pub fn set_barrier(&mut self, write: WriteId, fetch: FetchId) {
        self.barrier = Some((write, fetch));
    }

    /// The fetch for which `write` was the barrier, if any.
    pub fn take_barrier(&mut self, write: WriteId) -> Option<FetchId> {
        self.barrier
            .take_if(|(barrier, _)| *barrier == write)
            .map(|(_, fetch)| fetch)
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, WriteNumbers};
    use muster_model::{NodeName, Timestamp};
    use muster_state::{CatalogCommand, Command, Reply, Stamped, State};

    /// Writes until one is accepted, and returns the number rejected. A leader of an older release does not check.
    fn refusals(state: &mut State, life: u64, is_checked: bool) -> usize {
        let mut numbers = WriteNumbers::new(NodeId::from(7), life);
        let attempt = |_: &usize| {
            let (_, mut order) = numbers.next([].iter());
            let refused = is_checked
                .then(|| state.admit_order(&mut order).err())
                .flatten();
            let command = CatalogCommand::DeregisterCheck {
                node: NodeName::parse("n").unwrap(),
                check: "c".to_owned(),
            };
            let stamped = Stamped {
                optional: Default::default(),
                checksum: None,
                at: Timestamp::default(),
                command: Command::Ordered { order, command },
            };
            let reply = refused.unwrap_or_else(|| state.apply(state.last_change() + 1, &stamped).0);
            if let Reply::Superseded { life } = reply {
                numbers.outlive(life);
            }
            reply.settled().is_ok()
        };
        (0..9).find(attempt).expect("the node is frozen")
    }

    #[test]
    fn no_life_freezes_a_node_and_a_frozen_one_recovers() {
        let mut state = State::default();
        assert_eq!(
            [1, u64::MAX - 1, u64::MAX, 2].map(|life| refusals(&mut state, life, true)),
            [0, 1, 1, 1]
        );
        assert_eq!(refusals(&mut state, u64::MAX - 1, false), 0);
        assert_eq!(
            [u64::MAX, 2, 1].map(|life| refusals(&mut state, life, true)),
            [1, 0, 1],
            "and its writes are still ordered"
        );
    }
}
