//! L2: no fenced write takes effect after another client was granted the lock. Checked from client observations alone.
//!
//! An unfenced holder may overlap with the next one, since it may learn late that it lost the lock; a fenced write may
//! not.

use super::observed::LockObservations;
use sim_record::judgements::judged;
use sim_record::{Outcome, Violation};

pub(super) fn violations(seen: &LockObservations) -> Vec<Violation> {
    let mut found = Vec::new();
    for write in seen
        .fenced
        .iter()
        .filter(|write| write.outcome == Outcome::Ok(()))
    {
        judged("L2-mutual-exclusion", 1);

        let rank = |token: &muster_model::LockToken| (token.create_index, token.lock_index);
        let later = |taken: &&super::observed::Taken| {
            taken.token.key == write.token.key
                && rank(&taken.token) > rank(&write.token)
                && taken.returned < write.invoked
        };
        if let Some(taken) = seen.taken.iter().find(later) {
            let message = format!(
                "{} was written under {} after {} was given",
                write.value, write.token, taken.token
            );
            found.push(Violation {
                id: "L2-mutual-exclusion",
                message,
                at: write.invoked,
            });
        }
    }
    found
}
