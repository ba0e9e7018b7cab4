//! Which recoveries by `peers.json` a log has been through.
//!
//! ```text
//!                  ┌─ 1:a ── 2:c        2:c descends from 1:a, and both from the cluster as it was founded.
//! epoch 0 ─────────┤
//!                  └─ 1:b               1:b is a rival of 1:a and of 2:c, although its epoch is lower.
//! ```

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The IDs of older recoveries are forgotten, so that a history fits into a gossip tag.
const MAX_KNOWN: usize = 8;

/// The recoveries of a cluster. The default is a cluster that has had none.
///
/// Releases up to 0.4.0 only count recoveries. One whose ID is unknown matches any other of its epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RaftHistory {
    epoch: u64,
    /// The ID of the recovery that started each epoch.
    recoveries: BTreeMap<u64, u32>,
}

/// What one history is to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kinship {
    /// The other has been through the same recoveries, and later ones.
    Ancestor,
    /// Both have been through the same recoveries.
    Same,
    /// It has been through the other's recoveries, and later ones.
    Descendant,
    /// Each has writes that the other lacks.
    Rival,
}

impl RaftHistory {
    /// The number of recoveries.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The ID of the last recovery, if there was one and it is known.
    pub fn last_recovery(&self) -> Option<u32> {
        self.recoveries.get(&self.epoch).copied()
    }

    /// This history as it was in an earlier `epoch`, or continued to a later one by unknown recoveries.
    pub fn at(&self, epoch: u64) -> RaftHistory {
        let known = self.recoveries.range(..=epoch);
        RaftHistory {
            epoch,
            recoveries: known.map(|(epoch, id)| (*epoch, *id)).collect(),
        }
    }

    /// This history after one more recovery.
    pub fn recovered(&self, id: u32) -> RaftHistory {
        let mut next = self.at(self.epoch + 1);
        next.learn(next.epoch, id);
        next
    }

    /// This history with the IDs that only `other` knows.
    pub fn completed_by(&self, other: &RaftHistory) -> RaftHistory {
        assert_ne!(self.kinship_to(other), Kinship::Rival);

        let mut completed = self.clone();
        for (epoch, id) in other.recoveries.range(..=self.epoch) {
            completed.learn(*epoch, *id);
        }
        completed
    }

    fn learn(&mut self, epoch: u64, id: u32) {
        self.recoveries.insert(epoch, id);
        while self.recoveries.len() > MAX_KNOWN {
            self.recoveries.pop_first();
        }
    }

    /// What this history is to `other`.
    pub fn kinship_to(&self, other: &RaftHistory) -> Kinship {
        let differs = |(epoch, id)| other.recoveries.get(epoch).is_some_and(|it| it != id);
        if self.recoveries.iter().any(differs) {
            return Kinship::Rival;
        }

        match self.epoch.cmp(&other.epoch) {
            std::cmp::Ordering::Less => Kinship::Ancestor,
            std::cmp::Ordering::Equal => Kinship::Same,
            std::cmp::Ordering::Greater => Kinship::Descendant,
        }
    }

    /// The known IDs as the value of a gossip tag, such as `1:0000000a,2:0000000c`.
    pub fn tag(&self) -> String {
        let pairs = self.recoveries.iter();
        let texts: Vec<_> = pairs
            .map(|(epoch, id)| format!("{epoch}:{id:08x}"))
            .collect();
        texts.join(",")
    }

    /// The history of `epoch` with the IDs in a [`tag`](RaftHistory::tag). What cannot be read is unknown.
    pub fn from_tag(epoch: u64, tag: &str) -> RaftHistory {
        let parse = |pair: &str| {
            let (epoch, id) = pair.split_once(':')?;
            Some((epoch.parse().ok()?, u32::from_str_radix(id, 16).ok()?))
        };

        let mut history = RaftHistory::default();
        for (epoch, id) in tag.split(',').filter_map(parse) {
            history.learn(epoch, id);
        }
        history.at(epoch)
    }
}

impl fmt::Display for RaftHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {}", self.epoch)?;
        match self.last_recovery() {
            Some(id) => write!(f, " (recovery {id:08x})"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Kinship::{Ancestor, Descendant, Rival, Same};
    use super::{MAX_KNOWN, RaftHistory};

    fn of(recoveries: impl IntoIterator<Item = u32>) -> RaftHistory {
        let recoveries = recoveries.into_iter();
        recoveries.fold(RaftHistory::default(), |history, id| history.recovered(id))
    }

    #[test]
    fn a_higher_epoch_descends_only_from_its_own_past() {
        let kinships = [
            of([]),
            of([1]),
            of([1, 3]),
            of([2]),
            of([2, 3]),
            of([1, 3, 4]),
        ];
        assert_eq!(
            kinships.map(|other| of([1, 3]).kinship_to(&other)),
            [Descendant, Descendant, Same, Rival, Rival, Ancestor]
        );
    }

    #[test]
    fn an_unknown_recovery_matches_any_and_is_learned() {
        let counted = RaftHistory::default().at(2);
        assert_eq!(counted.kinship_to(&of([1, 3])), Same);
        assert_eq!(counted.kinship_to(&of([2])), Descendant);
        assert_eq!(counted.completed_by(&of([1, 3, 4])), of([1, 3]));
    }

    #[test]
    fn a_tag_is_bounded_and_reads_back() {
        let long = of(0..100);
        assert_eq!(long.tag().split(',').count(), MAX_KNOWN);
        assert_eq!(RaftHistory::from_tag(100, &long.tag()), long);
        assert_eq!(RaftHistory::from_tag(1, "x,:,1:1,9:9"), of([1]));
    }
}
