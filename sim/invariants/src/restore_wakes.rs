//! B8: a restore wakes every blocking query, whatever it waits for.

use crate::{Availability, state_model};
use sim_record::judgements::judges;
use sim_record::{Record, Violation};

const ID: &str = "B8-restore-wakes";

/// Allowance for scheduling, forwarding and replication in a healthy cluster.
const SLACK: u64 = 1_000_000_000;

pub(crate) fn violations(record: &Record, availability: &Availability) -> Vec<Violation> {
    let mut restores = Vec::new();
    if !record.waits.is_empty() {
        state_model::replay_log(&record.applied, |entry, model, _| {
            restores.extend(model.placed().map(|_| entry.at))
        });
    }

    let mut found = Vec::new();
    for (agent, wait) in &record.waits {
        let meets = |at: &&u64| (wait.start + SLACK..=wait.end + SLACK).contains(at);

        for at in restores.iter().filter(meets) {
            // Without a path, the query may not have arrived.
            let is_timed = availability.has_path(*agent, &(wait.start..*at))
                && availability.is_prompt(*agent, &(*at..at + SLACK));
            if judges(ID, is_timed) && wait.end > at + SLACK {
                let millis = (wait.end - at) / 1_000_000;
                found.push(Violation {
                    id: ID,
                    message: format!(
                        "a blocking query went on for {millis} ms after an archive was restored"
                    ),
                    at: wait.end,
                });
            }
        }
    }
    found
}
