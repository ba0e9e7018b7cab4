//! All that one token is given in one datacenter. It travels to client agents, and has no secret.

use super::authorizer::{implied, lower_case};
use super::permission::Resource;
use super::rules::{Disposition, Rule, RulesError, UnknownWords, parse_rules};
use crate::model::{AclId, Index, Timestamp};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::sync::Arc;

/// A token's policies, with its roles and templates resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The token's public ID.
    pub accessor: AclId,
    /// When the token ends, if it does.
    pub expires: Option<Timestamp>,
    /// When its policies last changed; 0 if they are as they were when the token was made.
    pub changed: Index,
    /// The policies.
    pub policies: Vec<GrantedPolicy>,
}

/// One policy of a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedPolicy {
    /// Its name, or that of its template.
    pub name: String,
    /// The role that brings it, unless the token has it itself.
    pub role: Option<String>,
    /// Its text.
    pub rules: Arc<str>,
}

/// A rule that is about a name, and its policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleMatch<'a> {
    /// Where the rule stands.
    pub policy: &'a GrantedPolicy,
    /// The rule.
    pub rule: Rule,
}

impl Grant {
    /// That of a token without policies.
    pub fn empty(accessor: AclId) -> Grant {
        Grant { accessor, expires: None, changed: 0, policies: Vec::new() }
    }

    /// The rules of all policies.
    pub(super) fn rules(&self) -> Result<Vec<RuleMatch<'_>>, RulesError> {
        let mut all = Vec::new();
        for policy in &self.policies {
            // Whether unknown words are allowed was decided when the policy was written.
            all.extend(parse_rules(&policy.rules, UnknownWords::Ignored)?.into_iter().map(|rule| RuleMatch { policy, rule }));
        }
        Ok(all)
    }

    /// The rules that are about `name` of `resource`. The first one decides.
    pub fn matches(&self, resource: Resource, name: &str) -> Result<Vec<RuleMatch<'_>>, RulesError> {
        let rules = self.rules()?;
        let implied = implied(rules.iter().map(|found| &found.rule));
        let about = |spell: fn(&str) -> String| {
            let is_about = |found: &&RuleMatch<'_>| {
                Rule { name: spell(&found.rule.name), ..found.rule.clone() }.covers(&spell(name))
                    && implied(&found.rule).iter().any(|rule| rule.resource == resource)
            };
            let mut matches: Vec<RuleMatch<'_>> = rules.iter().filter(is_about).cloned().collect();
            matches.sort_by_key(|RuleMatch { rule, .. }| Reverse((rule.scope, rule.name.len(), rule.disposition)));
            matches
        };
        let mut matches = about(str::to_owned);
        // A rule for another spelling decides if it allows less.
        let withholds = |other: &RuleMatch<'_>| match (other.rule.disposition, matches.first().map(|first| first.rule.disposition)) {
            (other, Some(Disposition::Allow(given))) => !other.allows(given),
            (other, first) => other == Disposition::Deny && first.is_none(),
        };
        if let Some(other) = about(lower_case).into_iter().next().filter(|other| resource.ignores_case() && withholds(other)) {
            matches.retain(|found| *found != other);
            matches.insert(0, other);
        }
        Ok(matches)
    }
}
