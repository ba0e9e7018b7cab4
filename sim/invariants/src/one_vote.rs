//! R2: a server votes for at most one candidate per term, even across restarts.

use sim_record::Violation;
use sim_record::observation::Granted;
use std::collections::BTreeMap;

pub(super) fn violations(votes: &[Granted]) -> Vec<Violation> {
    let mut granted = BTreeMap::new();
    let mut found = Vec::new();
    for vote in votes {
        let first = granted
            .entry((vote.voter, vote.disk, vote.term))
            .or_insert(vote.candidate);
        if *first != vote.candidate {
            let message = format!(
                "{} voted for {} and for {} in term {}",
                vote.voter, first, vote.candidate, vote.term
            );
            found.push(Violation {
                id: "R2-one-vote",
                message,
                at: vote.at,
            });
        }
    }
    found
}
