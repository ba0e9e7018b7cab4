//! With `enable_tag_override` the catalog decides about a service's tags, until the service is registered with others
//! than last time. Example: Patroni sets that flag, and registers `primary` instead of `replica` after a failover.

use crate::logic::local::LocalView;
use crate::model::{ServiceSpec, TagAuthority};
use std::collections::BTreeMap;

/// By the ID of such a service: the tags that it was last registered with, and whether the catalog has yet to get them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct OwnTags(BTreeMap<String, (Vec<String>, bool)>);

impl OwnTags {
    /// The service `id` was registered or removed between these two views.
    pub fn registered(&mut self, id: &str, before: &LocalView, after: &LocalView) {
        let last = self.0.remove(id);
        let Some(service) = after.services.get(id).filter(|service| service.spec.tag_authority == TagAuthority::Catalog) else { return };
        let last = last.or_else(|| before.services.get(id).map(|old| (old.spec.tags.clone(), false)));
        let are_new = last.is_some_and(|(tags, were_new)| were_new || tags != service.spec.tags);
        self.0.insert(id.to_owned(), (service.spec.tags.clone(), are_new));
    }

    /// The tags of `own` are about to be replaced with the catalog's.
    pub fn overridden(&mut self, own: &ServiceSpec) {
        self.0.entry(own.id.clone()).or_insert_with(|| (own.tags.clone(), false));
    }

    /// The catalog has `row`.
    pub fn stored(&mut self, row: &ServiceSpec) {
        if let Some((tags, are_new)) = self.0.get_mut(&row.id) {
            *are_new &= *tags != row.tags;
        }
    }

    /// Whether the service's own tags count.
    pub fn are_new(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|(_, are_new)| *are_new)
    }
}
