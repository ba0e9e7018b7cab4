//! W5: a follower that names an index which nobody has reached is refused by whoever has to be current; one that names
//! an index which was reached never is, by anybody: a server that may lag asks the leader before it refuses.

use super::observed::{Freshness, ResumeRequest, ResumeResult};
use crate::checker::Nanos;
use crate::invariants::state_model;
use crate::record::Violation;
use crate::record::observation::Applied;
use muster::model::Index;

/// When each index was reached at the latest, and at the earliest: entries that change nothing may count or not.
pub(super) struct Reached {
    surely: Vec<(Index, Nanos)>,
    perhaps: Vec<(Index, Nanos)>,
}

impl Reached {
    pub(super) fn by(applied: &[Applied]) -> Reached {
        let (mut surely, mut perhaps) = (Vec::new(), Vec::new());
        state_model::replay_log(applied, |entry, model, _| {
            perhaps.push((model.index_of(entry.index), entry.at));
            if !model.touched().is_empty() || model.replaced().is_some() {
                surely.push((model.index_of(entry.index), entry.at));
            }
        });
        Reached { surely, perhaps }
    }

    /// Whether somebody had certainly come to `index` before then.
    pub(super) fn surely(&self, index: Index, before: Nanos) -> bool {
        within(&self.surely, index, before)
    }

    fn perhaps(&self, index: Index, before: Nanos) -> bool {
        within(&self.perhaps, index, before)
    }
}

fn within(by: &[(Index, Nanos)], index: Index, before: Nanos) -> bool {
    by.iter().rev().any(|(reached, at)| *reached >= index && *at < before)
}

pub(super) fn violations(named: &[ResumeRequest], reached: &Reached) -> Vec<Violation> {
    let wrong = |named: &&ResumeRequest| match (named.answer, named.freshness) {
        (ResumeResult::Taken, Freshness::Current) => !reached.perhaps(named.index, named.returned),
        (ResumeResult::Taken, Freshness::Stale) => false,
        (ResumeResult::Refused, Freshness::Current | Freshness::Stale) => reached.surely(named.index, named.invoked),
    };
    let violation = |named: &ResumeRequest| {
        let message =
            format!("index {}, named at {} to somebody {:?}, was {:?}", named.index, named.invoked, named.freshness, named.answer);
        Violation { id: "W5-future", message, at: named.returned }
    };
    named.iter().filter(wrong).map(violation).collect()
}
