//! Links from tokens and roles: validated on write, resolved on use.

use super::AclTables;
use super::rows::{AclLinks, AclToken, TemplatedPolicy};
use muster_acl::{Grant, GrantedPolicy, PolicyTemplate};
use muster_model::{Datacenter, Index, quote};

/// Limit on the policies, roles and identities of one token or role. Each is compiled wherever the token is used.
const MAX_LINKS: usize = 1_024;

impl AclTables {
    /// `links` as shown to clients: with current names, and without deleted targets.
    pub fn current(&self, links: &AclLinks) -> AclLinks {
        AclLinks {
            policies: self.policies.current(&links.policies),
            roles: self.roles.current(&links.roles),
            ..links.clone()
        }
    }

    /// The last index at which [`current`](AclTables::current) may have changed for `links`.
    pub fn links_changed(&self, links: &AclLinks) -> Index {
        let policies = links.policies.iter().map(|link| {
            self.policies
                .find(link)
                .map(|policy| policy.version.modify_index)
        });
        let roles = links
            .roles
            .iter()
            .map(|link| self.roles.find(link).map(|role| role.version.modify_index));
        policies
            .chain(roles)
            .map(|index| index.unwrap_or(self.marks.unlinked))
            .max()
            .unwrap_or(0)
    }

    /// The IDs of the policies and roles that `links` lead to. `None` if a change of any other may matter too, because
    /// a link has only a name, or its row is gone.
    pub fn linked_ids(&self, links: &AclLinks) -> Option<Vec<muster_model::AclId>> {
        let mut ids = Vec::new();
        for link in &links.policies {
            self.policies.find(link)?;
            ids.push(link.id?);
        }
        for link in &links.roles {
            let role = self.roles.find(link)?;
            ids.push(link.id?);

            for link in &role.spec.links.policies {
                self.policies.find(link)?;
                ids.push(link.id?);
            }
        }
        Some(ids)
    }

    /// The permissions of `token` in `datacenter`.
    pub fn grant(&self, token: &AclToken, datacenter: &Datacenter) -> Grant {
        let mut grant = Grant {
            expires: token.spec.expires,
            changed: token.version.modify_index,
            ..Grant::empty(token.accessor)
        };
        self.follow(&token.spec.links, None, datacenter, &mut grant);
        for role in token
            .spec
            .links
            .roles
            .iter()
            .map(|link| self.roles.find(link))
        {
            grant.changed = grant
                .changed
                .max(role.map_or(self.marks.unlinked, |role| role.version.modify_index));
            if let Some(role) = role {
                self.follow(
                    &role.spec.links,
                    Some(&role.spec.name),
                    datacenter,
                    &mut grant,
                );
            }
        }
        if grant.changed <= token.version.create_index {
            grant.changed = 0;
        }
        grant
    }

    fn follow(
        &self,
        links: &AclLinks,
        role: Option<&String>,
        datacenter: &Datacenter,
        grant: &mut Grant,
    ) {
        let holds_here = |datacenters: &[String]| {
            datacenters.is_empty() || datacenters.iter().any(|name| name == datacenter.as_str())
        };
        for policy in links.policies.iter().map(|link| self.policies.find(link)) {
            grant.changed = grant
                .changed
                .max(policy.map_or(self.marks.unlinked, |policy| policy.version.modify_index));
            if let Some(spec) = policy
                .map(|policy| &policy.spec)
                .filter(|spec| holds_here(&spec.datacenters))
            {
                grant.policies.push(GrantedPolicy {
                    name: spec.name.clone(),
                    role: role.cloned(),
                    rules: spec.rules.clone(),
                });
            }
        }
        for one in links
            .identities
            .iter()
            .chain(&links.templated)
            .filter(|one| holds_here(&one.datacenters))
        {
            let name = format!("{} {}", one.template.name(), one.name)
                .trim_end()
                .to_owned();
            grant.policies.push(GrantedPolicy {
                name,
                role: role.cloned(),
                rules: one.template.rules(&one.name).into(),
            });
        }
    }

    /// Validates `links` of an `owner` ("token" or "role") and returns the stored form: by ID, without duplicates.
    pub(super) fn checked(&self, links: &AclLinks, owner: &str) -> Result<AclLinks, String> {
        let count = links.policies.len()
            + links.roles.len()
            + links.identities.len()
            + links.templated.len();
        if count > MAX_LINKS {
            return Err(format!(
                "this {owner} has {count} policies, roles and identities, the most are {MAX_LINKS}"
            ));
        }
        for one in &links.identities {
            let kind = if one.template == PolicyTemplate::Node {
                "Node"
            } else {
                "Service"
            };
            if one.name.is_empty() {
                return Err(format!(
                    "{kind} identity is missing the {} name field on this {owner}",
                    kind.to_lowercase()
                ));
            }
            if one.template == PolicyTemplate::Node && one.datacenters.is_empty() {
                return Err(format!(
                    "Node identity is missing the datacenter field on this {owner}"
                ));
            }
            one.template.check_name(&one.name).map_err(|rule| {
                format!(
                    "{kind} identity {} has an invalid name. {rule}",
                    quote(&one.name)
                )
            })?;
        }
        for TemplatedPolicy { template, name, .. } in &links.templated {
            let invalid = |rule| {
                format!(
                    "Templated policy \"{}\" has the invalid name {}. {rule}",
                    template.name(),
                    quote(name)
                )
            };
            template.check_name(name).map_err(invalid)?;
        }
        Ok(AclLinks {
            policies: self.policies.resolve(&links.policies)?,
            roles: self.roles.resolve(&links.roles)?,
            identities: once_each(&links.identities),
            templated: once_each(&links.templated),
        })
    }
}

/// Deduplicates in order: tools such as Terraform compare what they read with what they wrote.
fn once_each(policies: &[TemplatedPolicy]) -> Vec<TemplatedPolicy> {
    let mut seen = std::collections::BTreeSet::new();
    policies
        .iter()
        .filter(|one| seen.insert(*one))
        .cloned()
        .collect()
}
