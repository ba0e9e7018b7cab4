//! The set of rows that may be out of sync.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Rows to write if they differ from the believed catalog state.
#[derive(Debug, Default)]
pub(super) struct DueWrites {
    pub node: bool,
    /// Services with their due checks. A service listed only for its checks may itself be in sync.
    pub services: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// Node checks, and removed checks that no removal of a service covers.
    pub checks: BTreeSet<Arc<str>>,
}

impl DueWrites {
    pub fn add_service(&mut self, id: &Arc<str>) {
        self.services.entry(id.clone()).or_default();
    }

    /// Adds a check; `service` is the service with which it is written or removed, if any.
    pub fn add_check(&mut self, id: &Arc<str>, service: Option<Arc<str>>) {
        // One write carries a service and its checks, so that no reader sees a new instance without them.
        match service {
            Some(service) => {
                self.services.entry(service).or_default().insert(id.clone());
            }
            None => {
                self.checks.insert(id.clone());
            }
        }
    }

    pub fn len(&self) -> usize {
        usize::from(self.node) + self.services.len() + self.checks.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Those of its rows that `other` has too.
    pub fn shared_with(&self, other: &DueWrites) -> DueWrites {
        let mut services = self.services.clone();
        services.retain(|id, _| other.services.contains_key(id));

        DueWrites {
            node: self.node && other.node,
            services,
            checks: &self.checks & &other.checks,
        }
    }

    /// Adds all of `other`.
    pub fn merge(&mut self, other: DueWrites) {
        self.node |= other.node;
        for (service, checks) in other.services {
            self.services.entry(service).or_default().extend(checks);
        }
        self.checks.extend(other.checks);
    }
}
