//! R11: a snapshot that a server installs or starts from matches the log up to its index in keys, sessions,
//! lock-delays, TTLs, tokens, policies and roles.

use super::state_model::{self, StateModel};
use muster_state::State;
use sim_record::{Record, Violation};

/// The ACL rows of a state, as text.
pub(super) fn acl_rows(state: &State) -> Vec<String> {
    let acl = state.acl();
    let tokens = acl
        .tokens()
        .map(|token| format!("{token:?} with the secret {}", token.secret.reveal()));
    let named = acl
        .policies()
        .iter()
        .map(|policy| format!("{policy:?}"))
        .chain(acl.roles().iter().map(|role| format!("{role:?}")));
    tokens
        .chain(named)
        .chain(
            acl.is_bootstrapped()
                .then(|| "the mark of the bootstrap".to_owned()),
        )
        .collect()
}

pub(crate) fn violations(record: &Record) -> Vec<Violation> {
    let mut found = Vec::new();
    if record.loaded.is_empty() {
        return found;
    }
    for (at, server, index, state) in &record.loaded {
        let rows = acl_rows(state);
        let expected = record
            .acls
            .range(..=index)
            .next_back()
            .map_or(&[][..], |(_, rows)| rows);
        let lacking = expected
            .iter()
            .find(|row| !rows.contains(row))
            .map(|row| format!("lacks {row}"));
        let how = lacking.or_else(|| {
            rows.iter()
                .find(|row| !expected.contains(row))
                .map(|row| format!("also has {row}"))
        });
        let message = how.map(|how| format!("{server}'s snapshot of index {index} {how}"));
        found.extend(message.map(|message| Violation {
            id: "R11-snapshot-is-the-log",
            message,
            at: *at,
        }));
    }

    state_model::replay_log(&record.applied, |entry, model, _| {
        // The ACL rows above and R5 still apply.
        if !model.is_complete() {
            return;
        }

        for (at, server, index, state) in record
            .loaded
            .iter()
            .filter(|(_, _, index, _)| *index == entry.index)
        {
            let message = model
                .difference(&StateModel::of(state))
                .map(|how| format!("in {server}'s snapshot of index {index}, {how}"));
            found.extend(message.map(|message| Violation {
                id: "R11-snapshot-is-the-log",
                message,
                at: *at,
            }));
        }
    });
    found
}
