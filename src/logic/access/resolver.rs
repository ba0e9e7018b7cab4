//! Token resolution on a server.

use muster_acl::{CompiledPolicies, Denial, Rights};
use muster_config::DefaultPolicy;
use muster_model::{Datacenter, Index, Secret, SecretDigest};
use muster_state::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum cached tokens. Unknown secrets are not cached.
const MAX_TOKENS: usize = 16_384;

/// Cache of compiled permissions. Results are always consistent with the state passed in.
#[derive(Debug)]
pub struct RightsCache {
    datacenter: Datacenter,
    policies: CompiledPolicies,
    /// Each entry has the ACL index at which it was last validated.
    known: BTreeMap<SecretDigest, (Index, Rights)>,
}

impl RightsCache {
    /// An empty cache.
    pub fn new(datacenter: Datacenter, default: DefaultPolicy) -> RightsCache {
        RightsCache {
            datacenter,
            policies: CompiledPolicies::new(default),
            known: BTreeMap::new(),
        }
    }

    /// Bounds the compiled rules by a share of the agent's memory limit.
    #[doc(hidden)]
    pub fn limited_by_memory(mut self, memory_bytes: Option<u64>) -> RightsCache {
        self.policies.limit_by_memory(memory_bytes);
        self
    }

    /// The permissions of `secret` in `state`, ignoring the current time.
    pub fn resolve(&mut self, state: &State, secret: &Secret) -> Result<Rights, Denial> {
        let (version, digest) = (
            state.acl().index().max(state.restored_at()),
            secret.digest(),
        );
        if let Some((_, rights)) = self
            .known
            .get(digest)
            .filter(|(checked, _)| *checked == version)
        {
            return Ok(rights.clone());
        }
        let before = self.known.remove(digest).map(|(_, rights)| rights);
        let grant = Arc::new(state.acl().resolve(secret, &self.datacenter)?);
        // Most changes concern other tokens, and comparing is far cheaper than compiling.
        let rights = before
            .filter(|rights| rights.grant() == Some(&grant))
            .unwrap_or_else(|| self.policies.rights_of(grant));
        if self.policies.is_full() {
            let mut is_kept = true;
            self.known.retain(|_, _| {
                is_kept = !is_kept;
                is_kept
            });
        }
        if self.known.len() >= MAX_TOKENS {
            // Digests are uniformly distributed, so evicting the neighbour is random eviction.
            let neighbour = self
                .known
                .range(*digest..)
                .chain(&self.known)
                .next()
                .map(|(digest, _)| *digest);
            self.known.remove(&neighbour.expect("the table is full"));
        }
        self.known.insert(*digest, (version, rights.clone()));
        Ok(rights)
    }
}
