//! JSON responses, in Consul's field order. Empty lists are left out.

use base64::prelude::{BASE64_STANDARD, Engine};
use muster_acl::{Grant, Permission, PolicyTemplate, Rights, RulesError};
use muster_config::DefaultPolicy;
use muster_model::Timestamp;
use muster_state::acl::{AclLink, AclLinks, AclRow, TemplatedPolicy};
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::json;
use std::sync::Arc;

/// A token, policy or role.
#[derive(Debug, Clone, Copy)]
pub enum AclShape<'a> {
    /// The full object, as returned by reads and writes.
    Whole(&'a AclRow),
    /// A list entry; policies omit their rules.
    Listed(&'a AclRow),
    /// The first management token, whose secret old clients look for in `ID`.
    Bootstrap(&'a AclRow),
}

impl Serialize for AclShape<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.write(to.serialize_map(None)?, None)
    }
}

impl AclShape<'_> {
    /// `method` is the auth method of a login's token.
    pub(super) fn write<M: SerializeMap>(
        self,
        mut map: M,
        method: Option<&str>,
    ) -> Result<M::Ok, M::Error> {
        let (AclShape::Whole(row) | AclShape::Listed(row) | AclShape::Bootstrap(row)) = self;
        let version = match row {
            AclRow::Token(token) => {
                if let AclShape::Bootstrap(_) = self {
                    map.serialize_entry("ID", &token.secret)?;
                }
                let spelling = token.spec.spelling.clone();
                map.serialize_entry(
                    "AccessorID",
                    &spelling
                        .accessor
                        .unwrap_or_else(|| token.accessor.to_string()),
                )?;
                map.serialize_entry("SecretID", &token.secret)?;
                map.serialize_entry("Description", &token.spec.description)?;
                links(&mut map, &token.spec.links)?;
                map.serialize_entry("Local", &token.spec.local)?;
                if let Some(method) = method {
                    map.serialize_entry("AuthMethod", method)?;
                }
                if let Some(at) = token.spec.expires {
                    map.serialize_entry(
                        "ExpirationTime",
                        &spelling.expires.unwrap_or_else(|| at.rfc3339()),
                    )?;
                }
                // A legacy token from Consul has none, which Go shows as the year 1.
                let created = if token.created.as_unix_nanos() == 0 {
                    "0001-01-01T00:00:00Z".to_owned()
                } else {
                    token.created.rfc3339()
                };
                map.serialize_entry("CreateTime", &created)?;
                token.version
            }
            AclRow::Policy(policy) => {
                map.serialize_entry("ID", &policy.id.to_string())?;
                map.serialize_entry("Name", &policy.spec.name)?;
                map.serialize_entry("Description", &policy.spec.description)?;
                if let AclShape::Whole(_) = self {
                    map.serialize_entry("Rules", &policy.spec.rules)?;
                }
                match self {
                    AclShape::Listed(_) if policy.spec.sent_empty.contains("Datacenters") => {
                        map.serialize_entry("Datacenters", &policy.spec.datacenters)?
                    }
                    AclShape::Listed(_) if policy.spec.datacenters.is_empty() => {
                        map.serialize_entry("Datacenters", &())?
                    }
                    _ => list(&mut map, "Datacenters", &policy.spec.datacenters)?,
                }
                policy.version
            }
            AclRow::Role(role) => {
                map.serialize_entry("ID", &role.id.to_string())?;
                map.serialize_entry("Name", &role.spec.name)?;
                map.serialize_entry("Description", &role.spec.description)?;
                links(&mut map, &role.spec.links)?;
                role.version
            }
        };
        map.serialize_entry("Hash", &BASE64_STANDARD.encode(version.hash))?;
        map.serialize_entry("CreateIndex", &version.create_index)?;
        map.serialize_entry("ModifyIndex", &version.modify_index)?;
        map.end()
    }
}

fn list<M: SerializeMap, T: Serialize>(
    map: &mut M,
    name: &str,
    items: impl IntoIterator<Item = T>,
) -> Result<(), M::Error> {
    let items: Vec<T> = items.into_iter().collect();
    if items.is_empty() {
        Ok(())
    } else {
        map.serialize_entry(name, &items)
    }
}

fn links<M: SerializeMap>(map: &mut M, links: &AclLinks) -> Result<(), M::Error> {
    let link = |link: &AclLink| json!({"ID": link.id.map(|id| id.to_string()), "Name": link.name});
    let identities = |template| {
        links
            .identities
            .iter()
            .filter(move |one| one.template == template)
    };
    list(map, "Policies", links.policies.iter().map(link))?;
    list(map, "Roles", links.roles.iter().map(link))?;
    list(
        map,
        "ServiceIdentities",
        identities(PolicyTemplate::Service).map(IdentityShape::Service),
    )?;
    list(
        map,
        "NodeIdentities",
        identities(PolicyTemplate::Node).map(IdentityShape::Node),
    )?;
    list(
        map,
        "TemplatedPolicies",
        links.templated.iter().map(IdentityShape::Templated),
    )
}

enum IdentityShape<'a> {
    Service(&'a TemplatedPolicy),
    Node(&'a TemplatedPolicy),
    Templated(&'a TemplatedPolicy),
}

impl Serialize for IdentityShape<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        match self {
            IdentityShape::Service(one) => {
                map.serialize_entry("ServiceName", &one.name)?;
                list(&mut map, "Datacenters", &one.datacenters)?;
            }
            IdentityShape::Node(one) => {
                map.serialize_entry("NodeName", &one.name)?;
                map.serialize_entry("Datacenter", &one.datacenters.first())?;
            }
            IdentityShape::Templated(one) => {
                map.serialize_entry("TemplateName", one.template.name())?;
                if one.template.takes_name() {
                    map.serialize_entry("TemplateVariables", &json!({"name": one.name}))?;
                }
                list(&mut map, "Datacenters", &one.datacenters)?;
            }
        }
        map.end()
    }
}

/// A policy template.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TemplateShape {
    template_name: &'static str,
    schema: &'static str,
    template: String,
    description: &'static str,
}

impl From<PolicyTemplate> for TemplateShape {
    fn from(template: PolicyTemplate) -> TemplateShape {
        let with_name = r#"{"type":"object","properties":{"name":{"type":"string","minLength":1}},"required":["name"]}"#;
        let schema = if template.takes_name() { with_name } else { "" };
        TemplateShape {
            template_name: template.name(),
            schema,
            template: template.text(),
            description: template.description(),
        }
    }
}

/// `/v1/acl/replication`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReplicationShape {
    /// Whether this is a secondary with ACLs.
    pub enabled: bool,
    /// Whether the leader is replicating, or trying to.
    pub running: bool,
    /// The primary datacenter.
    pub source_datacenter: String,
    /// `tokens`, which includes policies and roles.
    pub replication_type: String,
    /// The primary's index up to which policies are replicated.
    pub replicated_index: u64,
    /// The primary's index up to which roles are replicated.
    pub replicated_role_index: u64,
    /// The primary's index up to which tokens are replicated.
    pub replicated_token_index: u64,
    /// Time of the last successful replication round.
    pub last_success: String,
    /// When an attempt last failed.
    pub last_error: String,
    /// The last error; cleared by the next success.
    pub last_error_message: Option<String>,
    /// The time since the last success.
    pub lag_seconds: Option<u64>,
}

impl ReplicationShape {
    /// The status of a datacenter that does not replicate.
    pub fn of_primary() -> ReplicationShape {
        let never = "0001-01-01T00:00:00Z";
        ReplicationShape {
            last_success: never.to_owned(),
            last_error: never.to_owned(),
            ..ReplicationShape::default()
        }
    }

    /// Omits empty fields. The struct cannot skip them through serde, because it is also sent in RPCs.
    pub fn to_json(&self) -> serde_json::Value {
        let mut fields = serde_json::to_value(self).unwrap_or_default();
        fields
            .as_object_mut()
            .into_iter()
            .for_each(|fields| fields.retain(|_, value| !value.is_null()));
        fields
    }
}

/// `/v1/acl/why`: whether a token has a permission, and which rule says so.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Explanation {
    /// The token's accessor ID.
    #[serde(rename = "AccessorID")]
    pub accessor: String,
    /// The permission checked, such as `key:write`.
    pub permission: String,
    /// The resource name checked.
    pub name: String,
    /// The decision.
    pub allowed: bool,
    /// A human-readable reason for the decision.
    pub reason: String,
    /// The token's policies in this datacenter.
    pub policies: Vec<ExplainedPolicy>,
    /// The matching rules, by precedence. The first one decides.
    pub rules: Vec<ExplainedPolicy>,
}

/// A policy of an [`Explanation`], or one rule of it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExplainedPolicy {
    /// The policy's name.
    pub policy: String,
    /// The role it is inherited from, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The rule as HCL; `None` for a whole policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
}

/// A hint at an exact rule for a folder of `name`, which no rule matches.
fn mistaken_prefix(
    grant: &Grant,
    permission: Permission,
    name: &str,
) -> Result<Option<String>, RulesError> {
    const MAX_FOLDERS: usize = 8;

    for (end, _) in name.match_indices('/').take(MAX_FOLDERS) {
        if let Some(found) = grant.matches(permission.resource, &name[..=end])?.first() {
            return Ok(Some(format!(
                ". Policy \"{}\" says {}, which matches only that exact name: use a _prefix rule for the names below it",
                found.policy.name, found.rule
            )));
        }
    }
    Ok(None)
}

impl Explanation {
    /// Explains a decision, using the same authorizer as real requests.
    pub fn of(
        grant: &Arc<Grant>,
        default: DefaultPolicy,
        now: Timestamp,
        permission: Permission,
        name: &str,
    ) -> Result<Explanation, RulesError> {
        let matches = grant.matches(permission.resource, name)?;
        let rights = Rights::of(grant.clone(), default).unexpired(|| now);
        let allowed = rights
            .as_ref()
            .is_ok_and(|rights| rights.allows(permission, name));
        let mut reason = match (&rights, matches.first()) {
            (Err(expired), _) => expired.to_string(),
            (Ok(_), Some(first)) => format!("policy \"{}\" says {}", first.policy.name, first.rule),
            (Ok(_), None) if !allowed && default == DefaultPolicy::Allow => {
                "no rule matches, and no default policy allows this".to_owned()
            }
            (Ok(_), None) => format!(
                "no rule matches, and the default policy is \"{}\"",
                default.as_str()
            ),
        };
        if rights.is_ok() && !allowed && matches.is_empty() {
            reason.extend(mistaken_prefix(grant, permission, name)?);
        }

        let explained = |of: &muster_acl::GrantedPolicy, rule| ExplainedPolicy {
            policy: of.name.clone(),
            role: of.role.clone(),
            rule,
        };
        Ok(Explanation {
            accessor: grant.accessor.to_string(),
            permission: permission.to_string(),
            name: name.to_owned(),
            allowed,
            reason,
            policies: grant
                .policies
                .iter()
                .map(|policy| explained(policy, None))
                .collect(),
            rules: matches
                .iter()
                .map(|found| explained(found.policy, Some(found.rule.to_string())))
                .collect(),
        })
    }
}
