//! With `enable_tag_override` the catalog owns a service's tags, until the service is re-registered with different
//! ones. Example: Patroni sets that flag, and registers `primary` instead of `replica` after a failover.

use crate::local::LocalView;
use muster_model::{ServiceSpec, TagAuthority};
use std::collections::BTreeMap;

/// By service ID: the tags of the last registration, and whether they still have to be written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct OwnTags(BTreeMap<String, (Vec<String>, bool)>);

impl OwnTags {
    /// The service `id` was registered or removed between these two views.
    pub fn registered(&mut self, id: &str, before: &LocalView, after: &LocalView) {
        let last = self.0.remove(id);
        let Some(service) = after
            .services
            .get(id)
            .filter(|service| service.spec.tag_authority == TagAuthority::Catalog)
        else {
            return;
        };
        let last = last.or_else(|| {
            before
                .services
                .get(id)
                .map(|old| (old.spec.tags.clone(), false))
        });
        let are_new = last.is_some_and(|(tags, were_new)| were_new || tags != service.spec.tags);
        self.0
            .insert(id.to_owned(), (service.spec.tags.clone(), are_new));
    }

    /// The service `id` was edited between these two views.
    pub fn edited(&mut self, id: &str, before: &LocalView, after: &LocalView) {
        let (Some(old), Some(new)) = (before.services.get(id), after.services.get(id)) else {
            return;
        };
        if new.spec.tag_authority == TagAuthority::Catalog && old.spec.tags != new.spec.tags {
            self.0.insert(id.to_owned(), (new.spec.tags.clone(), true));
        }
    }

    /// Called before the tags of `own` are replaced with the catalog's.
    pub fn overridden(&mut self, own: &ServiceSpec) {
        self.0
            .entry(own.id.clone())
            .or_insert_with(|| (own.tags.clone(), false));
    }

    /// Records that the catalog holds `row`.
    pub fn stored(&mut self, row: &ServiceSpec) {
        if let Some((tags, are_new)) = self.0.get_mut(&row.id) {
            *are_new &= *tags != row.tags;
        }
    }

    /// Whether the local tags are new, and so override the catalog's.
    pub fn are_new(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|(_, are_new)| *are_new)
    }
}
