//! From a secret to its rights, on a server.

use crate::acl::{Denial, Rights};
use crate::config::DefaultPolicy;
use crate::model::{Datacenter, Index, Secret, SecretDigest};
use crate::state::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Tokens whose rights are kept compiled. Unknown secrets take no room.
const MAX_TOKENS: usize = 16_384;

/// The compiled rights of the tokens in use. It never answers other than the state that it is shown.
#[derive(Debug)]
pub struct RightsCache {
    datacenter: Datacenter,
    default: DefaultPolicy,
    /// Each with the last change of the ACL tables in the state that it was checked against.
    known: BTreeMap<SecretDigest, (Index, Rights)>,
}

impl RightsCache {
    /// An empty one.
    pub fn new(datacenter: Datacenter, default: DefaultPolicy) -> RightsCache {
        RightsCache { datacenter, default, known: BTreeMap::new() }
    }

    /// What the holder of `secret` may do in `state`, whatever the time.
    pub fn resolve(&mut self, state: &State, secret: &Secret) -> Result<Rights, Denial> {
        let (version, digest) = (state.acl().index().max(state.restored_at()), secret.digest());
        if let Some((_, rights)) = self.known.get(digest).filter(|(checked, _)| *checked == version) {
            return Ok(rights.clone());
        }
        let before = self.known.remove(digest).map(|(_, rights)| rights);
        let grant = Arc::new(state.acl().resolve(secret, &self.datacenter)?);
        // Most changes are about other tokens, and to compare is far cheaper than to compile.
        let rights = before.filter(|rights| rights.grant() == Some(&grant)).unwrap_or_else(|| Rights::of(grant, self.default));
        if self.known.len() >= MAX_TOKENS {
            // Digests are spread evenly, so the neighbour is as good as one drawn by chance.
            let neighbour = self.known.range(*digest..).chain(&self.known).next().map(|(digest, _)| *digest);
            self.known.remove(&neighbour.expect("the table is full"));
        }
        self.known.insert(*digest, (version, rights.clone()));
        Ok(rights)
    }
}
