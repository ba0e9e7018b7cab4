//! Compiles a token's policies, once for all tokens that have the same.

use super::authorizer::Authorizer;
use super::grant::Grant;
use super::rights::Rights;
use muster_config::DefaultPolicy;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

const MIN_SWEEP: usize = 16;
/// The tables of a set of rules without any.
const EMPTY_BYTES: u64 = 2_048;
/// The compiled bytes for each byte of text.
const EXPANSION: u64 = 3;

pub(super) fn compile(grant: &Grant, default: DefaultPolicy) -> Authorizer {
    match grant.rules() {
        Ok(rules) => {
            let rules = Vec::from_iter(rules.into_iter().map(|found| found.rule));
            Authorizer::new(&rules, default)
        }
        // Fail closed: a policy that this release cannot parse may contain a deny rule.
        Err(_) => Authorizer::new(&[], DefaultPolicy::Deny),
    }
}

/// The compiled rules that are in use, by the texts of their policies.
#[derive(Debug)]
pub struct CompiledPolicies {
    default: DefaultPolicy,
    compiled: BTreeMap<Vec<Arc<str>>, Weak<Authorizer>>,
    /// At this many entries, those that no token uses are dropped.
    sweep_at: usize,
    bytes: u64,
    max_bytes: u64,
    charge: Option<MemoryCharge>,
}

impl CompiledPolicies {
    /// An empty cache, for an agent whose default policy is `default`.
    pub fn new(default: DefaultPolicy) -> CompiledPolicies {
        CompiledPolicies {
            default,
            compiled: BTreeMap::new(),
            sweep_at: MIN_SWEEP,
            bytes: 0,
            max_bytes: MemoryOwner::Policies.share_of(None) as u64,
            charge: None,
        }
    }

    /// Bounds the cache by a share of the agent's memory limit, if it has one.
    pub fn limit_by_memory(&mut self, memory_bytes: Option<u64>) {
        self.max_bytes = MemoryOwner::Policies.share_of(memory_bytes) as u64;
    }

    /// Counts the cache in the process's `ledger`, unless it already is.
    pub fn charge_to(&mut self, ledger: fn() -> MemoryLedger) {
        let first = || ledger().charge(MemoryOwner::Policies, self.bytes as usize);
        self.charge.get_or_insert_with(first);
    }

    fn set_bytes(&mut self, bytes: u64) {
        self.bytes = bytes;
        if let Some(charge) = &mut self.charge {
            charge.resize(bytes as usize);
        }
    }

    /// What applies where no rule does.
    pub fn default_policy(&self) -> DefaultPolicy {
        self.default
    }

    /// Whether the rules in use exceed their share of the memory, so that the caller must drop some permissions.
    pub fn is_full(&mut self) -> bool {
        if self.exceeds_share() {
            self.sweep();
        }
        self.exceeds_share()
    }

    /// The ledger also counts the caller's tokens.
    fn exceeds_share(&self) -> bool {
        let has_excess = |charge: &MemoryCharge| charge.ledger().excess(charge.owner()) > 0;
        self.bytes > self.max_bytes || self.charge.as_ref().is_some_and(has_excess)
    }

    fn sweep(&mut self) {
        self.compiled.retain(|_, it| it.strong_count() > 0);
        self.sweep_at = MIN_SWEEP.max(2 * self.compiled.len());
        self.set_bytes(self.compiled.keys().map(|texts| bytes_of(texts)).sum());
    }

    /// The same as [`Rights::of`].
    pub fn rights_of(&mut self, grant: Arc<Grant>) -> Rights {
        let texts = Vec::from_iter(grant.policies.iter().map(|it| it.rules.clone()));
        if let Some(authorizer) = self.compiled.get(&texts).and_then(Weak::upgrade) {
            return Rights::of_compiled(grant, authorizer);
        }

        if self.compiled.len() >= self.sweep_at {
            self.sweep();
        }

        let authorizer = Arc::new(compile(&grant, self.default));
        self.set_bytes(self.bytes + bytes_of(&texts));
        self.compiled.insert(texts, Arc::downgrade(&authorizer));
        Rights::of_compiled(grant, authorizer)
    }
}

fn bytes_of(texts: &[Arc<str>]) -> u64 {
    let length: usize = texts.iter().map(|text| text.len()).sum();
    EMPTY_BYTES + EXPANSION * length as u64
}

/// One copy of each policy's text, for grants that arrive from a server one by one.
#[derive(Debug, Default)]
pub struct PolicyTexts {
    texts: BTreeSet<Arc<str>>,
    /// At this many, those that no grant uses are dropped.
    sweep_at: usize,
}

impl PolicyTexts {
    /// Makes `grant` use the texts that earlier grants hold, so that each is in memory once.
    pub fn share(&mut self, grant: &mut Arc<Grant>) {
        if self.texts.len() >= self.sweep_at {
            self.texts.retain(|text| Arc::strong_count(text) > 1);
            self.sweep_at = MIN_SWEEP.max(2 * self.texts.len());
        }

        for policy in &mut Arc::make_mut(grant).policies {
            match self.texts.get(&policy.rules) {
                Some(known) => policy.rules = known.clone(),
                None => _ = self.texts.insert(policy.rules.clone()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ANONYMOUS_TOKEN, GrantedPolicy, Resource};

    fn reader_of(key: usize) -> Arc<Grant> {
        let policy = GrantedPolicy {
            name: "reader".to_owned(),
            role: None,
            rules: format!(r#"key "{key}" {{ policy = "read" }}"#).into(),
        };
        Arc::new(Grant {
            policies: vec![policy],
            ..Grant::empty(ANONYMOUS_TOKEN)
        })
    }

    #[test]
    fn tokens_share_equal_rules_for_as_long_as_one_uses_them() {
        let mut policies = CompiledPolicies::new(DefaultPolicy::Deny);
        let held = [0, 0, 1].map(|key| policies.rights_of(reader_of(key)));
        let reads = |rights: &Rights| rights.allows(Resource::Key.read(), "0");
        assert_eq!(held.each_ref().map(reads), [true, true, false]);

        for key in 2..1_000 {
            drop(policies.rights_of(reader_of(key)));
        }
        assert!(policies.compiled.len() <= MIN_SWEEP);

        let users = policies.compiled.values().map(Weak::strong_count);
        assert_eq!(Vec::from_iter(users.filter(|count| *count > 0)), [2, 1]);
    }

    #[test]
    fn only_distinct_rules_in_use_fill_it() {
        let mut policies = CompiledPolicies::new(DefaultPolicy::Deny);
        policies.limit_by_memory(Some(16 * 10 * EMPTY_BYTES));
        policies.charge_to(MemoryLedger::default);
        let ledger = policies.charge.as_ref().unwrap().ledger().clone();

        let _same = Vec::from_iter((0..100).map(|_| policies.rights_of(reader_of(0))));
        assert!(!policies.is_full());

        let distinct = Vec::from_iter((1..12).map(|key| policies.rights_of(reader_of(key))));
        assert!(policies.is_full());
        assert!(ledger.used(MemoryOwner::Policies) > 10 * EMPTY_BYTES as usize);

        drop(distinct);
        assert!(!policies.is_full());
        assert!(ledger.used(MemoryOwner::Policies) < 2 * EMPTY_BYTES as usize);
    }

    #[test]
    fn equal_texts_become_one() {
        let mut texts = PolicyTexts::default();
        let mut grants = [0, 1, 0].map(reader_of);
        grants.iter_mut().for_each(|grant| texts.share(grant));

        let [first, other, same] = grants.map(|grant| grant.policies[0].rules.clone());
        assert!(Arc::ptr_eq(&first, &same) && first != other);
    }
}
