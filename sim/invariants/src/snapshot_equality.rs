//! R11: a snapshot that a server installs or starts from matches the log up to its index in keys, sessions,
//! lock-delays, TTLs, tokens, policies and roles.

use super::state_model::{self, StateModel};
use muster_model::Index;
use muster_raft::peers_file::INDEXES_SKIPPED;
use muster_state::State;
use sim_record::{Record, Violation};
use std::collections::BTreeMap;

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

/// The rows after the last change up to `index`. The servers that a recovery left behind may have gone on into the
/// indexes that it skipped, and their changes are no part of its log. No run has as many entries as it skips.
fn acl_rows_at(changes: &BTreeMap<Index, Vec<String>>, index: Index) -> &[String] {
    let is_of_its_log = |change: Index| change % INDEXES_SKIPPED <= index % INDEXES_SKIPPED;
    let last = changes
        .range(..=index)
        .rfind(|(change, _)| is_of_its_log(**change));
    last.map_or(&[][..], |(_, rows)| rows)
}

pub(crate) fn violations(record: &Record) -> Vec<Violation> {
    let mut found = Vec::new();
    if record.loaded.is_empty() {
        return found;
    }
    for (at, server, index, state) in &record.loaded {
        let rows = acl_rows(state);
        let expected = acl_rows_at(&record.acls, *index);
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

#[cfg(test)]
mod tests {
    use super::{BTreeMap, acl_rows_at};

    #[test]
    fn a_recovered_log_has_no_change_from_the_indexes_that_it_skipped() {
        let change = |index: u64| (index, vec![index.to_string()]);
        let changes = BTreeMap::from([700, 849, 3_000_800].map(change));

        assert!(acl_rows_at(&changes, 699).is_empty());
        assert_eq!(acl_rows_at(&changes, 900), ["849"]);
        assert_eq!(acl_rows_at(&changes, 3_000_795), ["700"]);
        assert_eq!(acl_rows_at(&changes, 3_000_900), ["3000800"]);
    }
}
