//! Edits of a service's tags, metadata and weights.

use super::change::{LocalError, OtherChecks};
use super::effects::{Effects, TouchedRegistration};
use super::fingerprint::content_hash;
use super::registry::Local;
use super::view::{CONTAINER_KEY, LocalService, REGISTRATION_KEY, RegistrationOrigin};
use muster_config::definition::ServiceEdit;
use muster_model::simulation::if_planted;

/// As `docker ps` shows it.
const SHORT_ID_CHARS: usize = 12;

impl Local {
    /// Applies `edit` to the service as it is now, so that concurrent edits of different fields add up. The service
    /// keeps its token.
    pub(super) fn edit_service(
        &mut self,
        id: &str,
        edit: &ServiceEdit,
        effects: &mut Effects,
    ) -> Result<(), LocalError> {
        let service = self.service(id)?.clone();
        self.refuse_owned(&service)?;

        let actual = content_hash(&service.spec);
        if let Some(expected) = edit.content_hash.as_ref().filter(|it| **it != actual) {
            return Err(LocalError::ContentChanged {
                id: id.into(),
                expected: expected.chars().take(2 * actual.len()).collect(),
                actual: actual.into(),
            });
        }
        refuse_foreign_parts(&service, edit)?;

        let edited = edit.applied_to(&service.registered());
        let spec = edited.map_err(|error| LocalError::InvalidEdit(error.named()))?;
        self.admit_size(&spec, &[], OtherChecks::Keep)?;
        self.admit_tag_checks(&spec, &[], OtherChecks::Keep)?;

        self.place_service(
            spec,
            service.token.clone(),
            RegistrationOrigin::Api,
            effects,
        );
        effects.touched = vec![TouchedRegistration::Edit(id.into())];
        if_planted!("unstored-edit" => effects.files.clear());
        Ok(())
    }

    /// A file also owns a service that has been registered over its definition, because a restart brings that back.
    fn refuse_owned(&self, service: &LocalService) -> Result<(), LocalError> {
        let (id, meta) = (service.spec.id.clone(), &service.spec.meta);

        if self.file_services.contains(id.as_str()) {
            return Err(LocalError::OwnedByFile { id, file: None });
        }
        if let Some(registration) = meta.get(REGISTRATION_KEY) {
            let container = meta.get(CONTAINER_KEY).unwrap_or(registration);
            return Err(LocalError::OwnedByContainer {
                id,
                container: container.chars().take(SHORT_ID_CHARS).collect(),
            });
        }
        Ok(())
    }
}

/// Refuses to change what a tag check or a container's registrar decides.
fn refuse_foreign_parts(service: &LocalService, edit: &ServiceEdit) -> Result<(), LocalError> {
    if edit.meta.contains_key(REGISTRATION_KEY) {
        let rule =
            format!("Invalid Meta key {REGISTRATION_KEY:?}: it marks the services of containers");
        return Err(LocalError::InvalidEdit(rule));
    }

    let named = [
        ("Tags", edit.tags.as_deref().unwrap_or_default()),
        ("AddTags", &edit.add_tags),
        ("RemoveTags", &edit.remove_tags),
    ];
    for check in &service.spec.optional.tag_checks {
        let folded = check.tag.to_lowercase();
        let has_it = |tags: &[String]| tags.iter().any(|tag| tag.to_lowercase() == folded);

        if let Some((field, _)) = named.iter().find(|(_, tags)| has_it(tags)) {
            return Err(LocalError::InvalidEdit(format!(
                "{field} must not have the tag {:?}: the check {:?} grants it while it passes",
                check.tag, check.id
            )));
        }
    }
    Ok(())
}
