//! Applies catalog commands, which change nodes, service instances and checks together.

use super::checks::SERF_HEALTH;
use super::checks::{Check, CheckSpec};
use super::journal::{JournalEvent, RemovalCause, SessionEnd, bounded_text};
use super::node_key::{NodeKey, fold};
use super::nodes::{self, NameTaken, NodeChange, NodeSlot};
use super::services::{CheckOwner, Service};
use super::{AppliedAt, CatalogCommand, NodeUpdate, Reply, State, WriteOrder, sessions};
use crate::nodes::NodeSpec;
use muster_model::simulation::{is_planted, reached};
use muster_model::{
    CheckStatus, FormatLevel, Index, NodeId, NodeName, ServiceSpec, Table, Topic, Touched,
    WithCatalogFields,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why a registration was rejected. Nothing was changed.
#[derive(Debug, thiserror::Error)]
enum RegistrationRefusal {
    #[error(transparent)]
    NameTaken(#[from] NameTaken),
    #[error("failed inserting check: Missing service registration on node {:?}", node.as_str())]
    NoService { node: NodeName },
    /// An empty service ID, which the API never allows. It would claim the node's checks, whose service ID is empty.
    #[error("an instance must have an ID")]
    NoInstanceId,
}

pub(super) fn apply(
    state: &mut State,
    at: AppliedAt,
    command: &CatalogCommand,
    touched: &mut Touched,
) -> Reply {
    apply_edit(CatalogEdit::new(state, at, touched), command)
}

fn apply_edit(mut change: CatalogEdit<'_>, command: &CatalogCommand) -> Reply {
    match command {
        CatalogCommand::Register {
            node,
            update,
            service,
            checks,
        } => {
            return match change.register(node, *update, service.as_ref(), checks) {
                Ok(()) => Reply::Done,
                Err(refusal) => Reply::Refused(refusal.to_string()),
            };
        }
        CatalogCommand::DeregisterNode { node, only_id } => change.deregister_node(node, *only_id),
        CatalogCommand::DeregisterService { node, service } => {
            change.deregister_service(node, service)
        }
        CatalogCommand::DeregisterCheck { node, check } => change.deregister_check(node, check),
    }
    Reply::Done
}

/// Applies an agent's write unless it is superseded. Whatever its result, the agent's abandoned older writes are
/// rejected from then on.
pub(super) fn apply_ordered(
    state: &mut State,
    at: AppliedAt,
    order: &WriteOrder,
    command: &CatalogCommand,
    touched: &mut Touched,
) -> Reply {
    if let Err(reply) = state.fences.pass(order)
        && !is_planted("unordered-agent-writes")
    {
        reached("superseded-write", true);
        return reply;
    }

    let edit = CatalogEdit {
        cause: order.optional.cause,
        ..CatalogEdit::new(state, at, touched)
    };
    let reply = apply_edit(edit, command);
    if state.nodes.with_id(order.node).is_none() {
        state.fences.left(order.node, at.index);
    }
    reply
}

/// Context for applying one command.
pub(super) struct CatalogEdit<'a> {
    state: &'a mut State,
    at: AppliedAt,
    index: Index,
    touched: &'a mut Touched,
    /// Why it removes instances, if it does.
    cause: RemovalCause,
}

impl<'a> CatalogEdit<'a> {
    pub(super) fn new(
        state: &'a mut State,
        at: AppliedAt,
        touched: &'a mut Touched,
    ) -> CatalogEdit<'a> {
        CatalogEdit {
            state,
            at,
            index: at.index,
            touched,
            cause: RemovalCause::Catalog,
        }
    }
}

impl CatalogEdit<'_> {
    fn register(
        &mut self,
        node: &NodeSpec,
        update: NodeUpdate,
        service: Option<&ServiceSpec>,
        checks: &[CheckSpec],
    ) -> Result<(), RegistrationRefusal> {
        let node = &*node.normalized();

        if service.is_some_and(|service| service.id.is_empty()) {
            return Err(RegistrationRefusal::NoInstanceId);
        }
        let there = self
            .state
            .nodes
            .rows
            .get(&fold(node.name.as_str()))
            .cloned();
        let plan = match (update, there) {
            (NodeUpdate::Skip, Some(slot)) => NodeChange::of(slot),
            (NodeUpdate::Skip, None) | (NodeUpdate::Apply, _) => nodes::plan(self.state, node)?,
        };
        // Last fallible step. Rows change from here on, and a rejected registration must change none.
        self.owners_are_there(&plan, node, service, checks)?;
        let home = self.seat(plan);
        if let Some(service) = service {
            self.put_service(&home, service);
        }
        self.put_checks(&home, checks);
        Ok(())
    }

    /// Creates or updates only the node.
    pub(super) fn put_node(&mut self, node: &NodeSpec) -> Result<(), String> {
        self.register(node, NodeUpdate::Apply, None, &[])
            .map_err(|refusal| refusal.to_string())
    }

    /// Creates or updates an instance on an existing node.
    pub(super) fn put_service_on(
        &mut self,
        node: &NodeName,
        spec: &ServiceSpec,
    ) -> Result<(), String> {
        let home = self.home_of(node)?;
        if spec.id.is_empty() {
            return Err(RegistrationRefusal::NoInstanceId.to_string());
        }
        self.put_service(&home, spec);
        Ok(())
    }

    /// Creates or updates a check of an existing node or instance.
    pub(super) fn put_check_on(&mut self, node: &NodeName, spec: &CheckSpec) -> Result<(), String> {
        let home = self.home_of(node)?;
        if !spec.service_id.is_empty()
            && self
                .state
                .services
                .at(&home.folded, &spec.service_id)
                .is_none()
        {
            return Err("Missing service registration".to_owned());
        }
        self.put_checks(&home, std::slice::from_ref(spec));
        Ok(())
    }

    fn home_of(&self, node: &NodeName) -> Result<Arc<NodeKey>, String> {
        let slot = self.state.nodes.rows.get(&fold(node.as_str()));
        slot.map(|slot| slot.home.clone())
            .ok_or_else(|| "Missing node registration".to_owned())
    }

    /// Verifies that each check's instance exists on the node or is part of this registration.
    fn owners_are_there(
        &self,
        plan: &NodeChange,
        node: &NodeSpec,
        service: Option<&ServiceSpec>,
        checks: &[CheckSpec],
    ) -> Result<(), RegistrationRefusal> {
        let there = |id: &str| {
            let kept = plan
                .existing
                .as_ref()
                .is_some_and(|slot| self.state.services.at(&slot.home.folded, id).is_some());
            kept || service.is_some_and(|service| service.id == id)
        };
        match checks
            .iter()
            .all(|check| check.service_id.is_empty() || there(&check.service_id))
        {
            true => Ok(()),
            false => Err(RegistrationRefusal::NoService {
                node: node.name.clone(),
            }),
        }
    }

    /// Executes a plan and returns the node's key.
    fn seat(&mut self, plan: NodeChange) -> Arc<NodeKey> {
        // A new node takes the name of a dead one, and must not inherit its registrations.
        if let Some(replaced) = &plan.replaced {
            self.remove_node(replaced);
        }
        let existing = plan.existing;
        // `NodeUpdate::Skip`: the existing row is left as it is.
        let Some(spec) = plan.spec else {
            return existing
                .expect("only a node that is there stays as it is")
                .home;
        };
        if let Some(id) = spec.id {
            self.state.fences.returned(id);
        }
        let home = nodes::write(
            self.state,
            self.index,
            existing.as_ref(),
            spec,
            self.touched,
        );
        match existing {
            Some(old) if old.home != home => {
                self.move_rows(&old.home, &home);
                self.state.sessions.move_rows(
                    &old.home.folded,
                    &home.name,
                    self.index,
                    self.touched,
                );
            }
            Some(_) => self.note_node_of_services(&home),
            None => {}
        }
        home
    }

    /// Marks a node's instances as changed, since their results include the node's row.
    fn note_node_of_services(&mut self, home: &NodeKey) {
        for name in self.state.services.names_on(&home.folded) {
            self.state
                .services
                .note_rows(&name, (&home.folded, None), self.index, self.touched);
        }
    }

    /// Moves the instances and checks of a renamed node.
    ///
    /// Every row holds its node's name and its key (the name in lower case), and the indexes are ordered by that key.
    /// So each row is rewritten under the new key. Example, node `n1` becomes `n2` and has `web` with one check:
    ///
    /// | step | instances of `web` | why here |
    /// |---|---|---|
    /// | put `n2/web` | `n1/web`, `n2/web` | `web` is never without an instance, so no watcher sees it go |
    /// | take `n1/web` | `n2/web` | |
    /// | move the check | `n2/web`, without its check | |
    /// | `seat_checks` | `n2/web`, with its check | an instance carries its own checks, for health reads |
    ///
    /// `N1` becoming `n1` keeps the key: the new row replaces the old one, and nothing may be removed afterwards.
    fn move_rows(&mut self, old: &NodeKey, home: &Arc<NodeKey>) {
        let services: Vec<Arc<Service>> = self.state.services.on(&old.folded).cloned().collect();
        let checks: Vec<Arc<Check>> = self.state.checks.on(&old.folded).cloned().collect();
        // Insert before removing, so that a service whose only instance is here never disappears.
        for row in &services {
            self.state
                .services
                .put(Arc::new(row.moved(home.clone(), self.index)));
        }
        if old.folded != home.folded {
            services
                .iter()
                .for_each(|row| self.state.services.take(row, self.index));
        }
        for row in &checks {
            // Remove first: when `N1` becomes `n1` both rows have the same key, so removing last would delete the new
            // one.
            self.state.checks.take(row);
            self.state
                .checks
                .put(Arc::new(row.moved(home.clone(), self.index)));
            self.state.histories.move_to(home, row);
        }
        // Once for each instance, however many checks it has.
        let owners: BTreeSet<&str> = checks.iter().map(|row| row.service_id()).collect();
        owners
            .into_iter()
            .for_each(|owner| self.state.seat_checks(&home.folded, owner));
        if !services.is_empty() {
            self.state
                .services
                .note_table(self.index, false, self.touched);
        }
        for name in self.state.services.names_on(&home.folded) {
            for node in [&old.folded, &home.folded] {
                self.state
                    .services
                    .note_rows(&name, (node, None), self.index, self.touched);
            }
        }
        let owners: BTreeSet<Arc<str>> = checks
            .iter()
            .filter(|row| !row.service_id().is_empty())
            .map(|row| row.folded_service())
            .collect();
        for name in owners {
            self.state.services.note_health(
                &name,
                (&home.folded, None),
                self.index,
                CheckOwner::Instance,
                self.touched,
            );
        }
        if !checks.is_empty() {
            self.note_checks_table(&old.folded);
            self.note_checks_table(&home.folded);
        }
    }

    fn put_service(&mut self, home: &Arc<NodeKey>, spec: &ServiceSpec) {
        let spec = &*spec.normalized();

        let existing = self.state.services.at(&home.folded, &spec.id).cloned();
        if existing.as_ref().is_some_and(|row| row.is_as(spec)) {
            return;
        }
        let create_index = existing
            .as_ref()
            .map_or(self.index, |row| row.create_index());
        let row = Arc::new(Service::pooled(
            &mut self.state.pools,
            home.clone(),
            spec,
            create_index,
            self.index,
        ));
        let label = row.shape.label.clone();
        // `/v1/catalog/services` lists names with their tags. It changes only when a label is used for the first or the
        // last time.
        let mut listed = self.state.pools.users_of(&label) == 1;
        if let Some(old) = &existing {
            listed |= self.release(old);
            // The instance moved to another service name, so watchers of the old name must be woken.
            if old.folded_name() != row.folded_name() {
                self.state.services.take(old, self.index);
                self.state.services.note_rows(
                    old.folded_name(),
                    (&home.folded, Some(old.id())),
                    self.index,
                    self.touched,
                );
            }
        }
        self.state.services.put(row.clone());
        self.state.services.note_rows(
            row.folded_name(),
            (&row.home.folded, Some(row.id())),
            self.index,
            self.touched,
        );
        self.state
            .services
            .note_table(self.index, listed, self.touched);
        self.state
            .nodes
            .note_service(self.index, &home.folded, self.touched);
        if existing.is_some_and(|old| old.shape.label != label) {
            self.relabel_checks(home, &row);
        }
    }

    /// Releases a row's interned parts. Returns whether it was the last user of its label.
    fn release(&mut self, row: &Service) -> bool {
        row.release(&mut self.state.pools);
        self.state.pools.users_of(&row.shape.label) == 0
    }

    /// Updates the service name and tags that an instance's checks repeat.
    fn relabel_checks(&mut self, home: &Arc<NodeKey>, service: &Service) {
        let checks: Vec<Arc<Check>> = self
            .state
            .checks
            .of(&home.folded, service.id())
            .cloned()
            .collect();
        if checks.is_empty() {
            return;
        }

        for row in &checks {
            let relabelled = row.relabelled(service, self.index);
            self.state.checks.put(Arc::new(relabelled));
        }
        self.note_checks(&checks);
        self.state.services.note_health(
            service.folded_name(),
            (&home.folded, Some(service.id())),
            self.index,
            CheckOwner::Instance,
            self.touched,
        );
    }

    fn put_checks(&mut self, home: &Arc<NodeKey>, specs: &[CheckSpec]) {
        let mut changed = Vec::new();
        for spec in specs {
            self.put_check(home, spec, &mut changed);
        }
        self.note_checks(&changed);
    }

    /// Adds the rows that must be [noted](Self::note_checks) to `changed`.
    fn put_check(&mut self, home: &Arc<NodeKey>, spec: &CheckSpec, changed: &mut Vec<Arc<Check>>) {
        let existing = self.state.checks.at(&home.folded, &spec.id).cloned();
        if existing.as_ref().is_some_and(|row| row.is_as(spec)) {
            return;
        }
        let create_index = existing
            .as_ref()
            .map_or(self.index, |row| row.create_index());
        let service = self
            .state
            .services
            .at(&home.folded, &spec.service_id)
            .cloned()
            .filter(|_| !spec.service_id.is_empty());
        let row = Check::pooled(
            &mut self.state.pools,
            home.clone(),
            spec,
            service.as_deref(),
            create_index,
            self.index,
        );
        // Older servers keep no history, and the state must be the same on all.
        if self.state.format >= FormatLevel::ACL {
            self.state
                .histories
                .record(self.at.at, existing.as_deref(), &row);
        }
        if row.id() == SERF_HEALTH {
            let was_failed = existing
                .as_ref()
                .is_some_and(|old| old.status().is_critical());
            let event = match (was_failed, row.status().is_critical()) {
                (false, true) => Some(JournalEvent::NodeFailed(row.node().clone())),
                (true, false) => Some(JournalEvent::NodeReturned(row.node().clone())),
                (false, false) | (true, true) => None,
            };
            event
                .into_iter()
                .for_each(|it| self.state.journal.record(self.at, it));
        }
        if let Some(old) = existing {
            old.release(&mut self.state.pools);
            self.state.checks.take(&old);
            // The check now belongs to another instance. Without it the old one may be healthy again.
            if old.service_id() != row.service_id() {
                changed.push(old);
            }
        }
        let row = Arc::new(row);
        self.state.checks.put(row.clone());
        changed.push(row.clone());
        // In the same command, so that no reader sees the check critical while its lock is still held.
        if *row.status() == CheckStatus::Critical {
            self.end_sessions_on(&row, SessionEnd::CheckFailed);
        }
    }

    /// Invalidates the sessions that depend on a check.
    fn end_sessions_on(&mut self, row: &Check, cause: fn(Arc<str>) -> SessionEnd) {
        let ids = self.state.sessions.on_check(&row.home.folded, &row.id);
        if !ids.is_empty() {
            let cause = cause(bounded_text(&row.id));
            sessions::end_all(self.state, self.at, ids, &cause, self.touched);
        }
    }

    /// Notes changed checks of one node, once for each instance. Noting one visits all checks of its instance, or all
    /// instances of its node.
    fn note_checks(&mut self, rows: &[Arc<Check>]) {
        let mut noted = BTreeSet::new();
        for row in rows {
            if noted.insert((row.service_id(), row.service_name())) {
                self.note_check(row);
            }
        }
    }

    /// Marks the health of everything that a check affects as changed.
    fn note_check(&mut self, row: &Check) {
        self.state.seat_checks(&row.home.folded, row.service_id());
        match row.service_id() {
            "" => {
                for name in self.state.services.names_on(&row.home.folded) {
                    self.state.services.note_health(
                        &name,
                        (&row.home.folded, None),
                        self.index,
                        CheckOwner::Node,
                        self.touched,
                    );
                }
            }
            id => {
                let place = (&row.home.folded, Some(id));
                self.state.services.note_health(
                    &row.folded_service(),
                    place,
                    self.index,
                    CheckOwner::Instance,
                    self.touched,
                );
            }
        }
        self.note_checks_table(&row.home.folded);
    }

    fn note_checks_table(&mut self, folded: &Arc<str>) {
        self.state.checks.index = self.index;
        self.state
            .nodes
            .note_check(self.index, folded, self.touched);
        self.touched.add(Topic::Table(Table::Checks));
    }

    pub(super) fn deregister_node(&mut self, name: &NodeName, only_id: Option<NodeId>) {
        let Some(slot) = self.state.nodes.rows.get(&fold(name.as_str())).cloned() else {
            return;
        };
        if only_id.is_none_or(|id| slot.row.spec.id == Some(id)) {
            self.remove_node(&slot);
        }
    }

    /// Removes a node with all that belongs to it.
    fn remove_node(&mut self, slot: &NodeSlot) {
        let folded = &slot.home.folded;
        let services: Vec<Arc<Service>> = self.state.services.on(folded).cloned().collect();
        for row in &services {
            self.journal_removal(row, RemovalCause::Node);
            self.remove_service(row);
        }
        if self.state.checks.at(folded, SERF_HEALTH).is_some() {
            let event = JournalEvent::NodeRemoved(slot.row.spec.name.clone());
            self.state.journal.record(self.at, event);
        }

        let checks: Vec<Arc<Check>> = self.state.checks.of(folded, "").cloned().collect();
        self.remove_checks(&checks);
        // Removing the checks already invalidated their sessions. These depend only on the node.
        let left = self.state.sessions.on(folded);
        sessions::end_all(
            self.state,
            self.at,
            left,
            &SessionEnd::NodeRemoved,
            self.touched,
        );
        self.state.nodes.take(slot, self.index, self.touched);
        self.state
            .coordinates
            .forget(folded, self.index, self.touched);
        if let Some(id) = slot.row.spec.id {
            self.state.fences.shut(id, self.index);
        }
    }

    pub(super) fn deregister_service(&mut self, node: &NodeName, id: &str) {
        if is_planted("deregister-by-id") {
            let rows: Vec<Arc<Service>> = self
                .state
                .services
                .iter()
                .filter(|row| row.id() == id)
                .cloned()
                .collect();
            rows.iter().for_each(|row| self.remove_service(row));
        }
        if let Some(row) = self.state.services.at(&fold(node.as_str()), id).cloned() {
            self.journal_removal(&row, self.cause);
            self.remove_service(&row);
        }
    }

    fn journal_removal(&mut self, row: &Service, cause: RemovalCause) {
        let event = JournalEvent::InstanceRemoved {
            node: row.node().clone(),
            service: bounded_text(row.name()),
            id: bounded_text(row.id()),
            cause,
        };
        self.state.journal.record(self.at, event);
    }

    fn remove_service(&mut self, row: &Arc<Service>) {
        let checks: Vec<Arc<Check>> = self
            .state
            .checks
            .of(&row.home.folded, row.id())
            .cloned()
            .collect();
        self.remove_checks(&checks);
        let listed = self.release(row);
        self.state.services.take(row, self.index);
        self.state.services.note_rows(
            row.folded_name(),
            (&row.home.folded, Some(row.id())),
            self.index,
            self.touched,
        );
        self.state
            .services
            .note_table(self.index, listed, self.touched);
        self.state
            .nodes
            .note_service(self.index, &row.home.folded, self.touched);
    }

    pub(super) fn deregister_check(&mut self, node: &NodeName, id: &str) {
        if let Some(row) = self.state.checks.at(&fold(node.as_str()), id).cloned() {
            self.remove_checks(&[row]);
        }
    }

    fn remove_checks(&mut self, rows: &[Arc<Check>]) {
        for row in rows {
            row.release(&mut self.state.pools);
            self.state.checks.take(row);
            self.state.histories.forget(row);
            self.end_sessions_on(row, SessionEnd::CheckRemoved);
        }
        self.note_checks(rows);
    }
}

#[cfg(test)]
mod naive;
#[cfg(test)]
mod tests;
