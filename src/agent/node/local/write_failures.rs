//! Logs catalog writes that keep failing, once for each row and reason.

use crate::wire::Refusal;
use muster_state::CatalogCommand;
use std::collections::BTreeMap;

/// Consecutive failures with the same reason before one is logged. The first may just be a leader election.
const TELL_AT: u32 = 2;

/// Failures of further rows are not logged until another row succeeds.
const MAX_ROWS: usize = 1024;

/// The failing catalog writes by row, with their reasons.
#[derive(Debug, Default)]
pub(super) struct WriteFailures {
    rows: BTreeMap<String, WriteFailure>,
}

#[derive(Debug)]
struct WriteFailure {
    reason: String,
    times: u32,
}

impl WriteFailures {
    /// Records a failed write. Returns whether to log it now.
    pub fn failed(&mut self, row: &str, refusal: &Refusal) -> bool {
        let reason = match refusal {
            // A missing leader or server is logged elsewhere.
            Refusal::NotLeader(_) | Refusal::NoLeader | Refusal::NoServers | Refusal::NoPath => {
                return false;
            }
            other => other.to_string(),
        };
        if self.rows.len() >= MAX_ROWS && !self.rows.contains_key(row) {
            return false;
        }
        let failure = self
            .rows
            .entry(row.to_owned())
            .or_insert_with(|| WriteFailure {
                reason: String::new(),
                times: 0,
            });
        if failure.reason != reason {
            *failure = WriteFailure { reason, times: 0 };
        }
        failure.times = failure.times.saturating_add(1);
        failure.times == TELL_AT
    }

    pub fn succeeded(&mut self, row: &str) {
        self.rows.remove(row);
    }
}

/// Names a write's row in the log: the service, its first check, or the node.
pub(super) fn row_of(command: &CatalogCommand) -> String {
    match command {
        CatalogCommand::Register {
            service: Some(service),
            ..
        } => format!("service {:?}", service.id),
        CatalogCommand::Register {
            service: None,
            checks,
            ..
        } => match checks.first() {
            Some(check) => format!("check {:?}", check.id),
            None => "the node".to_owned(),
        },
        CatalogCommand::DeregisterNode { .. } => "the node".to_owned(),
        CatalogCommand::DeregisterService { service, .. } => format!("service {service:?}"),
        CatalogCommand::DeregisterCheck { check, .. } => format!("check {check:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_ROWS, WriteFailures};
    use crate::wire::Refusal;

    fn full(why: &str) -> Refusal {
        Refusal::Full(why.to_owned())
    }

    #[test]
    fn what_fails_again_is_told_once_for_each_reason() {
        let mut write_failures = WriteFailures::default();
        let reported: Vec<bool> = ["disk", "disk", "disk", "size", "size", "disk"]
            .iter()
            .map(|why| write_failures.failed("a", &full(why)))
            .collect();
        assert_eq!(reported, [false, true, false, false, true, false]);
        assert!(
            !write_failures.failed("b", &full("size")),
            "another row counts for itself"
        );
    }

    #[test]
    fn a_row_that_got_through_begins_again() {
        let mut write_failures = WriteFailures::default();
        for _ in 0..3 {
            assert!(!write_failures.failed("a", &full("disk")));
            assert!(write_failures.failed("a", &full("disk")));
            write_failures.succeeded("a");
        }
    }

    #[test]
    fn nobody_to_tell_is_no_refusal() {
        let mut write_failures = WriteFailures::default();
        for refusal in [
            Refusal::NoLeader,
            Refusal::NoServers,
            Refusal::NoPath,
            Refusal::NotLeader(None),
        ] {
            assert!((0..5).all(|_| !write_failures.failed("a", &refusal)));
        }
    }

    #[test]
    fn rows_are_bounded() {
        let mut write_failures = WriteFailures::default();
        for n in 0..=MAX_ROWS {
            write_failures.failed(&n.to_string(), &full("disk"));
        }
        assert_eq!(write_failures.rows.len(), MAX_ROWS);
        assert!(
            write_failures.failed("0", &full("disk")),
            "those that are known are still told"
        );
    }
}
