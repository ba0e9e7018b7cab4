//! F6: a vote is durable before it is granted, and term and candidate are written atomically.

use sim_record::observation::{DiskEvent, OnDisk};
use sim_record::{Record, Violation};
use std::collections::BTreeMap;

const ID: &str = "F6-vote-is-durable";

pub(super) fn violations(record: &Record) -> Vec<Violation> {
    let votes: Vec<_> = record
        .disks
        .iter()
        .filter(|event| matches!(event.what, OnDisk::Vote(1.., _)))
        .collect();
    let mut found = Vec::new();
    for vote in record
        .votes
        .iter()
        .filter(|vote| record.identities.contains_key(&(vote.voter, vote.disk)))
    {
        let wanted = (
            vote.voter,
            vote.disk,
            OnDisk::Vote(vote.term, vote.candidate),
        );
        if !votes
            .iter()
            .any(|event| (event.server, event.disk, event.what) == wanted && event.at <= vote.at)
        {
            let message = format!(
                "{} granted its vote in term {} before it was on its disk",
                vote.voter, vote.term
            );
            found.push(Violation {
                id: ID,
                message,
                at: vote.at,
            });
        }
    }

    // A candidate's vote for itself is sent to nobody. With one server it is the only vote.
    for role in &record.roles {
        let is_own_vote = |event: &&DiskEvent| {
            let owner = record.identities.get(&(event.server, event.disk));
            event.server == role.server
                && owner.is_some_and(|id| event.what == OnDisk::Vote(role.term, *id))
        };
        let is_observed = record
            .identities
            .keys()
            .any(|(server, _)| *server == role.server);
        let was_durable = votes
            .iter()
            .copied()
            .filter(is_own_vote)
            .any(|event| event.at <= role.at);

        if is_observed && !was_durable {
            let message = format!(
                "{} led term {} before its own vote was on its disk",
                role.server, role.term
            );
            found.push(Violation {
                id: ID,
                message,
                at: role.at,
            });
        }
    }

    // Two writes would first pair the new term with the old candidate.
    let mut first = BTreeMap::new();
    for event in &votes {
        let OnDisk::Vote(term, candidate) = event.what else {
            continue;
        };
        if *first
            .entry((event.server, event.disk, term))
            .or_insert(candidate)
            != candidate
        {
            let message = format!(
                "the disk of {} had term {term} with one candidate, and then with another",
                event.server
            );
            found.push(Violation {
                id: ID,
                message,
                at: event.at,
            });
        }
    }
    found
}
