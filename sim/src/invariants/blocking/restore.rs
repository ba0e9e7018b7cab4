//! B8: a restore wakes every blocking query, whatever it waits for.

use super::SLACK;
use crate::invariants::catalog::exemptions::ELECTION;
use crate::invariants::state_model;
use crate::record::{Record, Violation};

pub(in crate::invariants) fn violations(record: &Record) -> Vec<Violation> {
    let (mut found, mut restores) = (Vec::new(), Vec::new());
    if !record.waits.is_empty() {
        state_model::replay_log(&record.applied, |entry, model, _| {
            restores.extend(model.placed().map(|_| entry.at))
        });
    }
    for at in restores {
        let is_calm = |from: u64| {
            !record
                .injected
                .iter()
                .flatten()
                .any(|injected| injected.disturbs(from.saturating_sub(ELECTION), at + SLACK))
        };
        for wait in record
            .waits
            .iter()
            .filter(|wait| wait.start + SLACK < at && wait.end > at + SLACK && is_calm(wait.start))
        {
            let message = format!(
                "a blocking query went on for {} ms after an archive was restored",
                super::ms(wait.end - at)
            );
            found.push(Violation {
                id: "B8-restore-wakes",
                message,
                at: wait.end,
            });
        }
    }
    found
}
