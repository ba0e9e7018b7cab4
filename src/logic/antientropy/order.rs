//! The order of the agent's writes, however late one arrives.
//!
//! A write that is given up may lie somewhere and take effect at any time, until one that was sent later has been
//! applied. So one that changes nothing (a barrier) goes ahead of a full sync as long as such writes may lie about:
//! what is read afterwards stays so.

use super::interface::{FetchId, WriteId};
use crate::model::NodeId;
use crate::state::{MAX_LIFE_STEP, WriteOrder};

#[derive(Debug)]
pub(super) struct WriteNumbers {
    node: NodeId,
    life: u64,
    last: u64,
    /// Writes up to this number are of an earlier life.
    began: u64,
    /// Writes up to this number may have been given up and may still arrive.
    adrift: Option<u64>,
    barrier: Option<(WriteId, FetchId)>,
}

impl WriteNumbers {
    pub fn new(node: NodeId, life: u64) -> WriteNumbers {
        // An earlier life has left who knows what behind.
        WriteNumbers { node, life, last: 0, began: 0, adrift: (life > 1).then_some(0), barrier: None }
    }

    /// The next write, while these older ones are waited for.
    pub fn next<'a>(&mut self, open: impl Iterator<Item = &'a WriteId>) -> (WriteId, WriteOrder) {
        self.last += 1;
        let open = open.map(|write| write.0).filter(|number| *number > self.began).collect();
        (WriteId(self.last), WriteOrder { node: self.node, life: self.life, number: self.last, open })
    }

    /// A write was given up.
    pub fn given_up(&mut self) {
        self.adrift = Some(self.last);
    }

    /// A write was applied, or refused by the state, which comes to the same: nothing older that was given up when it
    /// was sent can arrive any more.
    pub fn arrived(&mut self, write: WriteId) {
        // Example: write 5 is given up while 6 and 7 are under way, so `adrift` is 7. Both name 5 as still open, so 5
        // may be applied after them. Write 8 does not: once it was applied, the state refuses 5.
        self.adrift = self.adrift.filter(|adrift| write.0 <= *adrift);
    }

    /// Whether a write that was given up may still arrive.
    pub fn is_adrift(&self) -> bool {
        self.adrift.is_some()
    }

    /// No write of `life` is taken any more: a newer one begins, unless it has already. If ours is too far ahead
    /// to be taken, it goes back.
    pub fn outlive(&mut self, life: u64) {
        if life >= self.life || self.life - life > MAX_LIFE_STEP {
            self.life = life.saturating_add(1);
            self.began = self.last;
            self.adrift = Some(self.last);
        }
    }

    /// This write goes ahead of that fetch.
    pub fn set_barrier(&mut self, write: WriteId, fetch: FetchId) {
        self.barrier = Some((write, fetch));
    }

    /// The fetch this write went ahead of.
    pub fn take_barrier(&mut self, write: WriteId) -> Option<FetchId> {
        self.barrier.take_if(|(barrier, _)| *barrier == write).map(|(_, fetch)| fetch)
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, WriteNumbers};
    use crate::model::{NodeName, Timestamp};
    use crate::state::{CatalogCommand, Command, Reply, Stamped, State};

    /// Writes until one is taken, and returns how many were not. A leader of an older release does not check.
    fn refusals(state: &mut State, life: u64, is_checked: bool) -> usize {
        let mut numbers = WriteNumbers::new(NodeId::from(7), life);
        let attempt = |_: &usize| {
            let (_, mut order) = numbers.next([].iter());
            let refused = is_checked.then(|| state.admit_order(&mut order).err()).flatten();
            let command = CatalogCommand::DeregisterCheck { node: NodeName::parse("n").unwrap(), check: "c".to_owned() };
            let stamped = Stamped { at: Timestamp::default(), command: Command::Ordered { order, command } };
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
        assert_eq!([1, u64::MAX - 1, u64::MAX, 2].map(|life| refusals(&mut state, life, true)), [0, 1, 1, 1]);
        assert_eq!(refusals(&mut state, u64::MAX - 1, false), 0);
        assert_eq!([u64::MAX, 2, 1].map(|life| refusals(&mut state, life, true)), [1, 0, 1], "and its writes are still ordered");
    }
}
