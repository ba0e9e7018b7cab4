//! Binding rules: from a verified identity to the links of its token.

use super::{LoginIdentity, MethodConfig};
use muster_acl::PolicyTemplate;
use muster_model::quote;
use muster_state::acl::{
    AclLink, AclLinks, BindType, BindingRuleSpec, TemplatedPolicy, is_plain_name,
};
use std::collections::BTreeMap;

/// Maximum size of a login's `Meta` as JSON. It is stored with the token.
const MAX_META_BYTES: usize = 4 << 10;

/// What the matching `rules` grant to `identity` in `datacenter`. An invalid name fails the whole login: skipping its
/// rule could drop a policy that denies something.
pub fn bind<'a>(
    rules: impl IntoIterator<Item = &'a BindingRuleSpec>,
    identity: &LoginIdentity,
    datacenter: &str,
) -> Result<AclLinks, String> {
    let mut links = AclLinks::default();
    for rule in rules {
        if selects(rule, identity)? {
            add_link(rule, identity, datacenter, &mut links)?;
        }
    }
    Ok(links)
}

/// Rejects a rule that cannot work with its auth method.
pub fn check_rule(rule: &BindingRuleSpec, method: &MethodConfig) -> Result<(), String> {
    if rule.bind_variable.is_some() && rule.bind_type != BindType::TemplatedPolicy {
        return Err(format!(
            "BindVars is only for the BindType templated-policy, not for {}",
            rule.bind_type.as_str()
        ));
    }
    let identity = method.sample_identity();
    selects(rule, &identity)?;
    add_link(rule, &identity, "", &mut AclLinks::default())
}

/// The description of a login's token. Consul's Kubernetes controller parses it to find the tokens of a pod.
pub fn token_description(meta: &BTreeMap<String, String>) -> Result<String, String> {
    match serde_json::to_string(meta).unwrap_or_default() {
        _ if meta.is_empty() => Ok("token created via login".to_owned()),
        json if json.len() > MAX_META_BYTES => Err(format!(
            "Meta has {} bytes as JSON, the most are {MAX_META_BYTES}",
            json.len()
        )),
        json => Ok(format!("token created via login: {json}")),
    }
}

fn selects(rule: &BindingRuleSpec, identity: &LoginIdentity) -> Result<bool, String> {
    identity
        .matches(&rule.selector)
        .map_err(|why| format!("Selector {} is invalid: {why}", quote(&rule.selector)))
}

fn add_link(
    rule: &BindingRuleSpec,
    identity: &LoginIdentity,
    datacenter: &str,
    links: &mut AclLinks,
) -> Result<(), String> {
    let (field, text) = match rule.bind_type {
        BindType::TemplatedPolicy => (
            "BindVars.Name",
            rule.bind_variable.as_deref().unwrap_or_default(),
        ),
        _ => ("BindName", rule.bind_name.as_str()),
    };
    let name = identity
        .interpolate(text)
        .map_err(|why| format!("{field} {}: {why}", quote(text)))?;
    let invalid = |why: &str| {
        format!(
            "{field} {} gives the invalid name {}. {why}",
            quote(text),
            quote(&name)
        )
    };
    let templated = |template: PolicyTemplate, datacenters| {
        template
            .check_name(&name)
            .map(|()| TemplatedPolicy {
                template,
                name: name.clone(),
                datacenters,
            })
            .map_err(invalid)
    };
    let link = |max_slashes| match !name.is_empty()
        && is_plain_name(&name.replacen('/', "", max_slashes))
    {
        true => Ok(AclLink {
            id: None,
            name: name.clone(),
        }),
        false => Err(invalid(
            "Only alphanumeric characters, '-' and '_' are allowed, at least one",
        )),
    };
    match rule.bind_type {
        BindType::Service => links
            .identities
            .push(templated(PolicyTemplate::Service, Vec::new())?),
        BindType::Node => links.identities.push(templated(
            PolicyTemplate::Node,
            vec![datacenter.to_owned()],
        )?),
        BindType::Role => links.roles.push(link(0)?),
        BindType::Policy => links.policies.push(link(1)?),
        BindType::TemplatedPolicy => {
            let template =
                PolicyTemplate::parse(&rule.bind_name).map_err(|why| format!("BindName: {why}"))?;
            links.templated.push(templated(template, Vec::new())?);
        }
    }
    Ok(())
}
