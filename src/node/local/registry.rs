//! The registrations and the rules by which they change.

use super::change::{LocalChange, LocalError, Maintenance, OtherChecks};
use super::check_ids::{IdHolder, IdRequest};
use super::effects::{Effects, RecordFolder, TouchedRegistration};
use super::maintenance::{MaintenanceTarget, is_maintenance};
use super::record::{CheckState, SignOfLife, StoredRecord};
use super::view::{Embedding, LocalCheck, LocalService, LocalView, RegistrationOrigin};
use imbl::{OrdMap, OrdSet};
use muster_acl::Rights;
use muster_health::{self as health, CheckResult, examine};
use muster_model::{
    CheckDefinition, CheckStatus, NodeName, Probe, Secret, ServiceDefinition, ServiceSpec,
    Timestamp, WithCatalogFields,
};
use std::sync::Arc;

/// Maximum services per agent; more are rejected with [`LocalError::Full`].
pub const MAX_SERVICES: usize = 16_384;

/// Maximum checks per agent; more are rejected with [`LocalError::Full`].
pub const MAX_CHECKS: usize = 65_536;
/// The bytes of one service that its checks repeat in the catalog, all together.
pub const MAX_REPEATED_BYTES: usize = 32 << 20;

/// Configuration of the registry.
#[derive(Debug, Clone)]
pub struct LocalSettings {
    /// The agent's node name. An alias check that names it is resolved locally.
    pub node: NodeName,
    /// Service limit: [`MAX_SERVICES`], except in tests.
    pub services: usize,
    /// Check limit: [`MAX_CHECKS`], except in tests.
    pub checks: usize,
    /// Whether ACLs are enabled. An alias check registered over HTTP then reveals only what its token may read.
    pub has_acls: bool,
}

impl LocalSettings {
    /// The default settings for `node`.
    pub const fn of(node: NodeName) -> LocalSettings {
        LocalSettings {
            node,
            services: MAX_SERVICES,
            checks: MAX_CHECKS,
            has_acls: false,
        }
    }
}

/// Check IDs by service ID; the empty ID is the node.
pub(super) type ByService = OrdMap<Arc<str>, OrdSet<Arc<str>>>;

/// The agent's registrations. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Local {
    pub(super) settings: LocalSettings,
    pub(super) view: LocalView,
    /// The IDs of the services that files define.
    pub(super) file_services: OrdSet<Arc<str>>,
    /// The tag checks that files define apart from a service. They return at the next start, whatever is deregistered.
    pub(super) file_tag_checks: Arc<[CheckDefinition]>,
    /// Checks and tag checks by the service they belong to.
    pub(super) owned: ByService,
    /// Alias checks by their local target service.
    pub(super) aliases: ByService,
    /// The resolved permissions of those checks' tokens. `None` is the agent's default token.
    pub(super) alias_rights: OrdMap<Option<Secret>, Rights>,
    /// Persisted states of checks that have not been registered again since the restart.
    pub(super) past: OrdMap<Arc<str>, Arc<CheckState>>,
    /// The last sign of life from before the restart, if readable.
    pub(super) last_life: Option<SignOfLife>,
    /// When each check's state was last persisted. Maintenance checks have no entry.
    pub(super) kept: OrdMap<Arc<str>, Timestamp>,
}

/// The circumstances of a check's registration.
#[derive(Debug, Clone, Copy)]
pub(super) struct CheckOrigin {
    pub origin: RegistrationOrigin,
    pub embedding: Embedding,
    /// Its status if it is new.
    pub first: InitialStatus,
}

/// The initial status of a new check without a usable persisted state.
#[derive(Debug, Clone, Copy)]
pub(super) enum InitialStatus {
    /// As in its definition.
    AsDefined,
    /// Critical: it had results before, but they are lost.
    Critical,
}

impl Local {
    /// An empty registry.
    pub fn new(settings: LocalSettings) -> Local {
        Local {
            settings,
            view: LocalView::default(),
            file_services: OrdSet::new(),
            file_tag_checks: Arc::new([]),
            owned: OrdMap::new(),
            aliases: OrdMap::new(),
            alias_rights: OrdMap::new(),
            past: OrdMap::new(),
            last_life: None,
            kept: OrdMap::new(),
        }
    }

    /// The current registrations.
    pub fn view(&self) -> &LocalView {
        &self.view
    }

    /// Applies a change requested over HTTP. On error nothing changes. `wall` timestamps the persisted check states.
    pub fn apply(&mut self, wall: Timestamp, change: LocalChange) -> Result<Effects, LocalError> {
        let mut effects = Effects::default();
        match change {
            LocalChange::RegisterService {
                mut definition,
                others,
            } => {
                self.give_ids(IdRequest::of_service(&mut definition).collect())?;
                self.admit(&definition.checks, Some(&definition.spec.id))?;
                self.admit_size(&definition.spec, &definition.checks, others)?;
                self.admit_tag_checks(&definition.spec, &definition.checks, others)?;
                self.register_service(wall, *definition, others, &mut effects);
            }
            LocalChange::DeregisterService { id } => {
                self.service(&id)?;
                self.remove_service(&id, &mut effects);
            }
            LocalChange::RegisterCheck { mut definition } => {
                if !definition.service_id.is_empty()
                    && !self
                        .view
                        .services
                        .contains_key(definition.service_id.as_str())
                {
                    return Err(LocalError::NoServiceForCheck(definition.service_id.clone()));
                }
                self.give_ids(vec![IdRequest {
                    check: &mut definition,
                    embedding: Embedding::Alone,
                }])?;
                let added = std::slice::from_ref(&*definition);
                self.admit(added, None)?;
                if let Some(service) = self.view.services.get(definition.service_id.as_str()) {
                    self.admit_size(&service.spec, added, OtherChecks::Keep)?;
                    self.admit_tag_checks(&service.registered(), added, OtherChecks::Keep)?;
                }

                let placing = CheckOrigin {
                    origin: RegistrationOrigin::Api,
                    embedding: Embedding::Alone,
                    first: InitialStatus::AsDefined,
                };
                self.place_check(wall, *definition, placing, &mut effects);
            }
            LocalChange::DeregisterCheck { id } => {
                self.check(&id)?;
                self.remove_check(&id, &mut effects);
            }
            LocalChange::Heartbeat { id, status, output } => {
                self.heartbeat(wall, &id, CheckResult { status, output }, &mut effects)?
            }
            LocalChange::ServiceMaintenance { id, maintenance } => {
                self.service(&id)?;
                self.maintain(
                    wall,
                    MaintenanceTarget::Service(&id),
                    &maintenance,
                    &mut effects,
                );
            }
            LocalChange::NodeMaintenance(maintenance) => {
                self.maintain(wall, MaintenanceTarget::Node, &maintenance, &mut effects)
            }
            LocalChange::EditService { id, edit } => self.edit_service(&id, &edit, &mut effects)?,
        }
        Ok(effects)
    }

    /// Records a result from the check runner. Ignored if the check is not registered.
    pub fn settle(&mut self, wall: Timestamp, id: &str, verdict: CheckResult) -> Effects {
        let mut effects = Effects::default();
        let Ok(check) = self.check(id).cloned() else {
            return effects;
        };
        let key: Arc<str> = id.into();
        let turned = check.status != verdict.status;
        if !turned && check.output == verdict.output {
            return effects;
        }
        let settled = LocalCheck {
            status: verdict.status,
            output: verdict.output,
            ..LocalCheck::clone(&check)
        };
        if check.definition.grants_tag.is_some() {
            self.view.tag_checks.insert(key, Arc::new(settled));
            if turned {
                self.regrant(&check.definition.service_id, &mut effects);
            }
            return effects;
        }

        self.view.checks.insert(key.clone(), Arc::new(settled));
        if turned || self.state_is_old(wall, &check.definition) {
            self.keep_state(wall, id, &mut effects);
        }
        effects.touch(if turned {
            TouchedRegistration::Check(key)
        } else {
            TouchedRegistration::Output(key)
        });
        self.retarget(&check.definition.service_id, &mut effects);
        effects
    }

    /// Adopts the catalog's tags for a service with tag override ([`muster_model::TagAuthority::Catalog`]).
    pub fn take_tags(&mut self, service: &str, tags: Vec<String>) {
        if let Some(known) = self
            .view
            .services
            .get(service)
            .filter(|known| known.spec.tags != tags)
        {
            let spec = ServiceSpec {
                tags,
                ..known.spec.clone()
            };
            let taken = LocalService {
                spec,
                ..LocalService::clone(known)
            };
            self.view.services.insert(service.into(), Arc::new(taken));
        }
    }

    pub(super) fn service(&self, id: &str) -> Result<&Arc<LocalService>, LocalError> {
        self.view
            .services
            .get(id)
            .ok_or_else(|| LocalError::UnknownService(id.to_owned()))
    }

    pub(super) fn check(&self, id: &str) -> Result<&Arc<LocalCheck>, LocalError> {
        self.view
            .any_check(id)
            .ok_or_else(|| LocalError::UnknownCheck(id.to_owned()))
    }

    /// Validates these checks, and that they and the service fit within the limits.
    pub(super) fn admit(
        &self,
        checks: &[CheckDefinition],
        service: Option<&str>,
    ) -> Result<(), LocalError> {
        for check in checks {
            if let Probe::Tree(tree) = &check.probe {
                examine(tree).map_err(|fault| LocalError::InvalidCheck {
                    id: check.id.clone(),
                    fault,
                })?;
            }
        }
        let max = self.settings.services;
        if service.is_some_and(|id| !self.view.services.contains_key(id))
            && self.view.services.len() >= max
        {
            return Err(LocalError::Full(format!(
                "this agent has {max} services, as many as it may"
            )));
        }
        let fresh = checks
            .iter()
            .filter(|check| self.view.any_check(&check.id).is_none())
            .count();
        let max = self.settings.checks;
        let count = self.view.checks.len() + self.view.tag_checks.len();
        if count + fresh > max {
            return Err(LocalError::Full(format!(
                "this agent may have {max} checks and has {count}"
            )));
        }
        Ok(())
    }

    /// Validates that the servers could return `service` with its checks, as every full sync asks them to.
    pub(super) fn admit_size(
        &self,
        service: &ServiceSpec,
        added: &[CheckDefinition],
        others: OtherChecks,
    ) -> Result<(), LocalError> {
        let kept = self.owned.get(service.id.as_str());
        let kept = kept.filter(|_| others == OtherChecks::Keep);
        let is_new =
            |check: &&CheckDefinition| kept.is_none_or(|it| !it.contains(check.id.as_str()));
        let checks = kept.map_or(0, |it| it.len()) + added.iter().filter(is_new).count();

        let tags = service.tags.iter().map(|tag| tag.len() + size_of::<u64>());
        let repeated = service.id.len() + service.name.len() + tags.sum::<usize>();
        if checks * repeated > MAX_REPEATED_BYTES {
            return Err(LocalError::TooLarge {
                id: service.id.chars().take(128).collect(),
                checks,
                repeated,
                max: MAX_REPEATED_BYTES,
            });
        }
        Ok(())
    }

    fn register_service(
        &mut self,
        wall: Timestamp,
        definition: ServiceDefinition,
        others: OtherChecks,
        effects: &mut Effects,
    ) {
        let ServiceDefinition {
            spec,
            checks,
            token,
        } = definition;
        let id: Arc<str> = spec.id.as_str().into();
        self.place_service(spec, token, RegistrationOrigin::Api, effects);
        let named: OrdSet<Arc<str>> = checks
            .iter()
            .map(|check| Arc::from(check.id.as_str()))
            .collect();
        for check in checks {
            let placing = CheckOrigin {
                origin: RegistrationOrigin::Api,
                embedding: Embedding::InService,
                first: InitialStatus::AsDefined,
            };
            self.place_check(wall, check, placing, effects);
        }
        match others {
            OtherChecks::Keep => {}
            OtherChecks::Drop => {
                let of_service = self.owned.get(&id).cloned().unwrap_or_default();
                // Only an operator ends maintenance; a registration never does.
                for other in of_service
                    .iter()
                    .filter(|other| !named.contains(*other) && !is_maintenance(other))
                {
                    self.remove_check(other, effects);
                }
            }
        }
    }

    pub(super) fn place_service(
        &mut self,
        mut spec: ServiceSpec,
        token: String,
        origin: RegistrationOrigin,
        effects: &mut Effects,
    ) {
        spec.take_reserved_keys();

        let id: Arc<str> = spec.id.as_str().into();
        let service = self.with_grants(LocalService {
            spec,
            granted_tags: 0,
            origin,
            token,
        });
        let before = self
            .view
            .services
            .insert(id.clone(), Arc::new(service.clone()));
        match (origin, before.as_ref().map(|before| before.origin)) {
            (
                RegistrationOrigin::File,
                None | Some(RegistrationOrigin::File | RegistrationOrigin::Agent),
            )
            | (RegistrationOrigin::Agent, _) => {}
            (RegistrationOrigin::File, Some(RegistrationOrigin::Api)) => {
                effects.remove(RecordFolder::Services, &id)
            }
            (RegistrationOrigin::Api, _) if before.as_deref() == Some(&service) => {}
            (RegistrationOrigin::Api, _) => effects.write(&StoredRecord::Service {
                spec: service.registered(),
                token: service.token,
            }),
        }
        effects.touch(TouchedRegistration::Service(id.clone()));
        self.retarget(&id, effects);
    }

    pub(super) fn remove_service(&mut self, id: &str, effects: &mut Effects) {
        let Some(service) = self.view.services.remove(id) else {
            return;
        };
        if service.origin != RegistrationOrigin::File {
            effects.remove(RecordFolder::Services, id);
        }
        for check in self.owned.get(id).cloned().unwrap_or_default() {
            self.remove_check(&check, effects);
        }
        effects.touch(TouchedRegistration::Service(id.into()));
        self.retarget(id, effects);
    }

    pub(super) fn place_check(
        &mut self,
        wall: Timestamp,
        definition: CheckDefinition,
        placing: CheckOrigin,
        effects: &mut Effects,
    ) {
        let id: Arc<str> = definition.id.as_str().into();
        let before = self.view.any_check(&id).cloned();
        // The ID belonged to a different check from a file, whose status does not carry over.
        let is_other = before.as_ref().is_some_and(|before| {
            !IdHolder::of(&before.definition, before.embedding)
                .is_same_as(&IdHolder::of(&definition, placing.embedding))
        });
        if is_other {
            self.remove_check(&id, effects);
            return self.place_check(wall, definition, placing, effects);
        }
        let verdict = self.first_verdict(wall, &definition, placing.first);
        let definition = Arc::new(definition);
        let CheckOrigin {
            origin, embedding, ..
        } = placing;
        let check = LocalCheck {
            definition: definition.clone(),
            status: verdict.status,
            output: verdict.output.clone(),
            origin,
            embedding,
        };
        store_check(&check, before.as_deref(), effects);

        if let Some(before) = &before {
            self.unlink(before);
            if before.definition.grants_tag != definition.grants_tag {
                self.forget_status(before, effects);
            }
        }
        self.link(&id, &definition);

        if definition.grants_tag.is_some() {
            self.view.tag_checks.insert(id.clone(), Arc::new(check));
            self.regrant(&definition.service_id, effects);
        } else {
            self.view.checks.insert(id.clone(), Arc::new(check));
            effects.touch(TouchedRegistration::Check(id.clone()));
        }

        // Registration restarts a TTL. A recalled state is already on disk, and a restart does not renew it.
        if !self.kept.contains_key(&id)
            || (before.is_some() && self.state_is_old(wall, &definition))
        {
            self.keep_state(wall, &id, effects);
        }
        match (&definition.probe, &before) {
            (Probe::Maintenance, None) => {}
            (Probe::Maintenance, Some(_)) => {
                effects.health.push(health::HealthInput::Forget(id.clone()))
            }
            (_, _) => effects.health.push(health::HealthInput::Watch {
                definition: definition.clone(),
                verdict,
            }),
        }
        if let Some(before) =
            before.filter(|before| before.definition.service_id != definition.service_id)
        {
            self.retarget(&before.definition.service_id, effects);
        }
        self.retarget(&definition.service_id, effects);
        self.target(&id, effects);
    }

    pub(super) fn remove_check(&mut self, id: &str, effects: &mut Effects) {
        let Some(check) = self.view.any_check(id).cloned() else {
            return;
        };

        self.unlink(&check);
        if check.origin != RegistrationOrigin::File {
            effects.remove(RecordFolder::of_check(&check.definition), id);
        }
        self.forget_status(&check, effects);
        self.retarget(&check.definition.service_id, effects);
    }

    /// Takes an unlinked check out of the view, with all that follows from its results.
    fn forget_status(&mut self, check: &LocalCheck, effects: &mut Effects) {
        let CheckDefinition { id, service_id, .. } = &*check.definition;

        if self.kept.remove(id.as_str()).is_some() {
            effects.remove(RecordFolder::States, id);
        }
        if check.definition.probe != Probe::Maintenance {
            effects
                .health
                .push(health::HealthInput::Forget(id.as_str().into()));
        }

        if self.view.tag_checks.remove(id.as_str()).is_some() {
            self.regrant(service_id, effects);
        } else {
            self.view.checks.remove(id.as_str());
            effects.touch(TouchedRegistration::Check(id.as_str().into()));
        }
    }

    fn maintain(
        &mut self,
        wall: Timestamp,
        subject: MaintenanceTarget<'_>,
        maintenance: &Maintenance,
        effects: &mut Effects,
    ) {
        let id = subject.check_id();
        match (
            subject.check(maintenance),
            self.view.checks.get(id.as_str()),
        ) {
            // If already in maintenance, the first reason stays.
            (Some(_), Some(_)) | (None, None) => {}
            (Some(check), None) => {
                let placing = CheckOrigin {
                    origin: RegistrationOrigin::Agent,
                    embedding: Embedding::Alone,
                    first: InitialStatus::AsDefined,
                };
                self.place_check(wall, check, placing, effects);
            }
            (None, Some(_)) => self.remove_check(&id, effects),
        }
    }

    fn first_verdict(
        &mut self,
        wall: Timestamp,
        definition: &CheckDefinition,
        first: InitialStatus,
    ) -> CheckResult {
        let known = self.view.any_check(&definition.id);
        if let Some(check) = known.filter(|it| it.definition.grants_tag == definition.grants_tag) {
            // The old output describes another probe, unless the application has written it.
            let is_same_source = match (&check.definition.probe, &definition.probe) {
                (Probe::Ttl { .. }, Probe::Ttl { .. }) => true,
                (old, new) => old == new,
            };
            let output = Some(&check.output).filter(|_| is_same_source);
            return CheckResult {
                status: check.status,
                output: output.cloned().unwrap_or_default(),
            };
        }

        let is_tag_check = definition.grants_tag.is_some();
        if !is_tag_check && let Some(recalled) = self.recall(wall, definition) {
            return recalled;
        }
        let status = match first {
            _ if is_tag_check => CheckStatus::Critical,
            InitialStatus::AsDefined => definition.initial.unwrap_or(CheckStatus::Critical),
            InitialStatus::Critical => CheckStatus::Critical,
        };
        CheckResult {
            status,
            output: String::new(),
        }
    }

    /// Panics if the indexes disagree with the registrations.
    pub fn check_invariants(&self) {
        let (mut owned, mut aliases) = (ByService::new(), ByService::new());
        for (id, check) in self.view.all_checks() {
            assert_eq!(
                [&self.view.checks, &self.view.tag_checks].map(|it| it.contains_key(id)),
                [
                    check.definition.grants_tag.is_none(),
                    check.definition.grants_tag.is_some()
                ],
                "a check is of one kind"
            );
            let service = check.definition.service_id.as_str();
            assert_eq!(**id, *check.definition.id, "a check is found by its id");
            assert!(
                service.is_empty() || self.view.services.contains_key(service),
                "a check of a service belongs to one that is there"
            );
            owned.entry(service.into()).or_default().insert(id.clone());
            if let Some(target) = self.followed(&check.definition) {
                aliases.entry(target).or_default().insert(id.clone());
            }
        }
        assert!(owned == self.owned, "checks are found by their service");
        assert!(
            aliases == self.aliases,
            "alias checks are found by what they follow"
        );
        assert!(
            self.view
                .services
                .iter()
                .all(|(id, service)| **id == *service.spec.id),
            "a service is found by its id"
        );
        for service in self.view.services.values() {
            let is_plain =
                self.view.tag_checks.is_empty() && service.spec.optional.tag_checks.is_empty();
            assert!(
                is_plain || self.as_granted(service) == **service,
                "granted tags follow their checks"
            );
        }
        let judged = self
            .view
            .checks
            .iter()
            .filter(|(_, check)| check.definition.probe != Probe::Maintenance);
        assert!(
            judged.map(|(id, _)| id).eq(self.kept.keys()),
            "states are kept of what is registered"
        );
    }

    fn link(&mut self, id: &Arc<str>, definition: &CheckDefinition) {
        self.owned
            .entry(definition.service_id.as_str().into())
            .or_default()
            .insert(id.clone());
        if let Some(target) = self.followed(definition) {
            self.aliases.entry(target).or_default().insert(id.clone());
        }
    }

    fn unlink(&mut self, check: &LocalCheck) {
        let definition = &check.definition;
        take_out(&mut self.owned, &definition.service_id, &definition.id);
        if let Some(target) = self.followed(definition) {
            take_out(&mut self.aliases, &target, &definition.id);
        }
    }
}

/// Writes or removes the record of a `check` that replaces `before`.
fn store_check(check: &LocalCheck, before: Option<&LocalCheck>, effects: &mut Effects) {
    let folder_of = |check: &LocalCheck| {
        (check.origin != RegistrationOrigin::File)
            .then(|| RecordFolder::of_check(&check.definition))
    };

    if folder_of(check).is_some() && before.is_none_or(|before| !is_same(before, check)) {
        effects.write(&StoredRecord::of_check(&check.definition, check.embedding));
    }
    if let Some(old) = before
        .and_then(folder_of)
        .filter(|old| Some(*old) != folder_of(check))
    {
        effects.remove(old, &check.definition.id);
    }
}

/// Whether two checks have the same persisted form.
fn is_same(a: &LocalCheck, b: &LocalCheck) -> bool {
    a.definition == b.definition && a.origin == b.origin && a.embedding == b.embedding
}

fn take_out(by_service: &mut ByService, service: &str, id: &str) {
    if let Some(ids) = by_service.get_mut(service) {
        ids.remove(id);
        if ids.is_empty() {
            by_service.remove(service);
        }
    }
}
