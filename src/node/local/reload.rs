//! Reloading of definition files.

use super::change::{LocalError, OtherChecks};
use super::check_ids::{IdHolder, IdRequest, StoredIds};
use super::effects::Effects;
use super::registry::{CheckOrigin, InitialStatus, Local};
use super::view::{Embedding, RegistrationOrigin};
use muster_model::{CheckDefinition, ServiceDefinition, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Local {
    /// Replaces all file definitions. Unchanged ones are left alone and missing ones deregistered. An HTTP registration
    /// with the same ID is replaced and its record deleted. If any definition is rejected, nothing changes.
    pub fn replace_file_definitions(
        &mut self,
        wall: Timestamp,
        services: Vec<ServiceDefinition>,
        checks: Vec<CheckDefinition>,
    ) -> Result<Effects, LocalError> {
        self.define_beside(wall, services, checks, &StoredIds::new())
    }

    /// The same at startup, while persisted checks are still to be restored.
    pub(super) fn define_beside(
        &mut self,
        wall: Timestamp,
        mut services: Vec<ServiceDefinition>,
        mut checks: Vec<CheckDefinition>,
        stored: &StoredIds,
    ) -> Result<Effects, LocalError> {
        let alone = checks.iter_mut().map(|check| IdRequest {
            check,
            embedding: Embedding::Alone,
        });
        self.give_file_ids(
            services
                .iter_mut()
                .flat_map(IdRequest::of_service)
                .chain(alone)
                .collect(),
            stored,
        )?;
        let mut next = self.clone();
        let embedded = services
            .iter()
            .flat_map(|service| &service.checks)
            .map(|check| (check, Embedding::InService));
        for (check, embedding) in
            embedded.chain(checks.iter().map(|check| (check, Embedding::Alone)))
        {
            // The stored check's status does not carry over to the check that takes its ID.
            if stored
                .get(&check.id)
                .is_some_and(|holder| !holder.is_same_as(&IdHolder::of(check, embedding)))
            {
                next.past.remove(check.id.as_str());
            }
        }
        let mut effects = Effects::default();
        let mut kept = FileDefinitions::default();
        for service in services {
            next.define_service(wall, service, &mut kept, &mut effects)?;
        }
        next.drop_services(&kept, &mut effects);

        let granting = checks.iter().filter(|check| check.grants_tag.is_some());
        next.file_tag_checks = granting.cloned().collect();
        for check in checks {
            if !check.service_id.is_empty()
                && !next.view.services.contains_key(check.service_id.as_str())
            {
                return Err(LocalError::NoServiceForCheck(check.service_id));
            }
            next.define_check(wall, check, Embedding::Alone, &mut kept, &mut effects)?;
        }
        next.drop_checks(&kept, &mut effects);

        for service in next.view.services.values() {
            if !service.spec.optional.tag_checks.is_empty() {
                next.admit_tag_checks(&service.registered(), &[], OtherChecks::Keep)?;
            }
        }
        next.file_services = kept.services.into_iter().collect();
        *self = next;
        Ok(effects)
    }

    fn define_service(
        &mut self,
        wall: Timestamp,
        definition: ServiceDefinition,
        kept: &mut FileDefinitions,
        effects: &mut Effects,
    ) -> Result<(), LocalError> {
        let ServiceDefinition {
            spec,
            checks,
            token,
        } = definition;
        self.admit(&[], Some(&spec.id))?;
        kept.services.insert(spec.id.as_str().into());
        let known = self.view.services.get(spec.id.as_str());
        if known.is_none_or(|known| {
            known.origin != RegistrationOrigin::File
                || known.registered() != spec
                || known.token != token
        }) {
            self.place_service(spec, token, RegistrationOrigin::File, effects);
        }
        for check in checks {
            self.define_check(wall, check, Embedding::InService, kept, effects)?;
        }
        Ok(())
    }

    fn define_check(
        &mut self,
        wall: Timestamp,
        definition: CheckDefinition,
        embedding: Embedding,
        kept: &mut FileDefinitions,
        effects: &mut Effects,
    ) -> Result<(), LocalError> {
        self.admit(std::slice::from_ref(&definition), None)?;
        kept.checks.insert(definition.id.as_str().into());
        let known = self.view.any_check(&definition.id);
        let settled = known.is_some_and(|known| {
            known.origin == RegistrationOrigin::File
                && *known.definition == definition
                && known.embedding == embedding
        });
        if !settled {
            let placing = CheckOrigin {
                origin: RegistrationOrigin::File,
                embedding,
                first: InitialStatus::AsDefined,
            };
            self.place_check(wall, definition, placing, effects);
        }
        Ok(())
    }

    fn drop_services(&mut self, kept: &FileDefinitions, effects: &mut Effects) {
        let services = self.view.services.iter().filter(|(id, known)| {
            known.origin == RegistrationOrigin::File && !kept.services.contains(*id)
        });
        let gone: Vec<Arc<str>> = services.map(|(id, _)| id.clone()).collect();
        gone.iter().for_each(|id| self.remove_service(id, effects));
    }

    fn drop_checks(&mut self, kept: &FileDefinitions, effects: &mut Effects) {
        let checks = self.view.all_checks().filter(|(id, known)| {
            known.origin == RegistrationOrigin::File && !kept.checks.contains(*id)
        });
        let gone: Vec<Arc<str>> = checks.map(|(id, _)| id.clone()).collect();
        gone.iter().for_each(|id| self.remove_check(id, effects));
    }
}

/// What the files define now.
#[derive(Default)]
struct FileDefinitions {
    services: BTreeSet<Arc<str>>,
    checks: BTreeSet<Arc<str>>,
}
