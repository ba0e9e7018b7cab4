//! Restores the registrations after a restart.

use super::change::{LocalError, OtherChecks};
use super::check_ids::{IdHolder, make_way_for_heartbeats};
use super::effects::{Effects, FileChange, RecordFile, RecordFolder};
use super::record::StoredRecord;
use super::registry::{CheckOrigin, InitialStatus, Local, LocalSettings};
use super::view::{Embedding, RegistrationOrigin};
use muster_model::{CheckDefinition, Probe, ServiceDefinition, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Local {
    /// Builds the registry at startup from the definition files and the persisted `records`. Files win over records
    /// with the same ID, and obsolete records are removed. An invalid definition fails the start; a record whose
    /// service is gone is just removed.
    pub fn resume(
        settings: LocalSettings,
        wall: Timestamp,
        records: Vec<StoredRecord>,
        mut services: Vec<ServiceDefinition>,
        mut checks: Vec<CheckDefinition>,
    ) -> Result<(Local, Effects), LocalError> {
        let mut local = Local::new(settings);
        let (mut served, mut checked) = (Vec::new(), Vec::new());
        let mut tag_checks = Vec::new();
        for record in records {
            match record {
                StoredRecord::Service { spec, token } => served.push((spec, token)),
                StoredRecord::Check {
                    definition,
                    embedding,
                } => checked.push((definition, embedding)),
                StoredRecord::TagCheck {
                    mut definition,
                    embedding,
                    tag,
                } => {
                    definition.grants_tag = Some(tag);
                    tag_checks.push((definition, embedding));
                }
                StoredRecord::State(state) => {
                    local
                        .past
                        .insert(state.check.as_str().into(), Arc::new(state));
                }
                StoredRecord::Life(life) => local.last_life = Some(life),
            }
        }
        let mut effects = Effects::default();

        // A crash between two files, or a release without tag checks, may have left both kinds under one ID.
        let health_ids = BTreeSet::from_iter(checked.iter().map(|(check, _)| check.id.clone()));
        for (check, embedding) in tag_checks {
            if health_ids.contains(&check.id) {
                effects.remove(RecordFolder::TagChecks, &check.id);
            } else {
                checked.push((check, embedding));
            }
        }

        // Files may define checks of services that were registered over HTTP.
        for (spec, token) in served {
            if services.iter().any(|service| service.spec.id == spec.id) {
                effects.remove(RecordFolder::Services, &spec.id);
            } else {
                local.place_service(spec, token, RegistrationOrigin::Api, &mut effects);
            }
        }
        let is_served = |id: &str| {
            id.is_empty()
                || local.view.services.contains_key(id)
                || services.iter().any(|service| service.spec.id == id)
        };
        let served: Vec<&(CheckDefinition, Embedding)> = checked
            .iter()
            .filter(|(check, _)| is_served(&check.service_id))
            .collect();
        let stored = served
            .iter()
            .map(|(check, embedding)| (check.id.clone(), IdHolder::of(check, *embedding)))
            .collect();
        make_way_for_heartbeats(
            &mut services,
            &mut checks,
            served.iter().map(|(check, _)| check),
        );
        let defined = local.define_beside(wall, services, checks, &stored)?;
        effects.files.extend(defined.files);
        effects.health.extend(defined.health);
        defined
            .touched
            .into_iter()
            .for_each(|touched| effects.touch(touched));
        let mut renamed = BTreeSet::new();
        for (definition, embedding) in checked {
            renamed.extend(local.restore_check(wall, definition, embedding, &mut effects));
        }
        for gone in std::mem::take(&mut local.past).keys() {
            effects.remove(RecordFolder::States, gone);
        }
        // Do not rewrite what was just read. An outdated state must be rewritten: the next sign of life vouches for
        // every state on disk.
        effects.files.retain(|change| match change {
            FileChange::Remove(_) => true,
            FileChange::Write { file, .. } => {
                file.folder == RecordFolder::States || renamed.contains(file)
            }
        });
        Ok((local, effects))
    }

    /// Restores a check registered over HTTP. Returns its record's file if that has changed.
    fn restore_check(
        &mut self,
        wall: Timestamp,
        mut definition: CheckDefinition,
        embedding: Embedding,
        effects: &mut Effects,
    ) -> Option<RecordFile> {
        let folder = RecordFolder::of_check(&definition);
        let known = self.view.any_check(&definition.id);

        let mut renamed = None;
        if let Some(known) = known {
            let is_same = IdHolder::of(&known.definition, known.embedding)
                .is_same_as(&IdHolder::of(&definition, embedding));
            renamed = self.free_id(&definition).filter(|_| !is_same);
        }
        if !self.has_place_for(&definition) || renamed.is_none() && known.is_some() {
            effects.remove(folder, &definition.id);
            return None;
        }
        if let Some(id) = &renamed {
            effects.remove(folder, &definition.id);
            definition.id.clone_from(id);
        }
        let origin = if definition.probe == Probe::Maintenance {
            RegistrationOrigin::Agent
        } else {
            RegistrationOrigin::Api
        };
        self.place_check(
            wall,
            definition,
            CheckOrigin {
                origin,
                embedding,
                first: InitialStatus::Critical,
            },
            effects,
        );
        renamed.map(|id| RecordFile::of(folder, &id))
    }

    /// Whether the service of a stored check still exists, and still lets it grant its tag.
    fn has_place_for(&self, check: &CheckDefinition) -> bool {
        let Some(service) = self.view.services.get(check.service_id.as_str()) else {
            return check.service_id.is_empty();
        };

        let added = std::slice::from_ref(check);
        check.grants_tag.is_none()
            || self
                .admit_tag_checks(&service.registered(), added, OtherChecks::Keep)
                .is_ok()
    }
}
