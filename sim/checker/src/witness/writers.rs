//! Every acknowledged write is in the log once, and no rejected one is.

use super::log::{Attempts, Coverage, Log, hash};
use super::{Broken, Law, broken, told};
use crate::Index;
use crate::history::{History, Operation, Outcome, Verb};

/// The requests that write a unique value: no other request writes it under that key.
pub struct Writers {
    /// By position in the history: the index of the write, 0 if the log has none, `None` if the value is not unique.
    own: Vec<Option<Index>>,
}

impl Writers {
    /// Finds the unique writes of a history, and their values in the log.
    pub fn of(history: &History, log: &Log) -> Writers {
        // Merging two sorted lists of hashes is faster than filling a table of a million values.
        let (mut own, mut asked) = (vec![None; history.operations.len()], Vec::new());
        for (at, operation) in history.operations.iter().enumerate() {
            // The end of a session gives its keys new versions with their old values, so a value does not identify a
            // write. Nor does it if appends may produce it too.
            if operation
                .action
                .clauses()
                .iter()
                .any(|clause| matches!(clause.verb, Verb::Acquire(_) | Verb::Append(_)))
            {
                return Writers { own };
            }
            asked.extend(operation.puts().map(|(key, value)| {
                (
                    hash(key, value),
                    operation.action.value().map(|_| at as u32),
                )
            }));
        }
        let mut logged = log.hashes.clone();
        asked.sort_unstable_by_key(|(hash, _)| *hash);
        logged.sort_unstable_by_key(|(hash, _)| *hash);
        let mut logged = logged.chunk_by(|a, b| a.0 == b.0).peekable();
        for same in asked.chunk_by(|a, b| a.0 == b.0) {
            let [(hash, Some(at))] = same else { continue };
            while logged.next_if(|all| all[0].0 < *hash).is_some() {}
            let indexes = logged.next_if(|all| all[0].0 == *hash).unwrap_or_default();
            own[*at as usize] = Some(indexes.iter().map(|(_, index)| *index).min().unwrap_or(0));
        }
        Writers { own }
    }

    /// Whether this request writes a unique value.
    pub fn is_unique(&self, at: usize) -> bool {
        self.own[at].is_some()
    }

    /// The index at which it first took effect, if its value is unique. Found by hash, so verify it against the log.
    pub fn index(&self, at: usize) -> Option<Index> {
        self.own[at].filter(|index| *index > 0)
    }
}

/// Checks every request with a unique value against the log.
pub fn check(history: &History, log: &Log, writers: &Writers) -> Result<(), Broken> {
    if log.coverage == Coverage::Observed {
        return Ok(());
    }
    let nothing = Attempts::default();
    for (at, operation) in history.operations.iter().enumerate() {
        let Some(value) = operation.action.value().filter(|_| writers.is_unique(at)) else {
            continue;
        };
        let attempts = log
            .puts
            .get(&(operation.key.clone(), value.clone()))
            .unwrap_or(&nothing);
        let (law, rule) = match judge(operation, attempts) {
            Ok(()) => continue,
            Err(found) => found,
        };
        let places = |indexes: &[u64]| {
            indexes
                .iter()
                .map(|index| format!("index {index}"))
                .collect::<Vec<_>>()
                .join(" and ")
        };
        let logged = [
            ("took effect", &attempts.took),
            ("was refused", &attempts.refused),
        ]
        .into_iter()
        .filter(|(_, all)| !all.is_empty());
        let logged: String = logged
            .map(|(how, all)| format!("; it {how} at {}", places(all)))
            .collect();
        let says = format!("{} {rule}{logged}", told(operation));
        return Err(broken(history, at, law, says));
    }
    Ok(())
}

fn judge(operation: &Operation, attempts: &Attempts) -> Result<(), (Law, &'static str)> {
    let times = attempts.took.len();
    match &operation.outcome {
        _ if times > 1 => Err((Law::AtMostOnce, "took effect more than once")),
        Outcome::Failed if times > 0 => Err((Law::AtMostOnce, "was refused, yet it took effect")),
        Outcome::Wrote { took: true, .. } if times == 0 => Err((
            Law::AcknowledgedIsCommitted,
            "was acknowledged and is not in the log",
        )),
        Outcome::Wrote { took: false, .. } if times > 0 => {
            Err((Law::CasHonesty, "was answered false, yet it took effect"))
        }
        Outcome::Failed | Outcome::Unknown | Outcome::Wrote { .. } | Outcome::Read { .. } => Ok(()),
    }
}
