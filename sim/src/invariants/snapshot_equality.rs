//! R11: a snapshot that a server takes over or starts from holds what the log up to its index makes of keys, sessions,
//! lock-delays and TTLs.

use super::{Record, Violation, state_model};

pub(super) fn violations(record: &Record) -> Vec<Violation> {
    let mut found = Vec::new();
    if record.loaded.is_empty() {
        return found;
    }
    state_model::play(&record.applied, |entry, board, _| {
        for (at, loaded) in record.loaded.iter().filter(|(_, loaded)| loaded.log == entry.index) {
            let says = board.difference(&loaded.board).map(|how| format!("in {}'s snapshot of index {}, {how}", loaded.server, loaded.log));
            found.extend(says.map(|says| Violation { id: "R11-snapshot-is-the-log", says, at: *at }));
        }
    });
    found
}
