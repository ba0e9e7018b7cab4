//! The built-in CA, which the replicated state stores and TLS signs with.

use super::{CaRoot, Datacenter, PrivateScalar, Timestamp, TrustBundle};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Each adds a cross-signed certificate to every chain, and webpki follows at most six.
const MAX_PREVIOUS_ROOTS: usize = 4;

/// The CA with the key of its active root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuiltInCa {
    /// Each datacenter has its own CA.
    pub datacenter: Datacenter,
    /// The public part.
    pub trust: Arc<TrustBundle>,
    /// Only servers have it.
    pub key: PrivateScalar,
}

impl BuiltInCa {
    /// Returns whether the rotation has begun.
    pub fn rotate(
        &mut self,
        now: Timestamp,
        replaces: &str,
        root: &CaRoot,
        key: &PrivateScalar,
    ) -> bool {
        if self.trust.rotating_since.is_some() || self.trust.active.id != replaces {
            return false;
        }

        self.key = key.clone();
        let trust = self.next_version(now);
        let previous = std::mem::replace(&mut trust.active, root.clone());
        trust.previous.insert(0, previous);
        trust.previous.truncate(MAX_PREVIOUS_ROOTS);
        trust.rotating_since = Some(trust.version);
        true
    }

    /// Returns whether the rotation to `root` was in progress.
    pub fn finish_rotation(&mut self, now: Timestamp, root: &str) -> bool {
        let Some(began) = self
            .trust
            .rotating_since
            .filter(|_| self.trust.active.id == root)
        else {
            return false;
        };

        let trust = self.next_version(now);
        trust.rotating_since = None;
        // Certificates revoked before the rotation are all from roots that are no longer trusted.
        trust.revoked.retain(|_, since| *since > began);
        true
    }

    /// The version follows the clock, so that it also overtakes changes that a recovery from a lost majority dropped.
    pub fn next_version(&mut self, now: Timestamp) -> &mut TrustBundle {
        let trust = Arc::make_mut(&mut self.trust);
        trust.version = trust
            .version
            .saturating_add(1)
            .max(now.as_unix_nanos() / 1_000_000);
        trust
    }
}
