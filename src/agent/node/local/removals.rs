//! Why this agent has dropped an instance, until the catalog's journal has been told.

use muster_node::local::LocalChange;
use muster_state::journal::RemovalCause;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

/// An instance that never reached the catalog leaves its cause behind.
const MAX_CAUSES: usize = 4_096;

#[derive(Default)]
pub(super) struct RemovalCauses(Mutex<BTreeMap<String, RemovalCause>>);

impl RemovalCauses {
    /// Notes a change that is about to be applied. The first cause of a removal counts.
    pub(super) fn note(&self, change: &LocalChange, cause: RemovalCause) {
        let mut causes = self.causes();

        match change {
            LocalChange::RegisterService { definition, .. } => {
                causes.remove(&definition.spec.id);
            }
            LocalChange::DeregisterService { id } => {
                if causes.len() == MAX_CAUSES {
                    causes.pop_first();
                }
                causes.entry(id.clone()).or_insert(cause);
            }
            _ => {}
        }
    }

    /// Why the instance with this ID is being removed from the catalog.
    pub(super) fn of(&self, id: &str) -> RemovalCause {
        let known = self.causes().get(id).copied();
        known.unwrap_or(RemovalCause::Unregistered)
    }

    pub(super) fn forget(&self, id: &str) {
        self.causes().remove(id);
    }

    fn causes(&self) -> MutexGuard<'_, BTreeMap<String, RemovalCause>> {
        self.0.lock().expect("no panic while held")
    }
}
