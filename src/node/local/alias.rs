//! Alias checks, which mirror the health of another service or node.

use super::effects::Effects;
use super::registry::Local;
use super::view::{Embedding, LocalCheck, RegistrationOrigin};
use imbl::OrdMap;
use muster_acl::{Resource, Rights};
use muster_health::{self as health, CheckResult};
use muster_model::{CheckDefinition, CheckStatus, NodeName, Probe, Secret};
use muster_state::checks::Check;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The target of an alias check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AliasTarget {
    /// A local service, or the local node. The registry itself reports its health to the check runner.
    Here {
        /// The service's ID; empty for the node.
        service: Arc<str>,
    },
    /// A target on another node, which must be read from the catalog.
    Elsewhere {
        /// The node's name.
        node: String,
        /// The service's id; empty for the node itself.
        service: String,
    },
}

/// The target of a check on `node`, if it is an alias.
pub fn alias_target(probe: &Probe, node: &NodeName) -> Option<AliasTarget> {
    let Probe::Alias { node: of, service } = probe else {
        return None;
    };
    let here = of.is_empty() || of.to_lowercase() == node.as_str().to_lowercase();
    Some(match here {
        true => AliasTarget::Here {
            service: service.as_str().into(),
        },
        false => AliasTarget::Elsewhere {
            node: of.clone(),
            service: service.clone(),
        },
    })
}

/// The health of a remote service, or of its node if `service` is empty, from the node's catalog rows. `instances` are
/// the IDs of its services. `serfHealth` counts, so anything on a failed node is critical.
pub fn verdict_of_rows<'a>(
    node: &str,
    service: &str,
    instances: impl IntoIterator<Item = &'a str>,
    checks: &[Arc<Check>],
) -> CheckResult {
    if !service.is_empty() && !instances.into_iter().any(|id| id == service) {
        return missing(node, service);
    }
    let concerns =
        |check: &&Arc<Check>| check.service_id().is_empty() || check.service_id() == service;
    let stands = |check: &Arc<Check>| {
        CheckStatus::parse(check.status().as_str()).unwrap_or(CheckStatus::Critical)
    };
    worst(
        checks
            .iter()
            .filter(concerns)
            .map(|check| (stands(check), check.name(), check.output())),
    )
}

/// The result of the first check with the worst status.
fn worst<'a>(checks: impl Iterator<Item = (CheckStatus, &'a str, &'a str)>) -> CheckResult {
    let worst = checks.reduce(|a, b| if b.0 > a.0 { b } else { a });
    let (status, output) = match worst {
        None => (CheckStatus::Passing, "No checks found.".to_owned()),
        Some((CheckStatus::Passing, ..)) => {
            (CheckStatus::Passing, "All checks passing.".to_owned())
        }
        Some((status, name, output)) => (status, format!("Check {name:?} is {status}: {output}")),
    };
    CheckResult { status, output }
}

fn missing(node: &str, service: &str) -> CheckResult {
    CheckResult {
        status: CheckStatus::Critical,
        output: format!("Service {service} is not registered on node {node}"),
    }
}

impl Local {
    /// The local service that a check aliases; empty for the node.
    pub(super) fn followed(&self, definition: &CheckDefinition) -> Option<Arc<str>> {
        match alias_target(&definition.probe, &self.settings.node)? {
            AliasTarget::Here { service } => Some(service),
            AliasTarget::Elsewhere { .. } => None,
        }
    }

    /// Re-evaluates the aliases affected by a change to the checks of `service`, or of the node if it is empty.
    pub(super) fn retarget(&self, service: &str, effects: &mut Effects) {
        if self.aliases.is_empty() {
            return;
        }
        let mut seen: BTreeSet<Arc<str>> = BTreeSet::new();
        let mut changed: Vec<Arc<str>> = vec![service.into()];
        while let Some(service) = changed.pop() {
            // A node check affects every service on the node.
            let targets: Vec<&Arc<str>> = if service.is_empty() {
                self.aliases.keys().collect()
            } else {
                vec![&service]
            };
            for alias in targets
                .into_iter()
                .filter_map(|target| self.aliases.get(target))
                .flatten()
            {
                if seen.insert(alias.clone()) {
                    self.target(alias, effects);
                    changed.extend(
                        self.view
                            .checks
                            .get(alias)
                            .map(|check| check.definition.service_id.as_str().into()),
                    );
                }
            }
        }
    }

    /// Reports a local target's health to its alias check. Remote targets are skipped.
    pub(super) fn target(&self, alias: &Arc<str>, effects: &mut Effects) {
        let Some(check) = self.view.any_check(alias) else {
            return;
        };
        if let Some(target) = self.followed(&check.definition) {
            let verdict = self.verdict_of(alias, &target);
            effects.health.push(health::HealthInput::Target {
                check: alias.clone(),
                verdict,
            });
        }
    }

    /// The token that authorizes an alias check; `None` if it is unrestricted.
    fn token_of(&self, alias: &LocalCheck) -> Option<Option<Secret>> {
        let service = self
            .view
            .services
            .get(alias.definition.service_id.as_str())
            .filter(|_| alias.embedding == Embedding::InService);
        let token =
            || Secret::given(&alias.definition.token).or_else(|| Secret::given(&service?.token));
        (alias.origin == RegistrationOrigin::Api).then(token)
    }

    /// The tokens whose permissions [`authorize_aliases`](Local::authorize_aliases) needs.
    pub fn alias_tokens(&self) -> BTreeSet<Option<Secret>> {
        self.aliases
            .values()
            .flatten()
            .filter_map(|alias| self.token_of(self.view.any_check(alias)?))
            .collect()
    }

    /// Applies the current permissions of those tokens. Targets and tokens can change long after registration.
    pub fn authorize_aliases(
        &mut self,
        has_acls: bool,
        rights: OrdMap<Option<Secret>, Rights>,
    ) -> Effects {
        let (mut effects, known) = (Effects::default(), &self.alias_rights);
        let is_known = |(token, rights): (&Option<Secret>, &Rights)| {
            known
                .get(token)
                .is_some_and(|known| known.is_same_as(rights))
        };
        if has_acls != self.settings.has_acls
            || rights.len() != known.len()
            || !rights.iter().all(is_known)
        {
            (self.settings.has_acls, self.alias_rights) = (has_acls, rights);
            self.retarget("", &mut effects);
        }
        effects
    }

    /// A target's health: the worst of all checks reachable from it. Aliases are resolved to their own targets, so that
    /// a cycle cannot keep itself critical.
    ///
    /// A target that the alias's token may not read counts as missing. Other hidden checks count, but without name and
    /// output. So do all checks while the token is unresolved: an ACL outage must not make a service critical.
    fn verdict_of(&self, alias: &str, target: &Arc<str>) -> CheckResult {
        let token = self
            .view
            .any_check(alias)
            .and_then(|alias| self.token_of(alias))
            .filter(|_| self.settings.has_acls);
        let rights = token.map_or(Some(&Rights::UNRESTRICTED), |token| {
            self.alias_rights.get(&token)
        });
        let reads = |owner: &str| match self.view.services.get(owner) {
            Some(service) => {
                rights.map(|rights| rights.allows(Resource::Service.read(), &service.spec.name))
            }
            None => rights
                .map(|rights| rights.allows(Resource::Node.read(), self.settings.node.as_str())),
        };
        if !target.is_empty() && reads(target) == Some(false) {
            return missing(self.settings.node.as_str(), target);
        }
        let mut seen: BTreeSet<Arc<str>> = BTreeSet::new();
        let mut found = Vec::new();
        let mut targets: Vec<Arc<str>> = vec![target.clone(), "".into()];
        while let Some(service) = targets.pop() {
            if !seen.insert(service.clone()) {
                continue;
            }
            if !service.is_empty() && !self.view.services.contains_key(&service) {
                return missing(self.settings.node.as_str(), &service);
            }
            for id in self
                .owned
                .get(&service)
                .into_iter()
                .flatten()
                .filter(|id| ***id != *alias)
            {
                let Some(check) = self.view.checks.get(id) else {
                    continue;
                };
                match self.followed(&check.definition) {
                    Some(further) => targets.push(further),
                    None => found.push(check),
                }
            }
        }
        worst(
            found
                .into_iter()
                .map(|check| match reads(&check.definition.service_id) {
                    Some(true) => (
                        check.status,
                        check.definition.name.as_str(),
                        check.output.as_str(),
                    ),
                    Some(false) | None => (
                        check.status,
                        Secret::HIDDEN,
                        "the token of this alias check may not read it",
                    ),
                }),
        )
    }
}
