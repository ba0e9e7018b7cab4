//! Token resolution on a server.

use muster_acl::{CompiledPolicies, Denial, Rights};
use muster_config::DefaultPolicy;
use muster_model::heap_size::HeapSize;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_model::{Datacenter, Index, Secret, SecretDigest};
use muster_state::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum cached tokens. Unknown secrets are not cached.
const MAX_TOKENS: usize = 16_384;
const MIN_SWEEP: usize = 64;
/// A token's place in the table.
const TOKEN_BYTES: usize = 256;

/// Cache of compiled permissions. Results are always consistent with the state passed in.
#[derive(Debug)]
pub struct RightsCache {
    datacenter: Datacenter,
    policies: CompiledPolicies,
    /// Each entry has the ACL index at which it was last validated.
    known: BTreeMap<SecretDigest, (Index, Rights, MemoryCharge)>,
    ledger: MemoryLedger,
    /// The tokens that may still be added before the deleted ones are dropped.
    until_sweep: usize,
}

impl RightsCache {
    /// An empty cache.
    pub fn new(datacenter: Datacenter, default: DefaultPolicy) -> RightsCache {
        RightsCache {
            datacenter,
            policies: CompiledPolicies::new(default),
            known: BTreeMap::new(),
            ledger: MemoryLedger::default(),
            until_sweep: MIN_SWEEP,
        }
    }

    /// Bounds the compiled rules by a share of the agent's memory limit.
    pub fn limited_by_memory(mut self, memory_bytes: Option<u64>) -> RightsCache {
        self.policies.limit_by_memory(memory_bytes);
        self
    }

    /// Counts the tokens and their rules in the process's `ledger`.
    pub fn charged_to(mut self, ledger: fn() -> MemoryLedger) -> RightsCache {
        self.policies.charge_to(ledger);
        self.ledger = ledger();
        self
    }

    /// The permissions of `secret` in `state`, ignoring the current time.
    pub fn resolve(&mut self, state: &State, secret: &Secret) -> Result<Rights, Denial> {
        let (version, digest) = (
            state.acl().index().max(state.restored_at()),
            secret.digest(),
        );
        if let Some((_, rights, _)) = self
            .known
            .get(digest)
            .filter(|(checked, ..)| *checked == version)
        {
            return Ok(rights.clone());
        }
        let before = self.known.remove(digest).map(|(_, rights, _)| rights);
        let grant = Arc::new(state.acl().resolve(secret, &self.datacenter)?);
        if before.is_none() {
            self.sweep_if_due(state);
        }

        // A grant repeats the names of its policies, which may be hundreds.
        let bytes = TOKEN_BYTES + grant.heap_size();
        let charge = self.ledger.charge(MemoryOwner::Policies, bytes);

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
        self.known
            .insert(*digest, (version, rights.clone(), charge));
        Ok(rights)
    }

    /// Nobody asks about a deleted token again, so nothing else would drop it.
    fn sweep_if_due(&mut self, state: &State) {
        self.until_sweep -= 1;
        if self.until_sweep > 0 {
            return;
        }

        self.known.retain(|_, (_, rights, _)| {
            let grant = rights.grant();
            grant.is_some_and(|grant| state.acl().token(grant.accessor).is_some())
        });
        self.until_sweep = MIN_SWEEP.max(self.known.len());
    }
}

#[cfg(test)]
mod tests {
    use super::{Datacenter, DefaultPolicy, MIN_SWEEP, RightsCache, Secret, State};
    use muster_model::{AclId, Timestamp};
    use muster_state::acl::{AclCommand, TokenIds, TokenSpec};
    use muster_state::{Command, Stamped};

    fn apply(state: &mut State, command: AclCommand) {
        let stamped = Stamped::new(Timestamp::default(), Command::Acl(command));
        state.apply(state.last_change() + 1, &stamped);
    }

    #[test]
    fn deleted_tokens_leave_the_cache_and_others_stay() {
        let mut cache = RightsCache::new(Datacenter::parse("dc1").unwrap(), DefaultPolicy::Deny);
        let mut state = State::default();
        let secret = |number: u128| Secret::new(&format!("secret-{number}"));

        for number in 1_000..2_000 {
            let accessor = AclId::from_u128(number);
            let create = AclCommand::CreateToken {
                ids: TokenIds {
                    accessor,
                    secret: secret(number),
                },
                spec: TokenSpec::default(),
                ttl: None,
            };
            apply(&mut state, create);
            cache.resolve(&state, &secret(number)).unwrap();

            if number > 1_000 {
                apply(&mut state, AclCommand::DeleteToken(accessor));
            }
            assert!(cache.known.len() <= MIN_SWEEP + 1);
        }
        assert!(cache.known.contains_key(secret(1_000).digest()));
    }
}
