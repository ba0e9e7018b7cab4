//! The invariants, one per file. `docs/invariants.md` lists their IDs.
//!
//! Each is a function from plain records ([`crate::record::observation`]) to violations, so it can be tested with a few
//! constructed records. [`crate::checker`] covers linearizability, acknowledged writes and the indexes of single
//! responses. [`check`] runs both.

pub mod agent_model;
pub(crate) mod altered_state;
pub mod api;
mod blocking;
pub(crate) mod bystander;
pub mod catalog;
pub mod changes;
mod commit_stays;
mod completeness;
mod durable_quorum;
mod durable_vote;
mod election;
mod failed_sync;
mod false_alarm;
pub mod federation;
mod final_state;
pub mod leftovers;
mod listing;
mod liveness;
pub mod locks;
mod membership;
mod monotonic;
mod new_disk;
mod one_log;
mod one_vote;
mod quorum_margin;
pub mod raft;
mod reference;
mod rows;
mod server_observer;
mod snapshot_equality;
mod stale;
pub mod state_model;
mod steady_leader;
mod voter_changes;

pub use final_state::FinalState;
pub use reference::Reference;
pub use server_observer::ServerObserver;

use crate::checker::rounds::Budget;
use crate::checker::{self, History, Report, Verdict};
use crate::record::{Record, Violation};

impl Violation {
    /// The checker's finding as a violation; `None` if the history is linearizable.
    pub fn of_history(report: &Report) -> Option<Violation> {
        let picture = report
            .counterexample
            .as_ref()
            .map(|example| format!("\n{example}"))
            .unwrap_or_default();
        let (id, message, at) = match (&report.broken, &report.counterexample) {
            (Some(broken), _) => (
                broken.law.id(),
                format!("{}\n{}", broken.says, broken.listing().trim_end()),
                broken.at,
            ),
            (None, Some(example)) => {
                let stuck = &example.parts[example.stuck].operation;
                let message = format!(
                    "the operations on {} are NOT linearizable: no order explains their answers",
                    example.key
                );
                (
                    "K1-linearizable",
                    message,
                    stuck.returned().unwrap_or(stuck.invoked),
                )
            }
            (None, None) => (
                "K7-decided",
                format!("the search gave up on {}", report.undecided.first()?),
                crate::world::now(),
            ),
        };
        Some(Violation {
            id,
            message: message + picture.trim_end(),
            at,
        })
    }
}

/// The result of checking a run.
#[derive(Debug)]
pub struct CheckResult {
    /// In order of time.
    pub violations: Vec<Violation>,
    /// The checker's report on the clients' history.
    pub report: Report,
}

impl CheckResult {
    /// Illegal on any violation, otherwise the checker's verdict.
    pub fn verdict(&self) -> Verdict {
        if self.violations.is_empty() {
            self.report.verdict()
        } else {
            Verdict::Illegal
        }
    }
}

/// Checks the KV and recovery invariants, those that need the injected faults, and linearizability.
/// [`raft::audit`] has Raft's.
pub fn check(record: &Record, history: &History) -> CheckResult {
    let reference = Reference::of(&record.applied);
    let mut violations = Vec::new();
    violations.extend(reference.disagreements(&record.applied));
    violations.extend(quorum_margin::violations(record));
    violations.extend(steady_leader::violations(record));
    violations.extend(blocking::restore::violations(record));
    violations.extend(stale::violations(history, record, &reference));
    let shapes = record.malformed.iter().map(|m| Violation {
        id: "A1-answer-shape",
        message: m.message.clone(),
        at: m.at,
    });
    violations.extend(shapes);
    violations.extend(listing::violations(&record.listings, &reference));
    violations.extend(blocking::violations(record, &reference));
    if let Some(recovery) = &record.recovery {
        violations.extend(liveness::violations(recovery));
        violations.extend(membership::violations(recovery));
    }
    violations.sort_by_key(|v| v.at);
    let report = checker::check(history, Some(reference.log()), Budget::default());
    crate::world::timeline::history(history, &report);
    CheckResult { violations, report }
}

#[cfg(test)]
mod tests;
