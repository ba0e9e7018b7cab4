//! Full sync: compares the node's catalog rows with the local registrations.

use super::CONSUL_SERVICE;
use super::belief::{Belief, Beliefs, CatalogRead};
use super::due::DueWrites;
use super::interface::{SyncOutput, WriteSubject};
use super::machine::AntiEntropy;
use crate::local::CATALOG_MAINTENANCE;
use muster_model::{Instant, TagAuthority};
use muster_query::WholeNode;
use muster_state::checks::{CheckSpec, SERF_HEALTH};
use muster_state::nodes::Node;
use std::sync::Arc;

impl AntiEntropy {
    /// Adopts `found` as the catalog's state and marks every difference as due.
    pub(super) fn compare(&mut self, now: Instant, found: Option<WholeNode>) {
        let was_node_due = std::mem::take(&mut self.due).node;
        self.held = DueWrites::default();
        if found
            .as_ref()
            .is_some_and(|found| self.is_of_another(&found.node))
        {
            // The name belongs to a node with another ID, so its rows are not ours to remove. The catalog decides
            // whether we may take the name.
            self.beliefs = Beliefs::default();
            self.due.node = true;
            return;
        }
        self.believe(now, found);
        // Both lists were cleared above; the remaining differences are recomputed below.
        self.due.node = !self.beliefs.node.is(&self.node);
        self.compare_services();
        self.compare_checks();
        self.compare_removed_checks();
        self.keep_busy_rows_due(was_node_due);
    }

    /// A row whose write is in flight is about to change in the catalog, so it must be compared again afterwards.
    ///
    /// Example: a check passes, and fails again before that write is done. The catalog still has `critical`, which
    /// looks right, and is then overwritten with `passing`.
    fn keep_busy_rows_due(&mut self, was_node_due: bool) {
        for subject in &self.busy {
            match subject {
                WriteSubject::Node => self.due.node |= was_node_due,
                WriteSubject::Service(id) => self.due.add_service(id),
                WriteSubject::Check(id) => {
                    let check = self.view.checks.get(id);
                    let service = check.and_then(|check| service_of(&check.definition.service_id));
                    self.due.add_check(id, service);
                }
            }
        }
    }

    fn is_of_another(&self, node: &Node) -> bool {
        node.spec.id.is_some() && self.node.id.is_some() && node.spec.id != self.node.id
    }

    /// Adopts the fetched rows, except those written during the fetch, which may be stale.
    fn believe(&mut self, now: Instant, found: Option<WholeNode>) {
        let before = std::mem::take(&mut self.beliefs);
        let mut beliefs = Beliefs {
            read: CatalogRead::Once,
            node: Belief::Absent,
            ..Beliefs::default()
        };
        if let Some(found) = found {
            beliefs.node = Belief::Is {
                row: found.node.spec.clone(),
                since: now,
            };
            let services = found.services.iter().map(|row| {
                (
                    row.id().into(),
                    Belief::Is {
                        row: row.spec(),
                        since: now,
                    },
                )
            });
            beliefs.services = services.collect();
            let checks = found.checks.iter().map(|row| {
                (
                    row.id().into(),
                    Belief::Is {
                        row: row.spec(),
                        since: now,
                    },
                )
            });
            beliefs.checks = checks.collect();
        }
        for subject in std::mem::take(&mut self.tainted) {
            match subject {
                WriteSubject::Node => beliefs.node = before.node.clone(),
                WriteSubject::Service(id) => {
                    let belief = before.service(&id).clone();
                    beliefs.services.insert(id, belief);
                }
                WriteSubject::Check(id) => {
                    let belief = before.check(&id).clone();
                    beliefs.checks.insert(id, belief);
                }
            }
        }
        self.beliefs = beliefs;
    }

    fn compare_services(&mut self) {
        for (id, service) in self.view.services.clone() {
            if let Some(row) = self.beliefs.service(&id).row() {
                self.own_tags.stored(row);
            }
            let wanted = self.wanted_service(&service);
            if service.spec.tag_authority == TagAuthority::Catalog
                && wanted.tags != service.spec.tags
            {
                self.own_tags.overridden(&service.spec);
                self.outputs.push_back(SyncOutput::TakeTags {
                    service: id.clone(),
                    tags: wanted.tags.clone(),
                });
            }
            if !self.beliefs.service(&id).is(&wanted) {
                self.due.add_service(&id);
            }
        }
        // Remove what is in the catalog but not registered locally. The leader manages the `consul` service.
        let gone =
            |id: &&Arc<str>| !self.view.services.contains_key(*id) && ***id != *CONSUL_SERVICE;
        let gone: Vec<Arc<str>> = self.beliefs.services.keys().filter(gone).cloned().collect();
        gone.iter().for_each(|id| self.due.add_service(id));
    }

    fn compare_checks(&mut self) {
        for (id, check) in self.view.checks.clone() {
            let wanted = check.catalog_spec();
            let belief = self.beliefs.check(&id);
            let waits = self.deferred.contains(&id)
                && belief
                    .row()
                    .is_some_and(|row| differ_in_output_alone(row, &wanted));
            if !waits && !belief.is(&wanted) {
                self.due
                    .add_check(&id, service_of(&check.definition.service_id));
            }
        }
    }

    /// Marks the checks as due that are in the catalog but not registered locally.
    fn compare_removed_checks(&mut self) {
        for (id, belief) in &self.beliefs.checks {
            let stays = self.view.checks.contains_key(id)
                || **id == *SERF_HEALTH
                || id.starts_with(CATALOG_MAINTENANCE);
            if stays {
                continue;
            }

            let service = belief.row().and_then(|row| service_of(&row.service_id));
            let removed_with = service.filter(|it| {
                self.due.services.contains_key(it) && !self.view.services.contains_key(it)
            });
            self.due.add_check(id, removed_with);
        }
    }
}

/// The check's service; `None` for a node check.
pub(super) fn service_of(id: &str) -> Option<Arc<str>> {
    (!id.is_empty()).then(|| id.into())
}

fn differ_in_output_alone(a: &CheckSpec, b: &CheckSpec) -> bool {
    a.output != b.output
        && CheckSpec {
            output: String::new(),
            ..a.clone()
        } == CheckSpec {
            output: String::new(),
            ..b.clone()
        }
}
