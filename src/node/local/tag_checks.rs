//! Tag checks: a service has a check's tag while that check passes.
//!
//! Their status is never stored, so after a restart the tag is absent until the check has passed again.

use super::change::{LocalError, OtherChecks};
use super::effects::{Effects, TouchedRegistration};
use super::registry::Local;
use super::view::{LocalCheck, LocalService};
use muster_model::simulation::is_planted;
use muster_model::{CheckDefinition, CheckStatus, ServiceSpec, TagAuthority, TagCheck};
use std::sync::Arc;

/// Tag checks per service. Each is part of its row in the catalog.
pub const MAX_TAG_CHECKS: usize = 16;

/// The catalog has this much of a tag check's ID.
const MAX_ID_BYTES: usize = 256;

impl Local {
    fn tag_checks_of(&self, service: &str) -> impl Iterator<Item = &Arc<LocalCheck>> {
        let ids = self
            .owned
            .get(service)
            .filter(|_| !self.view.tag_checks.is_empty());
        ids.into_iter()
            .flatten()
            .filter_map(|id| self.view.tag_checks.get(id))
    }

    /// Validates the tag checks that `service` would have: those of `added`, the `others`, and those of files.
    pub(super) fn admit_tag_checks(
        &self,
        service: &ServiceSpec,
        added: &[CheckDefinition],
        others: OtherChecks,
    ) -> Result<(), LocalError> {
        let kept = self
            .tag_checks_of(&service.id)
            .map(|check| &*check.definition);
        let kept = kept
            .filter(|old| others == OtherChecks::Keep && added.iter().all(|new| new.id != old.id));
        let mut all = Vec::from_iter(kept.chain(added));
        for check in self.file_tag_checks.iter() {
            if check.service_id == service.id && !all.contains(&check) {
                all.push(check);
            }
        }

        let granting = all
            .into_iter()
            .filter_map(|check| Some((check, check.grants_tag.as_ref()?)));
        for (count, (check, tag)) in granting.enumerate() {
            let folded = tag.to_lowercase();
            let rule = if service.tag_authority == TagAuthority::Catalog {
                "its service has EnableTagOverride, so the catalog owns its tags".to_owned()
            } else if service.tags.iter().any(|own| own.to_lowercase() == folded) {
                "its service would always have it, so leave it out of Tags".to_owned()
            } else if count == MAX_TAG_CHECKS {
                format!("a service may have {MAX_TAG_CHECKS} checks that grant tags")
            } else {
                continue;
            };

            return Err(LocalError::InvalidTagCheck {
                id: check.id.as_str().into(),
                tag: tag.as_str().into(),
                rule: rule.into(),
            });
        }
        Ok(())
    }

    /// Adds what its tag checks say to a service as it was `registered`. One passing check is enough for a tag.
    pub(super) fn with_grants(&self, mut registered: LocalService) -> LocalService {
        assert_eq!(registered.granted_tags, 0);

        let tag_check = |check: &Arc<LocalCheck>| {
            let id = &check.definition.id;
            TagCheck {
                id: id[..id.floor_char_boundary(MAX_ID_BYTES)].to_owned(),
                tag: check
                    .definition
                    .grants_tag
                    .clone()
                    .expect("it is a tag check"),
                is_passing: check.status == CheckStatus::Passing
                    || check.status == CheckStatus::Warning && is_planted("warning-grants-tag"),
            }
        };
        let spec = &mut registered.spec;
        spec.optional.tag_checks = self.tag_checks_of(&spec.id).map(tag_check).collect();

        for check in spec.optional.tag_checks.iter().filter(|it| it.is_passing) {
            if !spec.tags.contains(&check.tag) {
                spec.tags.push(check.tag.clone());
                registered.granted_tags += 1;
            }
        }
        registered
    }

    /// Updates a service's tags after a change of one of its tag checks.
    pub(super) fn regrant(&mut self, service: &str, effects: &mut Effects) {
        let Some(before) = self.view.services.get(service) else {
            return;
        };

        let after = self.as_granted(before);
        if after != **before {
            self.view.services.insert(service.into(), Arc::new(after));
            effects.touch(TouchedRegistration::Service(service.into()));
        }
    }

    /// `service` with the tags that it must have now.
    pub(super) fn as_granted(&self, service: &LocalService) -> LocalService {
        self.with_grants(LocalService {
            spec: service.registered(),
            granted_tags: 0,
            origin: service.origin,
            token: service.token.clone(),
        })
    }
}
