//! The definition of a prepared query.

use crate::checks::Check;
use muster_model::heap_size_by_fields;
use muster_model::{EmptyFields, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The only template type: matches every name that starts with the template's name.
pub const NAME_PREFIX_MATCH: &str = "name_prefix_match";

/// The definition of a prepared query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuerySpec {
    /// Case-insensitive name, or a template's prefix. May be empty.
    pub name: String,
    /// The query is deleted when this session ends. May be empty.
    pub session: String,
    /// The ACL token used to execute it; if empty, the caller's.
    pub token: String,
    /// Template settings, if it is a template.
    pub template: TemplateSpec,
    /// The instances to select.
    pub service: ServiceQuery,
    /// TTL of DNS responses, as a duration; if empty, the agent's default.
    pub dns_ttl: String,
    /// What was sent empty rather than omitted.
    pub sent_empty: EmptyFields,
}

impl QuerySpec {
    /// In `sent_empty` if the failover's datacenters were written as `Targets`. The previous release keeps such a name,
    /// whereas it would drop a new field.
    pub const AS_TARGETS: &str = "Datacenters as Targets";

    /// Whether it is found by a name, which `query` rules then protect. A template's name may be empty.
    pub fn is_named(&self) -> bool {
        !self.name.is_empty() || self.is_template()
    }

    /// Redacts the token, for a client that may not see secrets.
    pub fn hide_token(&mut self) {
        if !self.token.is_empty() {
            Secret::HIDDEN.clone_into(&mut self.token);
        }
    }

    /// The key of the lock whose holder's node has the only instances that it returns.
    pub fn lock(&self) -> Option<&str> {
        self.sent_empty.lock.as_deref()
    }

    /// Whether its fields are interpolated from the requested name.
    pub fn is_template(&self) -> bool {
        !self.template.kind.is_empty()
    }
}

/// The template settings of a prepared query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplateSpec {
    /// [`NAME_PREFIX_MATCH`], or empty for no template.
    pub kind: String,
    /// A regular expression whose groups are available as `${match(N)}`. May be empty.
    pub regexp: String,
    /// Whether tags that render as empty are dropped.
    pub remove_empty_tags: bool,
}

/// The instances that a prepared query selects.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceQuery {
    /// The service's name.
    pub service: String,
    /// Number of nearest datacenters to fail over to if there is no local instance.
    pub nearest_n: u32,
    /// Datacenters to try after those, in order.
    pub datacenters: Vec<String>,
    /// Whether instances with warnings are left out too; critical ones always are.
    pub only_passing: bool,
    /// Checks to ignore when filtering by health.
    pub ignore_check_ids: Vec<String>,
    /// Sort instances by distance from this node. Unsorted if empty.
    pub near: String,
    /// Required tags, case-insensitive. A leading `!` excludes the tag.
    pub tags: Vec<String>,
    /// Required node metadata.
    pub node_meta: BTreeMap<String, String>,
    /// Required service metadata.
    pub service_meta: BTreeMap<String, String>,
    /// Stored for compatibility; has no effect.
    pub connect: bool,
}

impl ServiceQuery {
    /// Whether an instance with these checks is healthy enough.
    pub fn accepts<'a>(&self, checks: impl IntoIterator<Item = &'a Arc<Check>>) -> bool {
        let mut counted = checks
            .into_iter()
            .filter(|check| !self.ignore_check_ids.iter().any(|id| id == check.id()));
        counted.all(|check| {
            !check.status().is_critical() && (!self.only_passing || check.status().is_passing())
        })
    }
}

heap_size_by_fields!(ServiceQuery { service, datacenters, ignore_check_ids, near, tags, node_meta, service_meta; nearest_n, only_passing, connect });
