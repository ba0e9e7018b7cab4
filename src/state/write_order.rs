//! Fences off stale catalog writes: those superseded by a newer write of the same agent, or by the removal of its node.
//!
//! The highest applied sequence number is the fence. An older write passes only if the newest one listed it as still
//! awaited, like a selective acknowledgement (RFC 2018) supplied by the sender. No clock is involved.

use super::removed_names::REMEMBERED;
use super::{Reply, State, WriteOrder};
use imbl::{OrdMap, OrdSet};
use muster_model::{Index, NodeId};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::sync::Arc;

/// Maximum older writes that one write may list as still awaited.
pub const MAX_OPEN_WRITES: usize = 16;

/// Maximum increase of `life` in one write. Exhausting the range then takes 2^43 writes.
pub const MAX_LIFE_STEP: u64 = 1 << 20;
/// A fence beyond this was set by a release without [`MAX_LIFE_STEP`], and may be exhausted.
const MAX_LIFE: u64 = 1 << 63;

/// Odd and patternless, since operators assign sequential node IDs.
const SPARE_ID_STEP: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

impl State {
    /// The leader's check before it proposes an agent's write. The error tells the agent which `life` to continue from.
    ///
    /// A fence never moves back, so an agent whose fence is exhausted gets a new one under an unused node ID. This
    /// happens before the log, so that servers of all releases apply the same command.
    pub fn admit_order(&self, order: &mut WriteOrder) -> Result<(), Reply> {
        let life_of = |node| self.fences.by_node.get(&node).map_or(0, |fence| fence.life);
        while life_of(order.node) > MAX_LIFE {
            order.node = NodeId::from_u128(order.node.as_u128().wrapping_add(SPARE_ID_STEP));
        }
        let life = life_of(order.node);
        if order.life > life + MAX_LIFE_STEP {
            Err(Reply::Superseded { life })
        } else {
            Ok(())
        }
    }
}

/// The fences of all existing nodes and of the last [`REMEMBERED`] removed ones: a late write must not resurrect a
/// node.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct AcceptedByAgent {
    by_node: OrdMap<NodeId, Arc<AcceptedWrites>>,
    /// Removed nodes, ordered by removal index.
    gone: OrdSet<(Index, NodeId)>,
}

/// One agent's fence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AcceptedWrites {
    life: u64,
    /// Number of the newest write; [`u64::MAX`] if this `life` is closed.
    newest: u64,
    /// Older writes that are still accepted.
    open: Vec<u64>,
    /// The node's removal index; `None` while it exists.
    gone: Option<Index>,
}

impl AcceptedWrites {
    /// Whether a write is still acceptable. Each is accepted once.
    fn may_take(&self, life: u64, number: u64) -> bool {
        (life, number) > (self.life, self.newest)
            || life == self.life && self.open.contains(&number)
    }
}

impl AcceptedByAgent {
    /// Admits a write and fences off those that its agent abandoned, or returns the rejection.
    pub(super) fn pass(&mut self, order: &WriteOrder) -> Result<(), Reply> {
        if order.open.len() > MAX_OPEN_WRITES {
            return Err(Reply::Refused(format!(
                "a write waits for {} older ones, the most are {MAX_OPEN_WRITES}",
                order.open.len()
            )));
        }
        if order.life == u64::MAX {
            return Err(Reply::Refused(format!(
                "the life of a write is {}, the last number there is",
                order.life
            )));
        }
        let known = self.by_node.get(&order.node);
        let gone = known.and_then(|fence| fence.gone);
        let open = match known.map(|fence| {
            (
                fence,
                (order.life, order.number).cmp(&(fence.life, fence.newest)),
            )
        }) {
            None => order.open.clone(),
            Some((fence, Ordering::Greater)) => order
                .open
                .iter()
                .copied()
                .filter(|number| fence.may_take(order.life, *number))
                .collect(),
            Some((fence, _)) if fence.may_take(order.life, order.number) => {
                let open = fence
                    .open
                    .iter()
                    .copied()
                    .filter(|number| *number != order.number)
                    .collect();
                let fence = AcceptedWrites {
                    open,
                    ..AcceptedWrites::clone(fence)
                };
                self.seat(order.node, fence);
                return Ok(());
            }
            Some((fence, _)) => return Err(Reply::Superseded { life: fence.life }),
        };
        self.seat(
            order.node,
            AcceptedWrites {
                life: order.life,
                newest: order.number,
                open,
                gone,
            },
        );
        Ok(())
    }

    /// Closes the fence of a removed node, so that its agent's earlier writes cannot resurrect it.
    pub(super) fn shut(&mut self, node: NodeId, index: Index) {
        if let Some(life) = self.by_node.get(&node).map(|fence| fence.life) {
            self.seat(
                node,
                AcceptedWrites {
                    life,
                    newest: u64::MAX,
                    open: Vec::new(),
                    gone: Some(index),
                },
            );
        }
    }

    /// Records that a writing agent's node does not exist.
    pub(super) fn left(&mut self, node: NodeId, index: Index) {
        self.set_gone(node, Some(index));
    }

    /// Records that the node exists.
    pub(super) fn returned(&mut self, node: NodeId) {
        self.set_gone(node, None);
    }

    fn set_gone(&mut self, node: NodeId, gone: Option<Index>) {
        if let Some(fence) = self.by_node.get(&node).filter(|fence| fence.gone != gone) {
            let fence = AcceptedWrites {
                gone,
                ..AcceptedWrites::clone(fence)
            };
            self.seat(node, fence);
        }
    }

    fn seat(&mut self, node: NodeId, fence: AcceptedWrites) {
        let gone = fence.gone;
        let before = self
            .by_node
            .insert(node, Arc::new(fence))
            .and_then(|before| before.gone);
        if before == gone {
            return;
        }
        if let Some(index) = before {
            self.gone.remove(&(index, node));
        }
        if let Some(index) = gone {
            self.gone.insert((index, node));
        }
        if self.gone.len() > REMEMBERED
            && let Some((_, oldest)) = self.gone.remove_min()
        {
            self.by_node.remove(&oldest);
        }
    }

    /// All fences, ordered by node, for a snapshot.
    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, Arc<AcceptedWrites>)> + '_ {
        self.by_node
            .iter()
            .map(|(node, fence)| (*node, fence.clone()))
    }

    /// Loads a fence from a snapshot. Returns whether it is in order and within limits. `there` holds the existing
    /// nodes.
    pub(super) fn restore(
        &mut self,
        node: NodeId,
        fence: Arc<AcceptedWrites>,
        there: &OrdMap<NodeId, Arc<str>>,
    ) -> bool {
        let ascends = self.by_node.get_max().is_none_or(|(last, _)| *last < node);
        let sound = fence.open.len() <= MAX_OPEN_WRITES
            && fence.life < u64::MAX
            && fence.gone.is_none() == there.contains_key(&node);
        self.gone.extend(fence.gone.map(|index| (index, node)));
        self.by_node.insert(node, fence);
        ascends && sound && self.gone.len() <= REMEMBERED
    }
}

#[cfg(test)]
mod tests;
