//! Handling of write results.
//!
//! | outcome | catalog state | next |
//! |---|---|---|
//! | done | what was sent | held rows are due again, since the servers are reachable |
//! | refused | unknown | retried at the next full sync; logged once per reason |
//! | denied | unknown | like refused, with an earlier full sync; the node is written separately from now on |
//! | superseded | unknown: the node was removed, or the agent restarted | rewritten immediately, then a full sync |
//! | unknown | either: no response | held until a write succeeds or the next full sync, except critical checks |

use super::belief::{Belief, CatalogRead};
use super::compare::service_of;
use super::due::DueWrites;
use super::interface::{SyncOutput, WriteId, WriteOutcome, WriteSubject};
use super::machine::AntiEntropy;
use super::plan::WritePart;
use muster_model::Instant;
use muster_state::checks::CheckSpec;

/// Why the servers rejected a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WriteRejection {
    pub(super) reason: String,
    pub(super) is_denied: bool,
}

impl AntiEntropy {
    pub(super) fn written(&mut self, now: Instant, write: WriteId, outcome: WriteOutcome) {
        let Some(sent) = self.under_way.remove(&write) else {
            return;
        };
        match &outcome {
            WriteOutcome::Done | WriteOutcome::Refused(_) | WriteOutcome::Denied(_) => {
                self.numbers.arrived(write)
            }
            WriteOutcome::Superseded { life } => self.numbers.outlive(*life),
            WriteOutcome::Unknown => self.numbers.given_up(),
        }
        // A barrier changes nothing. Once it is applied, the catalog can be read.
        if let Some(fetch) = self.numbers.take_barrier(write) {
            match outcome {
                WriteOutcome::Unknown => self.fetch_failed(now, fetch),
                WriteOutcome::Done
                | WriteOutcome::Refused(_)
                | WriteOutcome::Denied(_)
                | WriteOutcome::Superseded { .. } => self.begin_fetch(fetch),
            }
            return;
        }
        for subject in sent.iter().map(WritePart::subject) {
            self.busy.remove(&subject);
            if self.pace.fetching().is_some() {
                self.tainted.insert(subject);
            }
        }
        match outcome {
            WriteOutcome::Done => self.done(now, sent),
            WriteOutcome::Refused(reason) => self.refused(
                now,
                sent,
                WriteRejection {
                    reason,
                    is_denied: false,
                },
            ),
            WriteOutcome::Superseded { .. } => self.superseded(now, sent),
            WriteOutcome::Denied(reason) => self.denied(now, sent, reason),
            WriteOutcome::Unknown => self.lost(now, sent),
        }
    }

    fn denied(&mut self, now: Instant, sent: Vec<WritePart>, reason: String) {
        // A write has one token. A service's token can rarely write the node, and the agent's rarely the service.
        self.node_apart = true;
        let has_node = sent.iter().any(|sent| matches!(sent, WritePart::Node(_)));
        if has_node && sent.len() > 1 {
            let again = self.again(sent);
            return self.due.merge(again);
        }
        if !has_node {
            self.pace.back_off(now, &mut self.rng);
        }
        self.refused(
            now,
            sent,
            WriteRejection {
                reason,
                is_denied: true,
            },
        );
    }

    fn done(&mut self, now: Instant, sent: Vec<WritePart>) {
        for sent in sent {
            self.refused.remove(&sent.subject());
            match sent {
                WritePart::Node(row) => {
                    self.pace.name_is_ours();
                    self.beliefs.node = Belief::Is { row, since: now };
                    if self.beliefs.read == CatalogRead::Never {
                        // The name is ours now, so sync the rest of the node's rows.
                        self.pace.by(now);
                    }
                }
                WritePart::Service(id, row) => {
                    if let Some(row) = &row {
                        self.own_tags.stored(row);
                    } else {
                        // Its checks were removed with it, so after re-registration they have no output in the catalog.
                        let with_it = |belief: &&mut Belief<CheckSpec>| {
                            belief.row().is_some_and(|row| *row.service_id == *id)
                        };
                        self.beliefs
                            .checks
                            .values_mut()
                            .filter(with_it)
                            .for_each(|belief| *belief = Belief::Absent);
                    }
                    self.beliefs.services.insert(
                        id,
                        row.map_or(Belief::Absent, |row| Belief::Is { row, since: now }),
                    );
                }
                WritePart::Check(id, row) => {
                    self.beliefs.checks.insert(
                        id,
                        row.map_or(Belief::Absent, |row| Belief::Is { row, since: now }),
                    );
                }
            }
        }
        let held = std::mem::take(&mut self.held);
        self.due.merge(held);
        self.urgent.reset();
    }

    fn refused(&mut self, now: Instant, sent: Vec<WritePart>, rejection: WriteRejection) {
        if sent.iter().any(|sent| matches!(sent, WritePart::Node(_))) {
            // The name may belong to a dead node that we replace, which the leader is about to remove.
            self.pace.back_off(now, &mut self.rng);
        }
        // One write may carry a node, a service and its checks. Report the service, since that is what was registered.
        let about = sent
            .iter()
            .rev()
            .map(WritePart::subject)
            .find(|subject| matches!(subject, WriteSubject::Service(_)));
        let about = about.or_else(|| sent.last().map(WritePart::subject));
        let known = about
            .as_ref()
            .is_some_and(|about| self.refused.get(about) == Some(&rejection));
        for sent in sent {
            self.doubt(&sent);
            self.refused.insert(sent.subject(), rejection.clone());
        }
        if let Some(subject) = about.filter(|_| !known) {
            let WriteRejection { reason, is_denied } = rejection;
            self.outputs.push_back(SyncOutput::Refused {
                subject,
                reason,
                is_denied,
            });
        }
    }

    fn lost(&mut self, now: Instant, sent: Vec<WritePart>) {
        // Everything else would fail the same way: hold it all back instead of letting each write time out.
        let again = self.again(sent);
        let due = std::mem::take(&mut self.due);

        // Except a row that has changed meanwhile: the lost write may still arrive, and only a newer one fences it off.
        self.due = due.shared_with(&again);

        self.held.merge(again);
        self.held.merge(due);
        self.pace.retry(now, &mut self.rng);
        self.hurry(now);
    }

    /// Handles a fenced-off write (newer `life`, or node removed): rewrites it immediately and schedules a full sync.
    fn superseded(&mut self, now: Instant, sent: Vec<WritePart>) {
        let again = self.again(sent);
        self.due.merge(again);
        self.beliefs.node = Belief::Unknown;
        self.pace.by(now);
    }

    /// The rows to rewrite because their catalog state is now unknown.
    fn again(&mut self, sent: Vec<WritePart>) -> DueWrites {
        let mut again = DueWrites::default();
        for sent in sent {
            self.doubt(&sent);
            match sent {
                WritePart::Node(_) => again.node = true,
                WritePart::Service(id, _) => again.add_service(&id),
                WritePart::Check(id, _) => {
                    let service = self
                        .view
                        .checks
                        .get(&id)
                        .and_then(|check| service_of(&check.definition.service_id));
                    again.add_check(&id, service);
                }
            }
        }
        again
    }

    /// Marks a row's catalog state as unknown.
    fn doubt(&mut self, sent: &WritePart) {
        match sent {
            WritePart::Node(_) => self.beliefs.node = Belief::Unknown,
            WritePart::Service(id, _) => {
                self.beliefs.services.insert(id.clone(), Belief::Unknown);
            }
            WritePart::Check(id, _) => {
                self.beliefs.checks.insert(id.clone(), Belief::Unknown);
            }
        }
    }
}
