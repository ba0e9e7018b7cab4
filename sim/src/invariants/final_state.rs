//! S3: at the end every server has what the log makes of keys, sessions and what ends by itself; after a restore, of
//! the archive and of everything that came later.

use super::state_model::{self, Board};
use crate::checker::Nanos;
use crate::record::observation::Applied;
use crate::record::{Violation, Who};
use muster::model::Index;

/// What a server had when the run ended.
#[derive(Debug, Clone)]
pub struct End {
    /// The server that was looked at.
    pub server: Who,
    /// The last entry it had applied.
    pub log: Index,
    /// What it had.
    pub board: Board,
}

pub(super) fn violations(ends: &[End], applied: &[Applied], at: Nanos) -> Vec<Violation> {
    let mut found = Vec::new();
    state_model::play(applied, |entry, board, _| {
        for end in ends.iter().filter(|end| end.log == entry.index) {
            if let Some(differs) = board.difference(&end.board) {
                let says = format!("at entry {} of {}: {differs}", end.log, end.server);
                found.push(Violation { id: "S3-state-by-the-log", says, at });
            }
        }
    });
    found
}
