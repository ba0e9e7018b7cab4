//! Retries of lost writes that would hide a failed instance. They cannot wait for a full sync, because clients are
//! sent to the instance meanwhile.

use super::compare::service_of;
use super::due::DueWrites;
use crate::local::{LocalService, LocalView};
use muster_model::{Backoff, CheckStatus, Instant};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// A retry and its commit fit into the second in which a failed instance is hidden.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(400));

/// Then the full syncs take over, so that a fleet does not flood overloaded servers. A write waits for a leader by
/// itself, so these also outlast a long election.
pub(super) const MAX_RETRIES: u32 = 30;

/// When the urgent ones among the held rows are written again.
#[derive(Debug)]
pub(super) struct UrgentRetries {
    due: Option<Instant>,
    backoff: Backoff,
}

impl UrgentRetries {
    pub fn new() -> UrgentRetries {
        UrgentRetries {
            due: None,
            backoff: BACKOFF,
        }
    }

    pub fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Schedules a retry, unless one is pending or all are used.
    pub fn schedule(&mut self, now: Instant, rng: &mut ChaCha8Rng) {
        if self.due.is_none() && self.backoff.failures() < MAX_RETRIES {
            self.due = Some(now + self.backoff.next_delay(rng.random()));
        }
    }

    /// Whether a retry begins now.
    pub fn begin(&mut self, now: Instant) -> bool {
        self.due.take_if(|due| *due <= now).is_some()
    }

    /// The servers are back.
    pub fn reset(&mut self) {
        *self = UrgentRetries::new();
    }
}

/// The checks among `rows` that are critical, and the services from which a check withholds a tag.
pub(super) fn urgent_rows(rows: &DueWrites, view: &LocalView) -> DueWrites {
    let mut urgent = DueWrites::default();

    for id in rows.services.values().flatten().chain(&rows.checks) {
        if let Some(check) = view.checks.get(id)
            && check.status == CheckStatus::Critical
        {
            urgent.add_check(id, service_of(&check.definition.service_id));
        }
    }

    for id in rows.services.keys() {
        if view.services.get(id).is_some_and(|it| withholds_tag(it)) {
            urgent.add_service(id);
        }
    }
    urgent
}

pub(super) fn withholds_tag(service: &LocalService) -> bool {
    let checks = &service.spec.optional.tag_checks;
    checks.iter().any(|check| !check.is_passing)
}
