//! Merges the logs of several servers.
//!
//! A log may end with entries that a later leader replaced, and those must not fill another log's
//! gap. The history to follow is that of the most up-to-date log, which would win an election
//! among them (Raft, section 5.4.1). Going backwards from its end, an entry belongs to it if
//!
//! - its own log knows that it is committed,
//! - its log has a later entry of the history (the log matching property), or
//! - a later entry of the history has its term, since no leader replaces its own entries.

use super::{SalvageError, ServerRemains};
use crate::Payload;
use crate::wal::EntryId;
use muster_model::Index;
use muster_runtime::Runtime;
use std::collections::BTreeSet;

/// The intact entries of the history from index `first` on, in order.
pub(super) fn one_history<R: Runtime>(
    servers: &[ServerRemains<R>],
    first: Index,
) -> Result<Vec<(EntryId, &Payload<R>)>, SalvageError> {
    let newest = servers.iter().filter_map(ServerRemains::end).max();
    let mut is_matching: Vec<bool> = servers
        .iter()
        .map(|server| server.end() == newest)
        .collect();

    let indexes: BTreeSet<Index> = servers
        .iter()
        .flat_map(|server| server.entries.range(first..).map(|(index, _)| *index))
        .collect();
    let mut history: Vec<(EntryId, &Payload<R>)> = Vec::new();

    for index in indexes.into_iter().rev() {
        let later_term = history.last().map(|(id, _)| id.term);
        let found = servers
            .iter()
            .zip(&is_matching)
            .find_map(|(server, is_matching)| {
                let (term, payload) = server.entries.get(&index)?;
                let belongs =
                    *is_matching || index < server.log_committed || Some(*term) == later_term;
                belongs.then_some((server, *term, payload))
            });
        let Some((source, term, payload)) = found else {
            continue;
        };

        for (server, is_matching) in servers.iter().zip(&mut is_matching) {
            let Some((own_term, own_payload)) = server.entries.get(&index) else {
                continue;
            };

            if *own_term == term && is_same_proposal::<R>(own_payload, payload) {
                *is_matching = true;
            } else if *own_term == term || *is_matching || index < server.log_committed {
                return Err(SalvageError::DifferentEntries {
                    one: source.directory.clone(),
                    other: server.directory.clone(),
                    index,
                });
            }
        }
        history.push((EntryId { index, term }, payload));
    }

    history.reverse();
    Ok(history)
}

/// Commands are told apart by their timestamps: two servers may store one in different layouts.
fn is_same_proposal<R: Runtime>(one: &Payload<R>, other: &Payload<R>) -> bool {
    let proposed_at = |payload: &Payload<R>| match payload {
        Payload::<R>::Normal(stamped) => Some(stamped.at),
        Payload::<R>::Blank | Payload::<R>::Membership(_) => None,
    };

    proposed_at(one) == proposed_at(other)
}
