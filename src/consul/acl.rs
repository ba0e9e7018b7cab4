//! ACL rows in Consul's form. What cannot be read is an error, since leaving it out could drop a `deny`.

use super::record::{ConsulRow, compact, merged};
use muster_acl::{
    GLOBAL_MANAGEMENT, PolicyTemplate, UnknownWords, parse_rules, translate_legacy_rules,
};
use muster_api::from_base64;
use muster_config::parse_hcl_or_json;
use muster_model::{AclId, Secret, Timestamp, duration, quote, sha256};
use muster_state::acl::{
    AclLink, AclLinks, AclPolicy, AclRole, AclRow, AclToken, AclVersion, AuthEntry, AuthMethodSpec,
    AuthRow, BindType, BindingRuleSpec, PolicySpec, RoleSpec, TemplatedPolicy, TokenSpec,
};
use serde_json::{Value, json};
use std::sync::Arc;

fn read_version(row: ConsulRow<'_>) -> Result<AclVersion, String> {
    let [create_index, modify_index] = row.indexes()?;
    let hash = from_base64(row.text("Hash")?)
        .ok()
        .and_then(|hash| hash.try_into().ok());
    Ok(AclVersion {
        hash: hash.unwrap_or_else(|| sha256(&modify_index.to_be_bytes())),
        create_index,
        modify_index,
    })
}

/// A template's only variable. Snapshots spell it `Name`, and the HTTP API `name`.
fn read_variable(variables: ConsulRow<'_>) -> Result<Option<&str>, String> {
    Ok(variables
        .field::<Option<&str>>("Name")?
        .or(variables.field("name")?))
}

fn read_links(row: ConsulRow<'_>) -> Result<AclLinks, String> {
    let link = |one: ConsulRow<'_>| {
        Ok(AclLink {
            id: Some(one.id("ID", AclId::parse)?),
            name: one.field("Name")?,
        })
    };
    // The name becomes part of the template's rules.
    let templated = |template: PolicyTemplate, name: &str, datacenters| {
        let name = if template.takes_name() { name } else { "" };
        template.check_name(name).map_err(|rule| {
            format!(
                "{} has the invalid name {}. {rule}",
                template.name(),
                quote(name)
            )
        })?;
        Ok(TemplatedPolicy {
            template,
            name: name.to_owned(),
            datacenters,
        })
    };
    let services = row.child("ServiceIdentities").each(|one| {
        templated(
            PolicyTemplate::Service,
            one.text("ServiceName")?,
            one.field("Datacenters")?,
        )
    })?;
    let nodes = row.child("NodeIdentities").each(|one| {
        templated(
            PolicyTemplate::Node,
            one.text("NodeName")?,
            vec![one.field("Datacenter")?],
        )
    })?;
    Ok(AclLinks {
        policies: row.child("Policies").each(link)?,
        roles: row.child("Roles").each(link)?,
        identities: [services, nodes].concat(),
        templated: row.child("TemplatedPolicies").each(|one| {
            templated(
                PolicyTemplate::parse(one.text("TemplateName")?)?,
                read_variable(one.child("TemplateVariables"))?.unwrap_or_default(),
                one.field("Datacenters")?,
            )
        })?,
    })
}

/// All five lists, even empty ones.
pub fn links_json(links: &AclLinks) -> Value {
    let linked = |links: &[AclLink]| -> Value {
        links
            .iter()
            .map(|link| compact(json!({"ID": link.id.map(|id| id.to_string()), "Name": link.name})))
            .collect()
    };
    let of = |template| {
        links
            .identities
            .iter()
            .filter(move |one| one.template == template)
    };
    let services: Value = of(PolicyTemplate::Service)
        .map(|one| compact(json!({"ServiceName": one.name, "Datacenters": one.datacenters})))
        .collect();
    let nodes: Value = of(PolicyTemplate::Node)
        .map(|one| json!({"NodeName": one.name, "Datacenter": one.datacenters.first()}))
        .collect();
    let templated = links.templated.iter().map(|one| {
        let variables = one.template.takes_name().then(|| json!({"Name": one.name}));
        compact(json!({"TemplateName": one.template.name(), "TemplateVariables": variables, "Datacenters": one.datacenters}))
    });
    json!({
        "Policies": linked(&links.policies), "Roles": linked(&links.roles), "ServiceIdentities": services, "NodeIdentities": nodes,
        "TemplatedPolicies": templated.collect::<Value>(),
    })
}

/// Maps a legacy token's accessor to the ID of the policy with its rules, and back. The two must differ, because the
/// anonymous token has the ID of a built-in policy.
pub fn legacy_twin(id: AclId) -> AclId {
    AclId::from_u128(!id.as_u128())
}

/// Rules that no release can parse. A token with such a policy is denied everything.
const UNREADABLE_RULES: &str = "set aside by the migration: replace these rules {";

/// What stands in for a policy that cannot be read. Without it, its tokens could lose a `deny`.
pub fn denying_policy(row: ConsulRow<'_>) -> Result<Vec<AuthRow>, String> {
    let rules = row.text("Rules")?;
    let is_parsed = parse_rules(rules, UnknownWords::Ignored).is_ok();

    let policy = AclPolicy {
        id: row.id("ID", AclId::parse)?,
        spec: PolicySpec {
            name: row.field("Name")?,
            description: row.field("Description")?,
            rules: if is_parsed {
                format!("{rules}\n{UNREADABLE_RULES}").into()
            } else {
                rules.into()
            },
            ..PolicySpec::default()
        },
        version: read_version(row)?,
    };
    Ok(vec![AuthRow::Acl(AclRow::Policy(Arc::new(policy)), None)])
}

/// The same for a role, followed by the policy that it links.
pub fn denying_role(row: ConsulRow<'_>) -> Result<Vec<AuthRow>, String> {
    let id = row.id("ID", AclId::parse)?;
    let version = read_version(row)?;

    let policy = AclPolicy {
        id: legacy_twin(id),
        spec: PolicySpec {
            name: format!("set-aside-{id}"),
            rules: UNREADABLE_RULES.into(),
            ..PolicySpec::default()
        },
        version,
    };
    let spec = RoleSpec {
        name: row.field("Name")?,
        description: row.field("Description")?,
        links: AclLinks {
            policies: vec![policy.id.into()],
            ..AclLinks::default()
        },
    };

    let role = AclRow::Role(Arc::new(AclRole { id, spec, version }));
    Ok([role, AclRow::Policy(Arc::new(policy))]
        .map(|row| AuthRow::Acl(row, None))
        .into())
}

/// A token, followed by a policy if it is a legacy token with rules of its own.
pub fn read_token(row: ConsulRow<'_>) -> Result<Vec<AuthRow>, String> {
    let (secret, version) = (Secret::new(row.text("SecretID")?), read_version(row)?);
    let accessor = match row.text("AccessorID")? {
        // Consul assigns these to legacy tokens in the background.
        "" => AclId::from_random(
            *sha256(secret.digest())
                .first_chunk()
                .expect("a hash has 32 bytes"),
        ),
        _ => row.id("AccessorID", AclId::parse)?,
    };
    let (mut links, mut legacy) = (
        read_links(row).map_err(|why| format!("token {accessor}: {why}"))?,
        None,
    );
    if row.text("Type")? == "management" && links == AclLinks::default() {
        links.policies.push(GLOBAL_MANAGEMENT.into());
    } else if !row.text("Rules")?.is_empty() && links == AclLinks::default() {
        let rules = translate_legacy_rules(row.text("Rules")?, UnknownWords::Ignored)
            .map_err(|why| format!("token {accessor}: {why}"))?;
        let spec = PolicySpec {
            name: format!("legacy-{accessor}"),
            rules: rules.into(),
            ..PolicySpec::default()
        };
        legacy = Some(AuthRow::Acl(
            AclRow::Policy(Arc::new(AclPolicy {
                id: legacy_twin(accessor),
                spec,
                version,
            })),
            None,
        ));
        links.policies.push(legacy_twin(accessor).into());
    }
    let spec = TokenSpec {
        description: row.field("Description")?,
        links,
        local: row.field("Local")?,
        expires: row.time("ExpirationTime")?,
        ..TokenSpec::default()
    };
    let token = AclToken {
        accessor,
        secret,
        spec,
        created: row
            .time("CreateTime")?
            .unwrap_or(Timestamp::from_unix_nanos(0)),
        version,
    };
    let method = Some(row.field::<String>("AuthMethod")?).filter(|name| !name.is_empty());
    Ok([AuthRow::Acl(AclRow::Token(Arc::new(token)), method)]
        .into_iter()
        .chain(legacy)
        .collect())
}

/// Without its secret and times.
pub fn token_json(accessor: AclId, spec: &TokenSpec) -> Value {
    compact(merged(
        links_json(&spec.links),
        json!({"AccessorID": accessor.to_string(), "Description": spec.description, "Local": spec.local}),
    ))
}

/// Reads a policy. Rules that Muster cannot apply as Consul does are an error.
pub fn read_policy(row: ConsulRow<'_>) -> Result<Vec<AuthRow>, String> {
    let rules = row.text("Rules")?;
    let spec = PolicySpec {
        name: row.field("Name")?,
        description: row.field("Description")?,
        rules: rules.into(),
        datacenters: row.field("Datacenters")?,
        ..PolicySpec::default()
    };
    let policy = AclPolicy {
        id: row.id("ID", AclId::parse)?,
        spec,
        version: read_version(row)?,
    };
    let unreadable = |why: String| format!("policy {}: {why}", quote(&policy.spec.name));
    if !policy.is_built_in() {
        parse_rules(rules, UnknownWords::Ignored).map_err(|why| unreadable(why.to_string()))?;
        if row.field::<u64>("Syntax")? != 0 {
            return Err(unreadable("its Syntax must be 0".to_owned()));
        }
        // Only Consul Enterprise, whose rows have this field, applies the rules inside such a block.
        let is_scope = |word: &String| {
            ["namespace", "partition"].contains(&word.to_lowercase().trim_end_matches("_prefix"))
        };
        if let Some(word) = parse_hcl_or_json(rules)?
            .into_keys()
            .find(is_scope)
            .filter(|_| row.0.get("Namespace").is_some())
        {
            return Err(unreadable(format!(
                "Muster would ignore the rules inside {word}: move them to the top level"
            )));
        }
    }
    Ok(vec![AuthRow::Acl(AclRow::Policy(Arc::new(policy)), None)])
}

/// A policy as the body of a request to Consul.
pub fn policy_json(spec: &PolicySpec) -> Value {
    compact(
        json!({"Name": spec.name, "Description": spec.description, "Rules": *spec.rules, "Datacenters": spec.datacenters}),
    )
}

/// Reads a role with its links.
pub fn read_role(row: ConsulRow<'_>) -> Result<Vec<AuthRow>, String> {
    let name: String = row.field("Name")?;
    let links = read_links(row).map_err(|why| format!("role {}: {why}", quote(&name)))?;
    let spec = RoleSpec {
        name,
        description: row.field("Description")?,
        links,
    };
    Ok(vec![AuthRow::Acl(
        AclRow::Role(Arc::new(AclRole {
            id: row.id("ID", AclId::parse)?,
            spec,
            version: read_version(row)?,
        })),
        None,
    )])
}

/// A role as the body of a request to Consul.
pub fn role_json(spec: &RoleSpec) -> Value {
    compact(merged(
        links_json(&spec.links),
        json!({"Name": spec.name, "Description": spec.description}),
    ))
}

/// Reads an auth method.
pub fn read_method(row: ConsulRow<'_>) -> Result<Vec<AuthRow>, String> {
    let spec = AuthMethodSpec {
        name: row.field("Name")?,
        kind: row.field("Type")?,
        display_name: row.field("DisplayName")?,
        description: row.field("Description")?,
        max_token_ttl: Some(row.span("MaxTokenTTL")?).filter(|ttl| !ttl.is_zero()),
        token_locality: row.field("TokenLocality")?,
        config: Secret::new(&Value::Object(row.field("Config")?).to_string()),
    };
    let [create_index, modify_index] = row.indexes()?;
    Ok(vec![AuthRow::Method(Arc::new(AuthEntry {
        spec,
        create_index,
        modify_index,
    }))])
}

/// An auth method as the body of a request to Consul. It contains the method's secrets.
pub fn method_json(spec: &AuthMethodSpec) -> Value {
    compact(json!({
        "Name": spec.name, "Type": spec.kind, "DisplayName": spec.display_name, "Description": spec.description,
        "MaxTokenTTL": spec.max_token_ttl.map(duration::format), "TokenLocality": spec.token_locality,
        "Config": serde_json::from_str::<Value>(spec.config.reveal()).ok(),
    }))
}

/// Reads a binding rule. An unknown `BindType` is an error.
pub fn read_rule(row: ConsulRow<'_>) -> Result<Vec<AuthRow>, String> {
    let kind = row.text("BindType")?;
    let spec = BindingRuleSpec {
        method: row.field("AuthMethod")?,
        description: row.field("Description")?,
        selector: row.field("Selector")?,
        bind_type: BindType::ALL
            .into_iter()
            .find(|known| known.as_str() == kind)
            .ok_or_else(|| format!("BindType {} is unknown", quote(kind)))?,
        bind_name: row.field("BindName")?,
        bind_variable: read_variable(row.child("BindVars"))?.map(str::to_owned),
    };
    let [create_index, modify_index] = row.indexes()?;
    Ok(vec![AuthRow::Rule(
        row.id("ID", AclId::parse)?,
        Arc::new(AuthEntry {
            spec,
            create_index,
            modify_index,
        }),
    )])
}

/// A binding rule as the body of a request to Consul.
pub fn rule_json(spec: &BindingRuleSpec) -> Value {
    compact(json!({
        "AuthMethod": spec.method, "Description": spec.description, "Selector": spec.selector, "BindType": spec.bind_type.as_str(),
        "BindName": spec.bind_name, "BindVars": spec.bind_variable.as_ref().map(|name| json!({"Name": name})),
    }))
}
