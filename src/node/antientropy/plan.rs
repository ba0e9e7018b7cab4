//! Builds the next catalog write.

use super::belief::Belief;
use super::interface::WriteSubject;
use super::machine::AntiEntropy;
use crate::local::{LocalCheck, LocalService};
use muster_model::{ServiceSpec, TagAuthority, codec};
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use muster_state::{CatalogCommand, MAX_OPEN_WRITES, NodeUpdate};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum writes in flight.
pub const MAX_UNDER_WAY: usize = 8;

const _: () = assert!(
    MAX_UNDER_WAY < MAX_OPEN_WRITES,
    "a write can name all others under way, and a barrier, as still waited for"
);

/// Maximum checks per write. A service's remaining checks follow in further writes.
pub const MAX_CHECKS_OF_A_WRITE: usize = 64;

/// A write takes no further check once its checks have this size.
pub const MAX_CHECK_BYTES_OF_A_WRITE: u64 = 512 << 10;

/// The checks of one write.
#[derive(Default)]
struct CheckBatch {
    checks: Vec<WritePart>,
    bytes: u64,
}

impl CheckBatch {
    fn is_full(&self) -> bool {
        self.checks.len() >= MAX_CHECKS_OF_A_WRITE || self.bytes >= MAX_CHECK_BYTES_OF_A_WRITE
    }

    fn is_empty(&self) -> bool {
        self.checks.is_empty()
    }

    fn push(&mut self, id: Arc<str>, spec: CheckSpec) {
        self.bytes += codec::encoded_length(&spec);
        self.checks.push(WritePart::Check(id, Some(spec)));
    }
}

/// One row of a write.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum WritePart {
    Node(NodeSpec),
    /// `None` removes it.
    Service(Arc<str>, Option<ServiceSpec>),
    /// `None` removes it.
    Check(Arc<str>, Option<CheckSpec>),
}

impl WritePart {
    pub fn subject(&self) -> WriteSubject {
        match self {
            WritePart::Node(_) => WriteSubject::Node,
            WritePart::Service(id, _) => WriteSubject::Service(id.clone()),
            WritePart::Check(id, _) => WriteSubject::Check(id.clone()),
        }
    }
}

/// A write that is ready to send.
#[derive(Debug)]
pub(super) struct ReadyWrite {
    pub command: CatalogCommand,
    pub token: String,
    pub sent: Vec<WritePart>,
}

impl AntiEntropy {
    /// The next write for due rows that differ, if any. Rows found to be in sync are no longer due.
    pub(super) fn plan(&mut self) -> Option<ReadyWrite> {
        self.plan_service()
            .or_else(|| self.plan_check())
            .or_else(|| self.plan_node())
    }

    fn plan_service(&mut self) -> Option<ReadyWrite> {
        let mut next = self.due.services.keys().next().cloned();
        while let Some(id) = next {
            let service = self.view.services.get(&id).cloned();
            // A write for a service's checks must not arrive after the service's removal.
            let waits = self.is_busy(&WriteSubject::Service(id.clone()))
                || service.is_none() && !self.is_quiet(&id);
            if !waits {
                let checks = self.due.services.remove(&id).unwrap_or_default();
                self.remove_orphaned_checks(&id, &checks);

                let plan = match service {
                    Some(service) => self.plan_registration(&id, &service, checks),
                    None => self.plan_removal(&id),
                };
                if plan.is_some() {
                    return plan;
                }
            }
            let after = (std::ops::Bound::Excluded(id), std::ops::Bound::Unbounded);
            next = self
                .due
                .services
                .range::<Arc<str>, _>(after)
                .next()
                .map(|(id, _)| id.clone());
        }
        None
    }

    /// Gives a write of its own to each deregistered check that the next write of `service` would leave in the catalog.
    ///
    /// The others must not get one: an instance that loses its critical check first would be passing for a moment.
    fn remove_orphaned_checks(&mut self, service: &str, checks: &BTreeSet<Arc<str>>) {
        let is_service_kept = self.view.services.contains_key(service);

        for id in checks {
            if self.view.checks.contains_key(id) {
                continue;
            }

            let row = self.beliefs.check(id).row();
            let may_have_other_owner = row.is_some_and(|row| *row.service_id != *service)
                || self.is_busy(&WriteSubject::Check(id.clone()));
            if is_service_kept || may_have_other_owner {
                self.due.add_check(id, None);
            }
        }
    }

    fn plan_registration(
        &mut self,
        id: &Arc<str>,
        service: &LocalService,
        due: BTreeSet<Arc<str>>,
    ) -> Option<ReadyWrite> {
        if service.spec.tag_authority == TagAuthority::Catalog
            && *self.beliefs.service(id) == Belief::Unknown
        {
            // The catalog's tags must not be overwritten; the next full sync reads them.
            return None;
        }
        let wanted = self.wanted_service(service);
        let differs = !self.beliefs.service(id).is(&wanted);
        // If the catalog lost the service, it may have lost its checks too.
        let candidates = if differs {
            self.owned.get(id).cloned().unwrap_or_default()
        } else {
            due
        };
        let mut checks = CheckBatch::default();
        let mut rest = BTreeSet::new();
        for check in candidates {
            let Some(local) = self
                .view
                .checks
                .get(&check)
                .filter(|local| local.definition.service_id == **id)
                .cloned()
            else {
                continue;
            };
            // Postponed: a write of this check is in flight, or this write is full.
            if self.is_busy(&WriteSubject::Check(check.clone())) || checks.is_full() {
                rest.insert(check);
                continue;
            }

            let spec = local.catalog_spec();
            if differs || !self.beliefs.check(&check).is(&spec) {
                checks.push(check, spec);
            }
        }
        if !rest.is_empty() {
            self.due
                .services
                .entry(id.clone())
                .or_default()
                .extend(rest);
        }
        if !differs && checks.is_empty() {
            return None;
        }
        let token = service.token.clone();
        let service = differs.then(|| WritePart::Service(id.clone(), Some(wanted)));
        Some(self.registration(token, service, checks.checks))
    }

    fn plan_removal(&mut self, id: &Arc<str>) -> Option<ReadyWrite> {
        if *self.beliefs.service(id) == Belief::Absent {
            return None;
        }
        let command = CatalogCommand::DeregisterService {
            node: self.node.name.clone(),
            service: id.as_ref().to_owned(),
        };
        Some(ReadyWrite {
            command,
            token: String::new(),
            sent: vec![WritePart::Service(id.clone(), None)],
        })
    }

    fn plan_check(&mut self) -> Option<ReadyWrite> {
        let (mut checks, mut token) = (CheckBatch::default(), None);
        let mut next = self.due.checks.first().cloned();
        while let Some(id) = next {
            let after = (
                std::ops::Bound::Excluded(id.clone()),
                std::ops::Bound::Unbounded,
            );
            next = self.due.checks.range::<Arc<str>, _>(after).next().cloned();
            if self.is_busy(&WriteSubject::Check(id.clone())) {
                continue;
            }
            match self.view.checks.get(&id).cloned() {
                Some(check) if check.definition.service_id.is_empty() => {
                    // A write has one token, so checks registered with different ones cannot share it.
                    let token: &String =
                        token.get_or_insert_with(|| check.definition.token.clone());
                    if *token == check.definition.token && !checks.is_full() {
                        self.due.checks.remove(&id);
                        self.add_if_other(&id, &check, &mut checks);
                    }
                }
                // It now belongs to a service and is written with that.
                Some(check) => {
                    self.due.checks.remove(&id);
                    self.due
                        .add_check(&id, Some(check.definition.service_id.as_str().into()));
                }
                // A removal is a command of its own. With checks collected already, it waits for the next call.
                None if checks.is_empty() && !self.awaits_replacement(&id) => {
                    self.due.checks.remove(&id);
                    if *self.beliefs.check(&id) != Belief::Absent {
                        let command = CatalogCommand::DeregisterCheck {
                            node: self.node.name.clone(),
                            check: id.as_ref().to_owned(),
                        };
                        return Some(ReadyWrite {
                            command,
                            token: String::new(),
                            sent: vec![WritePart::Check(id, None)],
                        });
                    }
                }
                None => {}
            }
        }
        (!checks.is_empty())
            .then(|| self.registration(token.unwrap_or_default(), None, checks.checks))
    }

    /// Whether the service of a deregistered check has a new check that is still on its way to the catalog.
    ///
    /// Concurrent writes are applied in any order, and an instance with neither check would be passing. A replacement
    /// that the servers refuse is not waited for: the old check would stay indefinitely, with a frozen status.
    fn awaits_replacement(&self, removed: &str) -> bool {
        let is_new = |check: &str, service: &str| {
            let row = self.beliefs.check(check).row();
            row.is_none_or(|row| row.service_id != service)
        };

        let owner = match self.beliefs.check(removed) {
            Belief::Is { row, .. } => Some(row.service_id.as_str()),
            // It may belong to any service.
            Belief::Unknown => None,
            Belief::Absent => return false,
        };

        let is_in_flight = self.under_way.values().flatten().any(|sent| {
            let WritePart::Check(id, Some(spec)) = sent else {
                return false;
            };
            owner.is_none_or(|owner| spec.service_id == owner) && is_new(id, &spec.service_id)
        });
        let is_due = owner.is_some_and(|owner| {
            let mut siblings = self.owned.get(owner).into_iter().flatten();
            self.due.services.contains_key(owner) && siblings.any(|id| is_new(id, owner))
        });
        is_in_flight || is_due
    }

    fn add_if_other(&self, id: &Arc<str>, check: &LocalCheck, checks: &mut CheckBatch) {
        let spec = check.catalog_spec();
        if !self.beliefs.check(id).is(&spec) {
            checks.push(id.clone(), spec);
        }
    }

    fn plan_node(&mut self) -> Option<ReadyWrite> {
        if !self.due.node || self.is_busy(&WriteSubject::Node) {
            return None;
        }
        self.due.node = false;
        (!self.beliefs.node.is(&self.node))
            .then(|| self.registration(String::new(), None, Vec::new()))
    }

    /// A write that changes nothing if the node exists.
    pub(super) fn barrier(&self) -> CatalogCommand {
        CatalogCommand::Register {
            node: self.node.clone(),
            update: NodeUpdate::Skip,
            service: None,
            checks: Vec::new(),
        }
    }

    /// A registration of these rows, and of the node unless the catalog already has it.
    fn registration(
        &self,
        token: String,
        service: Option<WritePart>,
        checks: Vec<WritePart>,
    ) -> ReadyWrite {
        // Sending the node along costs nothing, and the write succeeds even if the node was removed a moment ago.
        let skips_node = self.beliefs.node.is(&self.node)
            || self.node_apart && (service.is_some() || !checks.is_empty());
        let with_node = !skips_node && !self.is_busy(&WriteSubject::Node);
        let mut sent: Vec<WritePart> = with_node
            .then(|| WritePart::Node(self.node.clone()))
            .into_iter()
            .chain(service)
            .collect();
        sent.extend(checks);
        let spec_of_check = |sent: &WritePart| match sent {
            WritePart::Check(_, spec) => spec.clone(),
            WritePart::Node(_) | WritePart::Service(..) => None,
        };
        let spec_of_service = |sent: &WritePart| match sent {
            WritePart::Service(_, spec) => spec.clone(),
            WritePart::Node(_) | WritePart::Check(..) => None,
        };
        let command = CatalogCommand::Register {
            node: self.node.clone(),
            update: if skips_node {
                NodeUpdate::Skip
            } else {
                NodeUpdate::Apply
            },
            service: sent.iter().find_map(spec_of_service),
            checks: sent.iter().filter_map(spec_of_check).collect(),
        };
        ReadyWrite {
            command,
            token,
            sent,
        }
    }

    /// The desired catalog row of a service. With tag override it keeps the catalog's tags.
    pub(super) fn wanted_service(&self, service: &LocalService) -> ServiceSpec {
        let mut wanted = service.spec.clone();
        match (
            service.spec.tag_authority,
            self.beliefs.service(&service.spec.id).row(),
        ) {
            (TagAuthority::Catalog, Some(row)) if !self.own_tags.are_new(&service.spec.id) => {
                wanted.tags.clone_from(&row.tags)
            }
            (TagAuthority::Catalog | TagAuthority::Agent, _) => {}
        }
        wanted
    }
}
