//! Why registrations have not reached the catalog.

use super::interface::WriteSubject;
use super::machine::AntiEntropy;

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A reason travels in a gossip packet.
const MAX_REASON_BYTES: usize = 200;

/// Why a write has not been applied, worst first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SyncObstacle {
    /// The token lacks a permission.
    Denied,
    /// The servers have rejected it with this message.
    Rejected(String),
    /// The last write got no response.
    Unanswered,
    /// It has not been written yet.
    Pending,
}

impl AntiEntropy {
    /// The worst obstacle of each instance and its checks, by ID. The node and its checks have the empty ID.
    pub fn obstacles(&self) -> BTreeMap<Arc<str>, SyncObstacle> {
        let owner = |subject: &WriteSubject| match subject {
            WriteSubject::Node => Arc::default(),
            WriteSubject::Service(id) => id.clone(),
            WriteSubject::Check(id) => self
                .view
                .checks
                .get(id)
                .map(|check| check.definition.service_id.as_str().into())
                .unwrap_or_default(),
        };
        let unwritten = self.view.services.keys().filter(|id| {
            self.beliefs
                .services
                .get(*id)
                .and_then(|belief| belief.row())
                .is_none()
        });
        let mut obstacles: BTreeMap<_, _> = unwritten
            .map(|id| (id.clone(), SyncObstacle::Pending))
            .collect();
        let held_node = (self.held.node || !self.held.checks.is_empty()).then(Arc::default);
        obstacles.extend(
            self.held
                .services
                .keys()
                .cloned()
                .chain(held_node)
                .map(|id| (id, SyncObstacle::Unanswered)),
        );

        for (subject, rejection) in &self.refused {
            let reason = &rejection.reason;
            let obstacle = if rejection.is_denied {
                SyncObstacle::Denied
            } else {
                SyncObstacle::Rejected(
                    reason[..reason.floor_char_boundary(MAX_REASON_BYTES)].to_owned(),
                )
            };
            obstacles.insert(owner(subject), obstacle);
        }

        obstacles
    }
}
