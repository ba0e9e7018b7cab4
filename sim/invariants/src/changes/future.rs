//! W5: resuming at a future index is rejected unless the read is stale. Resuming at an index that was reached is never
//! rejected: a server that may lag asks the leader first.

use super::observed::{Freshness, ResumeRequest, ResumeResult};
use crate::state_model;
use muster_checker::Nanos;
use muster_model::Index;
use sim_record::Violation;
use sim_record::judgements::judged;
use sim_record::observation::Applied;

/// The earliest and latest time at which each index was reached, since no-op entries may or may not count.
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

    /// Whether some server had certainly reached `index` before `before`.
    pub(super) fn surely(&self, index: Index, before: Nanos) -> bool {
        within(&self.surely, index, before)
    }

    fn perhaps(&self, index: Index, before: Nanos) -> bool {
        within(&self.perhaps, index, before)
    }
}

fn within(by: &[(Index, Nanos)], index: Index, before: Nanos) -> bool {
    by.iter()
        .rev()
        .any(|(reached, at)| *reached >= index && *at < before)
}

pub(super) fn violations(named: &[ResumeRequest], reached: &Reached) -> Vec<Violation> {
    judged("W5-future", named.len());

    let wrong = |named: &&ResumeRequest| match (named.answer, named.freshness) {
        (ResumeResult::Taken, Freshness::Current) => !reached.perhaps(named.index, named.returned),
        (ResumeResult::Taken, Freshness::Stale) => false,
        (ResumeResult::Refused, Freshness::Current | Freshness::Stale) => {
            reached.surely(named.index, named.invoked)
        }
    };
    let violation = |named: &ResumeRequest| {
        let message = format!(
            "index {}, named at {} to somebody {:?}, was {:?}",
            named.index, named.invoked, named.freshness, named.answer
        );
        Violation {
            id: "W5-future",
            message,
            at: named.returned,
        }
    };
    named.iter().filter(wrong).map(violation).collect()
}
