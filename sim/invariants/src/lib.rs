//! The invariants, one per file. [`table`] lists their IDs.
//!
//! This crate may use `sim-record`, `sim-world`, `sim-plan` and the product. It never starts an agent.
//!
//! Each is a function from plain records ([`sim_record::observation`]) to violations, so it can be tested with a few
//! constructed records. [`muster_checker`] covers linearizability, acknowledged writes and the indexes of single
//! responses. [`check`] runs both.

pub mod agent_model;
pub mod altered_state;
pub mod api;
pub mod audit_log;
pub mod availability;
pub mod backups;
pub mod bystander;
pub mod catalog;
pub mod changes;
mod claims;
mod commit_stays;
mod completeness;
pub mod deadlines;
mod durable_quorum;
mod durable_vote;
mod election;
mod epochs;
mod failed_sync;
pub mod fallbacks;
mod false_alarm;
pub mod federation;
mod final_state;
mod finalized;
mod first_format;
pub mod fresh_proof;
mod identity;
pub mod leftovers;
mod liveness;
pub mod locks;
mod lost_write;
mod membership;
mod migration;
mod monotonic;
mod new_disk;
mod one_log;
mod one_vote;
mod quorum_margin;
mod quorum_progress;
pub mod raft;
mod reference;
mod replicas;
mod restore_wakes;
mod rows;
mod server_observer;
mod snapshot_equality;
mod stale;
pub mod state_model;
pub mod steady_leader;
pub mod table;
mod voter_changes;

pub use availability::Availability;
pub use final_state::FinalState;
pub use reference::Reference;
pub use server_observer::ServerObserver;

use muster_checker::rounds::Budget;
use muster_checker::witness::Law;
use muster_checker::{self as checker, Action, History, Operation, Outcome, Report, Verdict};
use sim_record::judgements::judged;
use sim_record::observation::Malformed;
use sim_record::{Record, Violation};

/// The checker's finding as a violation; `None` if the history is linearizable.
pub fn history_violation(report: &Report) -> Option<Violation> {
    // The two checks may fail far apart, and a picture of another key would mislead.
    let is_involved = |key: &str| {
        let broken = report.broken.as_ref();
        broken.is_none_or(|it| it.parts.iter().any(|part| *part.operation.key == *key))
    };
    let picture = report
        .counterexample
        .as_ref()
        .filter(|example| is_involved(&example.key))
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
            sim_world::now(),
        ),
    };
    Some(Violation {
        id,
        message: message + picture.trim_end(),
        at,
    })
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
    check_after(None, record, history)
}

/// Like [`check`], for a run whose keys may have been in an `old` cluster at first.
pub fn check_after(old: Option<&Record>, record: &Record, history: &History) -> CheckResult {
    let old_log = old.map_or(&[][..], |old| &old.applied);
    let reference = Reference::continuing(old_log, &record.applied);
    let availability = Availability::of(record);

    let indexed = old.map(|old| migration::with_indexed_deletes(history, old, record));
    let history = indexed.as_ref().unwrap_or(history);

    let mut violations = Vec::new();
    if old.is_some() {
        violations.extend(reference::repeated_write(&[old_log, &record.applied]));
    }
    violations.extend(quorum_margin::violations(record));
    violations.extend(steady_leader::violation(record, &availability));
    violations.extend(first_format::violation(record));
    violations.extend(deadlines::violations(record, &availability));
    for trial in &record.quorum_trials {
        violations.extend(quorum_progress::violation(trial, &availability));
    }

    violations.extend(restore_wakes::violations(record, &availability));
    violations.extend(stale::violations(history, record));
    violations.extend(malformed(&record.malformed, history.operations.len()));
    if let Some(recovery) = &record.recovery {
        violations.extend(liveness::violations(recovery));
        violations.extend(membership::violations(recovery));
    }
    violations.sort_by_key(|v| v.at);
    let mut report = checker::check(history, Some(reference.log()), Budget::default());
    if let Some(broken) = &mut report.broken {
        lost_write::date(broken, record);
    }
    count_operations(history);

    sim_world::timeline::history(history, &report);
    CheckResult { violations, report }
}

/// A1, for the `found` ones among so many `responses`.
fn malformed(found: &[Malformed], responses: usize) -> impl Iterator<Item = Violation> {
    const ID: &str = "A1-answer-shape";

    judged(ID, responses);
    found.iter().map(|response| Violation {
        id: ID,
        message: response.message.clone(),
        at: response.at,
    })
}

/// Counts what the checker has judged. It is a library of its own, and keeps no such counts.
fn count_operations(history: &History) {
    let count = |is_counted: fn(&Operation) -> bool| {
        history
            .operations
            .iter()
            .filter(|it| is_counted(it))
            .count()
    };
    let answered = count(|it| it.returned().is_some());

    judged("K1-linearizable", answered);
    judged("K7-decided", answered.min(1));
    judged(Law::RealTime.id(), answered);
    judged(Law::AtMostOnce.id(), count(|it| it.action.writes()));
    judged(
        Law::AcknowledgedIsCommitted.id(),
        count(|it| matches!(it.outcome, Outcome::Wrote { .. })),
    );
    judged(
        Law::IndexHonesty.id(),
        count(|it| matches!(it.outcome, Outcome::Read { .. })),
    );
    judged(
        Law::CasHonesty.id(),
        count(|it| matches!(it.action, Action::Cas { .. }) && it.returned().is_some()),
    );
}

#[cfg(test)]
mod tests;
