//! The resolved policies of one token in one datacenter. Sent to client agents; contains no secret.

use super::authorizer::{implied, lower_case};
use super::permission::Resource;
use super::rules::{Disposition, Rule, RulesError, UnknownWords, parse_rules};
use muster_model::heap_size_by_fields;
use muster_model::{AclId, Index, Timestamp};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::sync::Arc;

/// A token's policies, with its roles and templates resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The token's public ID.
    pub accessor: AclId,
    /// `None` if the token never expires.
    pub expires: Option<Timestamp>,
    /// Index of the last change to its policies; 0 if unchanged since the token was created.
    pub changed: Index,
    /// Linked directly, through roles or through templates.
    pub policies: Vec<GrantedPolicy>,
}

/// One policy of a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedPolicy {
    /// Its name, or that of its template.
    pub name: String,
    /// The role it is inherited from; `None` if linked directly.
    pub role: Option<String>,
    /// The source text, in HCL or JSON.
    pub rules: Arc<str>,
}

/// A rule that matches a name, with its policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleMatch<'a> {
    /// The policy that contains the rule.
    pub policy: &'a GrantedPolicy,
    /// The matching rule.
    pub rule: Rule,
}

impl Grant {
    /// The grant of a token without policies.
    pub fn empty(accessor: AclId) -> Grant {
        Grant {
            accessor,
            expires: None,
            changed: 0,
            policies: Vec::new(),
        }
    }

    /// The rules of all policies.
    pub(super) fn rules(&self) -> Result<Vec<RuleMatch<'_>>, RulesError> {
        let mut all = Vec::new();
        for policy in &self.policies {
            // Unknown keywords were accepted or rejected when the policy was written.
            all.extend(
                parse_rules(&policy.rules, UnknownWords::Ignored)?
                    .into_iter()
                    .map(|rule| RuleMatch { policy, rule }),
            );
        }
        Ok(all)
    }

    /// The rules that match `name` of `resource`, by precedence. The first one decides.
    pub fn matches(
        &self,
        resource: Resource,
        name: &str,
    ) -> Result<Vec<RuleMatch<'_>>, RulesError> {
        let rules = self.rules()?;
        let implied = implied(rules.iter().map(|found| &found.rule));
        let about = |spell: fn(&str) -> String| {
            let is_about = |found: &&RuleMatch<'_>| {
                Rule {
                    name: spell(&found.rule.name),
                    ..found.rule.clone()
                }
                .covers(&spell(name))
                    && implied(&found.rule)
                        .iter()
                        .any(|rule| rule.resource == resource)
            };
            let mut matches: Vec<RuleMatch<'_>> = rules.iter().filter(is_about).cloned().collect();
            matches.sort_by_key(|RuleMatch { rule, .. }| {
                Reverse((rule.scope, rule.name.len(), rule.disposition))
            });
            matches
        };
        let mut matches = about(str::to_owned);
        // A rule that differs only in case wins if it is more restrictive.
        let withholds = |other: &RuleMatch<'_>| match (
            other.rule.disposition,
            matches.first().map(|first| first.rule.disposition),
        ) {
            (other, Some(Disposition::Allow(given))) => !other.allows(given),
            (other, first) => other == Disposition::Deny && first.is_none(),
        };
        if let Some(other) = about(lower_case)
            .into_iter()
            .next()
            .filter(|other| resource.ignores_case() && withholds(other))
        {
            matches.retain(|found| *found != other);
            matches.insert(0, other);
        }
        Ok(matches)
    }
}

heap_size_by_fields!(Grant { policies; accessor, expires, changed });
// Grants share the text of a policy, which is charged where it is compiled.
heap_size_by_fields!(GrantedPolicy { name, role; rules });
