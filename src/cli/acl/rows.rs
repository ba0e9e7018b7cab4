//! Creates, reads, changes, deletes and lists the rows of every [`AclKind`]. The messages are Consul's.

use super::api::{AclApi, AclKind, content, text};
use super::{auth, grants, print};
use crate::call::Invocation;
use crate::report::{CommandResult, Report};
use serde_json::{Value, json};

/// Rejects positional arguments: these commands take none, and flags after one would be silently ignored.
fn connect<'a>(call: &'a Invocation<'_>) -> Result<AclApi<'a>, String> {
    call.args.no_words().and_then(|()| AclApi::of(call))
}

pub(super) fn create(call: &Invocation<'_>, kind: AclKind) -> CommandResult {
    let api = connect(call)?;
    let needed: &[&str] = match kind {
        AclKind::AuthMethod => &["type", "name"],
        AclKind::BindingRule => &["method", "bind-name"],
        AclKind::Token | AclKind::Policy | AclKind::Role => &[],
    };
    needed
        .iter()
        .try_for_each(|flag| api.required(flag).map(drop))?;
    if matches!(kind, AclKind::Policy | AclKind::Role) && api.flag("name").is_none() {
        return Err(format!(
            "Missing require '-name' flag\n'muster acl {kind} create -help' lists its flags"
        ));
    }
    let row = with_flags(call, &api, kind, json!({}))?;
    if matches!(kind, AclKind::Token | AclKind::Role) && grants::is_empty(&row) {
        let roles = if kind == AclKind::Token {
            "-role-name, -role-id, "
        } else {
            ""
        };
        return Err(format!(
            "Cannot create a {kind} without specifying -policy-name, -policy-id, {roles}-service-identity, or -node-identity at least once"
        ));
    }
    let created = api
        .send("PUT", kind.words()[0], &row)
        .map_err(|why| format!("Failed to create new {kind}: {why}"))?;
    Ok(print::one(&api, kind, created))
}

pub(super) fn read(call: &Invocation<'_>, kind: AclKind) -> CommandResult {
    let api = connect(call)?;
    let row = match (kind, api.flag("id"), api.flag("name")) {
        _ if call.args.is_on("self") => api
            .get("token/self")
            .map_err(|why| format!("Error reading token: {why}"))?,
        (AclKind::Role, None, Some(name)) => {
            let found = api
                .get(&format!("role/name/{name}"))
                .map_err(|why| format!("Error reading role {name:?}: {why}"))?;
            Some(found)
                .filter(|row| !row.is_null())
                .ok_or_else(|| format!("Role not found with name {name:?}"))?
        }
        _ => fetch(
            &api,
            kind,
            &selected(&api, kind)?.ok_or_else(|| nothing_selected(kind))?,
        )?,
    };
    Ok(print::one(&api, kind, row))
}

pub(super) fn update(call: &Invocation<'_>, kind: AclKind) -> CommandResult {
    let api = connect(call)?;
    let id = match kind {
        AclKind::Policy => selected(&api, kind)?.ok_or_else(|| nothing_selected(kind))?,
        AclKind::AuthMethod => selected(&api, kind)?
            .ok_or("Cannot update an auth method without specifying the -name parameter")?,
        AclKind::Token | AclKind::Role | AclKind::BindingRule => id_to_update(&api, kind)?,
    };
    let before = fetch(&api, kind, &id)?;
    if call.args.is_on("upgrade-legacy") {
        return Err("Can't use -upgrade-legacy on a non-legacy token".to_owned());
    }
    let kept = match (call.args.is_on("no-merge"), kind) {
        (false, _) => before.clone(),
        (true, AclKind::Token) => json!({"Local": before["Local"]}),
        (true, _) => json!({}),
    };
    let row = with_flags(call, &api, kind, kept)?;
    let after = api
        .send("PUT", &path(kind, &id), &row)
        .map_err(|why| format!("Error updating {kind} {id:?}: {why}"))?;
    let lost = grants::lost(&before, &after).join(", ");
    let lost_rules =
        !text(&before["Rules"]).trim().is_empty() && text(&after["Rules"]).trim().is_empty();
    let mut report = print::one(&api, kind, after);
    if lost_rules {
        report.err = "Warning: the policy has no rules any more.\n".to_owned();
    }
    if kind == AclKind::Token && !lost.is_empty() && !call.args.is_on("no-merge") {
        report.err = format!(
            "Warning: the token no longer has {lost}. The -merge-* and -append-* flags add to what a token has.\n"
        );
    }
    Ok(report)
}

pub(super) fn delete(call: &Invocation<'_>, kind: AclKind) -> CommandResult {
    let api = connect(call)?;
    let missing = if kind == AclKind::Role {
        "Must specify the -id or -name parameters"
    } else {
        nothing_selected(kind)
    };
    let id = selected(&api, kind)?.ok_or(missing)?;
    api.send("DELETE", &path(kind, &id), &Value::Null)
        .map_err(|why| format!("Error deleting {kind} {id:?}: {why}"))?;
    Ok(Report::line(format!(
        "{} {id:?} deleted successfully",
        kind.words()[2]
    )))
}

pub(super) fn list(call: &Invocation<'_>, kind: AclKind) -> CommandResult {
    let api = connect(call)?;
    let rows = api
        .get(kind.words()[1])
        .map_err(|why| format!("Failed to retrieve the {kind} list: {why}"))?;
    Ok(print::list(&api, kind, &rows))
}

pub(super) fn clone_token(call: &Invocation<'_>) -> CommandResult {
    let api = connect(call)?;
    let path = format!("token/{}/clone", id_to_update(&api, AclKind::Token)?);
    let clone = api
        .send(
            "PUT",
            &path,
            &json!({"Description": api.flag("description")}),
        )
        .map_err(|why| format!("Error cloning token: {why}"))?;
    Ok(print::one(&api, AclKind::Token, clone))
}

fn by_id(api: &AclApi<'_>, kind: AclKind) -> Option<Result<String, String>> {
    api.flag("id")
        .or(api.flag("accessor-id"))
        .map(|id| api.whole_id(kind, id))
}

/// Resolves `-id`, or else `-name`, to an ID.
fn selected(api: &AclApi<'_>, kind: AclKind) -> Result<Option<String>, String> {
    by_id(api, kind)
        .or_else(|| api.flag("name").map(|name| api.id_of(kind, name)))
        .transpose()
}

fn id_to_update(api: &AclApi<'_>, kind: AclKind) -> Result<String, String> {
    by_id(api, kind)
        .ok_or_else(|| format!("Cannot update a {kind} without specifying the -id parameter"))?
}

fn nothing_selected(kind: AclKind) -> &'static str {
    match kind {
        AclKind::Token | AclKind::BindingRule => "Must specify the -id parameter",
        AclKind::AuthMethod => "Must specify the -name parameter",
        AclKind::Policy | AclKind::Role => "Must specify either the -id or -name parameters",
    }
}

fn path(kind: AclKind, id: &str) -> String {
    format!("{}/{id}", kind.words()[0])
}

fn fetch(api: &AclApi<'_>, kind: AclKind, id: &str) -> Result<Value, String> {
    let row = api
        .get(&path(kind, id))
        .map_err(|why| format!("Error reading {kind} {id:?}: {why}"))?;
    let key = if kind == AclKind::AuthMethod {
        "name"
    } else {
        "ID"
    };
    Some(row)
        .filter(Value::is_object)
        .ok_or_else(|| format!("{} not found with {key} {id:?}", kind.words()[2]))
}

/// Applies all flags to `row`.
fn with_flags(
    call: &Invocation<'_>,
    api: &AclApi<'_>,
    kind: AclKind,
    mut row: Value,
) -> Result<Value, String> {
    let texts = [
        ("name", "Name"),
        ("description", "Description"),
        ("accessor", "AccessorID"),
        ("secret", "SecretID"),
        ("expires-ttl", "ExpirationTTL"),
        ("type", "Type"),
        ("display-name", "DisplayName"),
        ("max-token-ttl", "MaxTokenTTL"),
        ("token-locality", "TokenLocality"),
        ("method", "AuthMethod"),
        ("selector", "Selector"),
        ("bind-type", "BindType"),
        ("bind-name", "BindName"),
    ];
    for (flag, field) in texts {
        if let Some(value) = call.args.value(flag) {
            row[field] = value.into();
        }
    }

    // The API takes no days.
    for (flag, field) in [
        ("expires-ttl", "ExpirationTTL"),
        ("max-token-ttl", "MaxTokenTTL"),
    ] {
        let has_days = call.args.value(flag).is_some_and(|it| it.contains('d'));
        if has_days && let Some(time) = call.args.duration(flag)? {
            row[field] = muster_model::duration::format(time).into();
        }
    }

    if let Some(rules) = call.args.value("rules") {
        row["Rules"] = content(call, rules)
            .map_err(|why| format!("Error loading rules: {why}"))?
            .into();
    }
    if call.args.value("valid-datacenter").is_some() {
        // Without it, a script's unset variable would make the policy apply everywhere.
        if call.args.values("valid-datacenter").any(str::is_empty) {
            return Err(
                "-valid-datacenter is empty: name a datacenter, or omit the flag for all"
                    .to_owned(),
            );
        }
        row["Datacenters"] = call.args.values("valid-datacenter").collect();
    }
    if call.args.is_on("local") {
        row["Local"] = true.into();
    }
    auth::apply(call, api, kind, &mut row)?;
    grants::apply(api, kind, &mut row)?;
    Ok(row)
}
