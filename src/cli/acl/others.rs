//! The smaller `acl` commands: bootstrap, agent tokens, templates, legacy rules, and stubs for unsupported features.

use super::api::{AclApi, AclKind, content, text};
use super::{grants, print};
use crate::acl::{Resource, UnknownWords, parse_rules};
use crate::cli::args::too_many;
use crate::cli::call::Invocation;
use crate::cli::client::QueryParams;
use crate::cli::report::{CommandResult, OutputFormat, Report};
use crate::model::quote;
use serde_json::{Value, json};

pub(super) fn bootstrap(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let secret = match call.args.words.as_slice() {
        [] => None,
        [file] => Some(content(call, &if file == "-" { file.clone() } else { format!("@{file}") })?),
        more => return Err(too_many(1, more.len())),
    };
    let body = secret.map_or(Value::Null, |secret| json!({"BootstrapSecret": secret.trim()}));
    let token = api.send("PUT", "bootstrap", &body).map_err(|why| format!("Failed ACL bootstrapping: {why}"))?;
    Ok(print::one(&api, AclKind::Token, token))
}

pub(super) fn set_agent_token(call: &Invocation<'_>) -> CommandResult {
    let (kind, secret) = match call.args.words.as_slice() {
        [] => return Err("Error! Missing TYPE and TOKEN arguments".to_owned()),
        [_] => return Err("Error! Missing TOKEN argument".to_owned()),
        [kind, secret] => (kind.as_str(), content(call, secret)?),
        more => return Err(too_many(2, more.len())),
    };
    let name = match kind {
        "master" | "recovery" => "agent_master",
        "agent" | "default" | "dns" | "replication" | "config_file_service_registration" => kind,
        _ => {
            return Err(
                "Unknown token type; there are agent, default, dns, recovery, replication and config_file_service_registration".to_owned()
            );
        }
    };
    let body = json!({"Token": secret.trim()}).to_string().into_bytes();
    let set = call.client()?.succeed("PUT", &format!("/v1/agent/token/{name}"), QueryParams::default(), body);
    set.map_err(|why| format!("Failed to set ACL token {kind:?}: {why}"))?;
    Ok(Report::line(format!("ACL token {kind:?} set successfully")))
}

pub(super) fn list_templates(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let templates = api.get("templated-policies").map_err(|why| format!("Failed to retrieve the templated policies list: {why}"))?;
    let names = templates.as_object().into_iter().flatten().map(|(name, _)| format!("{name}\n"));
    Ok(if api.format == OutputFormat::Json { print::json(&templates) } else { Report::text(names.collect::<String>()) })
}

pub(super) fn read_template(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let name = api.flag("name").ok_or("Must specify the -name parameter")?;
    let found =
        api.get(&format!("templated-policy/name/{name}")).map_err(|why| format!("Error reading templated policy {name:?}: {why}"))?;
    if api.format == OutputFormat::Json {
        return Ok(print::json(&found));
    }
    let variables = if text(&found["Schema"]).is_empty() { "None" } else { "-var name:NAME" };
    let (description, rules) = (text(&found["Description"]), text(&found["Template"]));
    Ok(Report::line(format!(
        "Name:            {name}\nDescription:     {description}\nInput variables: {variables}\nRaw Template:\n{rules}"
    )))
}

pub(super) fn preview_template(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let path = format!("templated-policy/preview/{}", api.flag("name").ok_or("Must specify the -name parameter")?);
    let policy = api.send("POST", &path, &grants::variables(&api)?).map_err(|why| format!("Failed to generate the preview: {why}"))?;
    Ok(print::one(&api, AclKind::Policy, policy))
}

pub(super) fn translate_rules(call: &Invocation<'_>) -> CommandResult {
    let old = match call.args.words.as_slice() {
        [] => return Err("Error! Missing TRANSLATE argument".to_owned()),
        [rules] => content(call, rules).map_err(|why| format!("Error! {why}"))?,
        more => return Err(format!("Error! Too many arguments: expected 1 got {}", more.len())),
    };
    let rules = parse_rules(&old, UnknownWords::Refused).map_err(|why| format!("Error translating rules: {why}"))?;
    let blocks = rules.iter().filter(|rule| rule.resource != Resource::Intention).map(|rule| {
        if !rule.resource.has_names() {
            return rule.to_string();
        }
        let is_service = rule.resource == Resource::Service;
        let intentions = rules.iter().find(|other| is_service && other.resource == Resource::Intention && other.name == rule.name);
        let intentions = intentions.map(|other| format!("  intentions = \"{}\"\n", other.disposition.as_str())).unwrap_or_default();
        format!("{}_prefix {} {{\n  policy = \"{}\"\n{intentions}}}", rule.resource.as_str(), quote(&rule.name), rule.disposition.as_str())
    });
    Ok(Report::line(blocks.collect::<Vec<_>>().join("\n\n")))
}

/// `kind` is `auth-method` or `binding-rule`, here and below.
pub(super) fn list_absent(call: &Invocation<'_>, kind: &str) -> CommandResult {
    let api = AclApi::of(call)?;
    let rows = api.get(&format!("{kind}s")).map_err(|why| format!("Failed to retrieve the {} list: {why}", kind.replace('-', " ")))?;
    Ok(if api.format == OutputFormat::Json { print::json(&rows) } else { Report::default() })
}

pub(super) fn create_absent(call: &Invocation<'_>, kind: &str, needed: &[&str]) -> CommandResult {
    let api = AclApi::of(call)?;
    needed.iter().try_for_each(|flag| required(&api, flag).map(drop))?;
    let created = api.send("PUT", kind, &json!({}));
    created.map(|row| print::json(&row)).map_err(|why| format!("Failed to create new {}: {why}", kind.replace('-', " ")))
}

fn required<'a>(api: &AclApi<'a>, flag: &str) -> Result<&'a str, String> {
    api.flag(flag).ok_or_else(|| format!("Missing required '-{flag}' flag"))
}

/// As in Consul, deleting a missing object succeeds.
pub(super) fn delete_absent(call: &Invocation<'_>, kind: &str, flag: &str) -> CommandResult {
    let (api, words) = (AclApi::of(call)?, kind.replace('-', " "));
    let name = api.flag(flag).ok_or_else(|| format!("Must specify the -{flag} parameter"))?;
    api.send("DELETE", &format!("{kind}/{name}"), &Value::Null).map_err(|why| format!("Error deleting {words} {name:?}: {why}"))?;
    Ok(Report::line(format!("{}{} {name:?} deleted successfully", words[..1].to_uppercase(), &words[1..])))
}

pub(super) fn update_auth_method(call: &Invocation<'_>) -> CommandResult {
    AclApi::of(call)?.flag("name").ok_or("Cannot update an auth method without specifying the -name parameter")?;
    read_auth_method(call).and(Err("Auth methods cannot be changed with Muster".to_owned()))
}

pub(super) fn update_binding_rule(call: &Invocation<'_>) -> CommandResult {
    AclApi::of(call)?.flag("id").ok_or("Cannot update a binding rule without specifying the -id parameter")?;
    read_binding_rule(call).and(Err("Binding rules cannot be changed with Muster".to_owned()))
}

pub(super) fn read_auth_method(call: &Invocation<'_>) -> CommandResult {
    read_absent(call, "auth-method", "name", "Auth method not found with name")
}

pub(super) fn read_binding_rule(call: &Invocation<'_>) -> CommandResult {
    read_absent(call, "binding-rule", "id", "Binding rule not found with ID")
}

fn read_absent(call: &Invocation<'_>, kind: &str, flag: &str, not_found: &str) -> CommandResult {
    let api = AclApi::of(call)?;
    let name = api.flag(flag).ok_or_else(|| format!("Must specify the -{flag} parameter"))?;
    match api.get(&format!("{kind}/{name}")).map_err(|why| format!("Error reading {} {name:?}: {why}", kind.replace('-', " ")))? {
        Value::Null => Err(format!("{not_found} {name:?}")),
        row => Ok(print::json(&row)),
    }
}

pub(super) fn login(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let (method, _, bearer) = (required(&api, "method")?, required(&api, "token-sink-file")?, required(&api, "bearer-token-file")?);
    if content(call, &format!("@{bearer}"))?.trim().is_empty() {
        return Err(format!("No bearer token found in {bearer}"));
    }
    let refusal = api.send("POST", "login", &json!({"AuthMethod": method})).err();
    Err(format!("Error logging in: {}", refusal.as_deref().unwrap_or("Muster has no auth methods")))
}

pub(super) fn logout(call: &Invocation<'_>) -> CommandResult {
    AclApi::of(call)?
        .send("POST", "logout", &Value::Null)
        .map(|_| Report::default())
        .map_err(|why| format!("Error destroying token: {why}"))
}
