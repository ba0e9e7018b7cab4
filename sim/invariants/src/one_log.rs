//! R3, R5: the entry at an index and the resulting state are the same across all servers, restarts and snapshots.

use muster_model::Index;
use sim_record::observation::{Applied, Installed};
use sim_record::{HostId, Violation};
use std::collections::BTreeMap;

/// The first record of an index, and its server.
struct First {
    server: HostId,
    term: u64,
    command: Option<u128>,
    state: Option<u128>,
}

pub(super) fn violations(applied: &[Applied], installed: &[Installed]) -> Vec<Violation> {
    [disagreements(applied, installed), gaps(applied, installed)].concat()
}

pub(super) fn disagreements(applied: &[Applied], installed: &[Installed]) -> Vec<Violation> {
    let mut log: BTreeMap<Index, First> = BTreeMap::new();
    let mut found = Vec::new();
    for entry in applied {
        let first = First {
            server: entry.server,
            term: entry.term,
            command: Some(entry.command),
            state: entry.state,
        };
        if let Some((id, what)) = compare(&mut log, entry.index, first) {
            found.push(Violation {
                id,
                message: what,
                at: entry.at,
            });
        }
    }
    for snapshot in installed {
        let first = First {
            server: snapshot.server,
            term: snapshot.term,
            command: None,
            state: snapshot.state,
        };
        if let Some((id, what)) = compare(&mut log, snapshot.index, first) {
            found.push(Violation {
                id,
                message: what,
                at: snapshot.at,
            });
        }
    }
    found
}

fn compare(
    log: &mut BTreeMap<Index, First>,
    index: Index,
    now: First,
) -> Option<(&'static str, String)> {
    let Some(first) = log.get_mut(&index) else {
        log.insert(index, now);
        return None;
    };
    let differs = |what: &str| {
        format!(
            "{} and {} have another {what} at index {index}",
            first.server, now.server
        )
    };
    if first.term != now.term {
        return Some(("R3-log-matching", differs("term")));
    }
    if matches!((first.command, now.command), (Some(a), Some(b)) if a != b) {
        return Some(("R3-log-matching", differs("command")));
    }
    if matches!((first.state, now.state), (Some(a), Some(b)) if a != b) {
        return Some(("R5-state-machine-safety", differs("state")));
    }
    first.command = first.command.or(now.command);
    first.state = first.state.or(now.state);
    None
}

/// A process applies consecutive entries, except after installing a snapshot.
pub(super) fn gaps(applied: &[Applied], installed: &[Installed]) -> Vec<Violation> {
    let mut last: BTreeMap<(HostId, u64), Index> = BTreeMap::new();
    let mut found = Vec::new();
    for entry in applied {
        let before = last.insert((entry.server, entry.process), entry.index);
        let next = before.is_none_or(|before| entry.index == before + 1);
        let brought = |s: &Installed| {
            (s.server, s.process, s.index + 1) == (entry.server, entry.process, entry.index)
                && s.at <= entry.at
        };
        let jumped = || installed.iter().any(brought);
        if !next && !jumped() {
            let message = format!(
                "{} applied {} after {}",
                entry.server,
                entry.index,
                before.unwrap_or_default()
            );
            found.push(Violation {
                id: "R8-monotonic",
                message,
                at: entry.at,
            });
        }
    }
    found
}
