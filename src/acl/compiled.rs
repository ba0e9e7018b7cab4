//! Compiles a token's policies, once for all tokens that have the same.

use super::authorizer::Authorizer;
use super::grant::Grant;
use super::rights::Rights;
use muster_config::DefaultPolicy;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

const MIN_SWEEP: usize = 16;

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
#[doc(hidden)]
pub struct CompiledPolicies {
    default: DefaultPolicy,
    compiled: BTreeMap<Vec<Arc<str>>, Weak<Authorizer>>,
    /// At this many entries, those that no token uses are dropped.
    sweep_at: usize,
}

impl CompiledPolicies {
    pub fn new(default: DefaultPolicy) -> CompiledPolicies {
        CompiledPolicies {
            default,
            compiled: BTreeMap::new(),
            sweep_at: MIN_SWEEP,
        }
    }

    /// The same as [`Rights::of`].
    pub fn rights_of(&mut self, grant: Arc<Grant>) -> Rights {
        let texts = Vec::from_iter(grant.policies.iter().map(|it| it.rules.clone()));
        if let Some(authorizer) = self.compiled.get(&texts).and_then(Weak::upgrade) {
            return Rights::of_compiled(grant, authorizer);
        }

        if self.compiled.len() >= self.sweep_at {
            self.compiled.retain(|_, it| it.strong_count() > 0);
            self.sweep_at = MIN_SWEEP.max(2 * self.compiled.len());
        }

        let authorizer = Arc::new(compile(&grant, self.default));
        self.compiled.insert(texts, Arc::downgrade(&authorizer));
        Rights::of_compiled(grant, authorizer)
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
}
