//! The smaller `acl` commands: bootstrap, agent tokens, templates and legacy rules.

use super::api::{AclApi, AclKind, content, text};
use super::{grants, print};
use crate::args::too_many;
use crate::call::Invocation;
use crate::client::QueryParams;
use crate::report::{CommandResult, OutputFormat, Report};
use muster_acl::{UnknownWords, translate_legacy_rules};
use serde_json::{Value, json};

pub(super) fn bootstrap(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let secret = match call.args.words.as_slice() {
        [] => None,
        [file] => Some(content(
            call,
            &if file == "-" {
                file.clone()
            } else {
                format!("@{file}")
            },
        )?),
        more => return Err(too_many(1, more.len())),
    };
    let body = secret.map_or(
        Value::Null,
        |secret| json!({"BootstrapSecret": secret.trim()}),
    );
    let token = api
        .send("PUT", "bootstrap", &body)
        .map_err(|why| format!("Failed ACL bootstrapping: {why}"))?;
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
    let set = call.client()?.succeed(
        "PUT",
        &format!("/v1/agent/token/{name}"),
        QueryParams::default(),
        body,
    );
    set.map_err(|why| format!("Failed to set ACL token {kind:?}: {why}"))?;
    Ok(Report::line(format!("ACL token {kind:?} set successfully")))
}

pub(super) fn list_templates(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let templates = api
        .get("templated-policies")
        .map_err(|why| format!("Failed to retrieve the templated policies list: {why}"))?;
    let names = templates
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, _)| format!("{name}\n"));
    Ok(if api.format == OutputFormat::Json {
        print::json(&templates)
    } else {
        Report::text(names.collect::<String>())
    })
}

pub(super) fn read_template(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let name = api.flag("name").ok_or("Must specify the -name parameter")?;
    let found = api
        .get(&format!("templated-policy/name/{name}"))
        .map_err(|why| format!("Error reading templated policy {name:?}: {why}"))?;
    if api.format == OutputFormat::Json {
        return Ok(print::json(&found));
    }
    let variables = if text(&found["Schema"]).is_empty() {
        "None"
    } else {
        "-var name:NAME"
    };
    let (description, rules) = (text(&found["Description"]), text(&found["Template"]));
    Ok(Report::line(format!(
        "Name:            {name}\nDescription:     {description}\nInput variables: {variables}\nRaw Template:\n{rules}"
    )))
}

pub(super) fn preview_template(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let (name, variables) = match (
        api.flag("name"),
        api.flag("file")
            .map(grants::templates_in)
            .transpose()?
            .as_deref(),
    ) {
        (Some(name), None) => (name.to_owned(), grants::variables(&api)?),
        (None, Some([one])) if api.flag("var").is_none() => (
            text(&one["TemplateName"]).to_owned(),
            one["TemplateVariables"].clone(),
        ),
        (_, Some(_)) => {
            return Err(
                "-file must hold one templated policy, and cannot be used with -name or -var"
                    .to_owned(),
            );
        }
        (None, None) => return Err("Must specify the -name parameter".to_owned()),
    };
    let path = format!("templated-policy/preview/{name}");
    let policy = api
        .send("POST", &path, &variables)
        .map_err(|why| format!("Failed to generate the preview: {why}"))?;
    Ok(print::one(&api, AclKind::Policy, policy))
}

pub(super) fn translate_rules(call: &Invocation<'_>) -> CommandResult {
    let old = match call.args.words.as_slice() {
        [] => return Err("Error! Missing TRANSLATE argument".to_owned()),
        [rules] => content(call, rules).map_err(|why| format!("Error! {why}"))?,
        more => {
            return Err(format!(
                "Error! Too many arguments: expected 1 got {}",
                more.len()
            ));
        }
    };
    translate_legacy_rules(&old, UnknownWords::Refused)
        .map(Report::line)
        .map_err(|why| format!("Error translating rules: {why}"))
}
