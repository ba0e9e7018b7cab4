//! The model of a token's permissions, with the default policy `deny`. It reads rules in JSON only.

use super::AclModel;
use crate::api::PRIMARY;
use muster_acl::{GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, PolicyTemplate};
use muster_state::acl::AclLinks;
use serde_json::Value;

/// What a rule grants. Of two rules for one name, the later level wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessLevel {
    /// `read`.
    Read,
    /// `write`, which includes `read`.
    Write,
    /// `deny`.
    Deny,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ModelRule {
    resource: String,
    name: String,
    is_exact: bool,
    level: AccessLevel,
}

/// The rules of one token.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Permissions(Vec<ModelRule>);

const RESOURCES: [&str; 10] = [
    "acl", "agent", "event", "key", "keyring", "node", "operator", "query", "service", "session",
];

impl Permissions {
    /// The permissions of a management token, and of everyone where ACLs are off.
    pub fn all() -> Permissions {
        let mut all = Permissions::default();
        all.grant_everything(AccessLevel::Write);
        all
    }

    /// Whether `name` may be read.
    pub fn reads(&self, resource: &str, name: &str) -> bool {
        self.allows(resource, name, AccessLevel::Read)
    }

    /// Whether `name` may be written.
    pub fn writes(&self, resource: &str, name: &str) -> bool {
        self.allows(resource, name, AccessLevel::Write)
    }

    /// Whether every key with this prefix may be written.
    pub fn writes_tree(&self, prefix: &str) -> bool {
        let below = self
            .0
            .iter()
            .filter(|rule| rule.resource == "key" && rule.name.starts_with(prefix));
        let mut places = below
            .map(|rule| (&*rule.name, rule.is_exact))
            .chain([(prefix, false)]);
        places.all(|(name, is_exact)| self.level("key", name, is_exact) == Some(AccessLevel::Write))
    }

    /// Only keys are case-sensitive. For other names both spellings must be allowed.
    fn allows(&self, resource: &str, name: &str, wanted: AccessLevel) -> bool {
        let allows = |name: &str| {
            self.level(resource, name, true)
                .is_some_and(|level| level != AccessLevel::Deny && level >= wanted)
        };
        allows(name) && (resource == "key" || allows(&name.to_lowercase()))
    }

    /// An exact rule beats a prefix, and a longer prefix a shorter one.
    fn level(&self, resource: &str, name: &str, with_exact: bool) -> Option<AccessLevel> {
        let applies = |rule: &&ModelRule| {
            if rule.is_exact {
                with_exact && rule.name == name
            } else {
                name.starts_with(&rule.name)
            }
        };
        let rules = self
            .0
            .iter()
            .filter(|rule| rule.resource == resource)
            .filter(applies);
        rules
            .max_by_key(|rule| (rule.is_exact, rule.name.len(), rule.level))
            .map(|rule| rule.level)
    }

    fn grant(&mut self, word: &str, name: &str, level: AccessLevel) {
        let (resource, is_exact) = word
            .strip_suffix("_prefix")
            .map_or((word, !name.is_empty()), |resource| (resource, false));
        self.0.push(ModelRule {
            resource: resource.to_owned(),
            name: name.to_owned(),
            is_exact,
            level,
        });
    }

    fn grant_everything(&mut self, level: AccessLevel) {
        RESOURCES
            .into_iter()
            .for_each(|resource| self.grant(resource, "", level));
    }

    fn grant_rules(&mut self, text: &str) {
        let level = |word: &Value| match word.as_str() {
            Some("read") => AccessLevel::Read,
            Some("write") => AccessLevel::Write,
            _ => AccessLevel::Deny,
        };
        for (word, rules) in
            serde_json::from_str::<serde_json::Map<String, Value>>(text).unwrap_or_default()
        {
            match rules.as_object() {
                Some(named) => named
                    .iter()
                    .for_each(|(name, rule)| self.grant(&word, name, level(&rule["policy"]))),
                None => self.grant(&word, "", level(&rules)),
            }
        }
    }

    fn grant_links(&mut self, acl: &AclModel, links: &AclLinks, datacenter: &str) {
        let applies = |datacenters: &[String]| {
            datacenters.is_empty() || datacenters.iter().any(|name| name == datacenter)
        };
        for (id, policy) in links
            .policies
            .iter()
            .filter_map(|link| acl.policies.get_key_value(&link.id?))
        {
            match *id {
                GLOBAL_MANAGEMENT => self.grant_everything(AccessLevel::Write),
                GLOBAL_READ_ONLY => self.grant_everything(AccessLevel::Read),
                _ if applies(&policy.spec.datacenters) => self.grant_rules(&policy.spec.rules),
                _ => {}
            }
        }
        for identity in links
            .identities
            .iter()
            .filter(|identity| applies(&identity.datacenters))
        {
            self.grant("service_prefix", "", AccessLevel::Read);
            if identity.template == PolicyTemplate::Node {
                self.grant("node", &identity.name, AccessLevel::Write);
            } else {
                self.grant("service", &identity.name, AccessLevel::Write);
                self.grant("node_prefix", "", AccessLevel::Read);
            }
        }
        for role in links
            .roles
            .iter()
            .filter_map(|link| acl.roles.get(&link.id?))
        {
            self.grant_links(acl, &role.spec.links, datacenter);
        }
    }
}

impl AclModel {
    /// The permissions in `datacenter` of a secret of the primary; `None` if there is no such token.
    pub fn permissions(&self, secret: &str, datacenter: &str) -> Option<Permissions> {
        let mut permissions = Permissions::default();
        match self.token_of(secret) {
            Some((_, token)) if token.spec.local && datacenter != PRIMARY => {
                return self.permissions("anonymous", datacenter);
            }
            Some((_, token)) => permissions.grant_links(self, &token.spec.links, datacenter),
            None if secret == "anonymous" => {}
            None => return None,
        }
        Some(permissions)
    }
}
