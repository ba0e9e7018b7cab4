//! S2: every restored state is the complete content of an archive that a client sent earlier, and each request restores
//! at most once.

use super::observed::Restored;
use crate::state_model;
use muster_checker::Nanos;
use sim_record::judgements::judged;
use sim_record::observation::Applied;
use sim_record::{Outcome, Violation};

const ID: &str = "S2-restore";

pub(super) fn violations(restored: &[Restored], applied: &[Applied]) -> Vec<Violation> {
    let mut placed: Vec<(Nanos, u128)> = Vec::new();
    state_model::replay_log(applied, |entry, model, _| {
        placed.extend(model.placed().map(|state| (entry.at, state)))
    });
    judged(ID, placed.len());

    let mut found = Vec::new();
    let mut unclaimed: Vec<&Restored> = restored.iter().collect();
    for (at, state) in placed {
        let fits = |one: &&Restored| {
            one.state == Some(state)
                && one.invoked <= at
                && (one.outcome != Outcome::Ok(()) || at <= one.over)
        };
        // Acknowledged requests are matched first.
        let claim = unclaimed
            .iter()
            .position(|one| fits(one) && one.outcome == Outcome::Ok(()))
            .or_else(|| unclaimed.iter().position(fits));
        match claim {
            Some(claim) => drop(unclaimed.remove(claim)),
            None => found.push(Violation {
                id: ID,
                message: "a state was put in place that nobody sent, or twice".to_owned(),
                at,
            }),
        }
    }
    for acknowledged in unclaimed
        .iter()
        .filter(|one| one.outcome == Outcome::Ok(()))
    {
        found.push(Violation {
            id: ID,
            message: "an archive was said to be in place, and is not".to_owned(),
            at: acknowledged.over,
        });
    }
    found
}
