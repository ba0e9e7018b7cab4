//! `acl why`: whether a token has a permission, and which rule decides.

use super::api::{AclApi, AclKind};
use crate::args::{FlagSpec, value};
use crate::call::Invocation;
use crate::client::{QueryParams, ServerFlags};
use crate::report::{CommandResult, FORMAT, OutputFormat, Report};
use muster_api::acl::{ExplainedPolicy, Explanation};
use muster_model::quote;

pub(super) const FLAGS: &[FlagSpec] = &[
    value(
        "accessor",
        "id",
        "Accessor ID, a unique prefix of it, or \"anonymous\". Needs acl:read.",
    )
    .or("the caller's token"),
    FORMAT,
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let (permission, name) = match call.args.words.as_slice() {
        [permission] => (permission, None),
        [permission, name] => (permission, Some(name)),
        _ => return Err("Give a permission and a name, after the flags: muster acl why -accessor=ID key:write app/x".to_owned()),
    };
    let api = AclApi::of(call)?;
    let accessor = api
        .flag("accessor")
        .map(|id| api.whole_id(AclKind::Token, id))
        .transpose()?;
    let query = QueryParams::default()
        .with("permission", permission)
        .with_some("name", name)
        .with_some("accessor", accessor);
    let asked = call
        .client()?
        .json("/v1/acl/why", query.with_server_flags(&call.args));
    let explanation: Explanation =
        asked.map_err(|why| format!("Error explaining the token: {why}"))?;
    Ok(match api.format {
        OutputFormat::Json => Report::json(&explanation),
        OutputFormat::Pretty => Report::text(pretty(&explanation)),
    })
}

fn pretty(explanation: &Explanation) -> String {
    let Explanation {
        accessor,
        permission,
        name,
        allowed,
        reason,
        policies,
        rules,
    } = explanation;
    let (verdict, has) = if *allowed {
        ("Allowed", "has")
    } else {
        ("Denied", "lacks")
    };
    let on = if name.is_empty() {
        String::new()
    } else {
        format!(" on {}", quote(name))
    };
    let line = |ExplainedPolicy { policy, role, rule }: &ExplainedPolicy| {
        let role = role
            .as_ref()
            .map(|role| format!(" (by role {role})"))
            .unwrap_or_default();
        format!(
            "   {policy}{role}{}\n",
            rule.as_ref()
                .map(|rule| format!(": {rule}"))
                .unwrap_or_default()
        )
    };
    let list = |items: &[ExplainedPolicy]| {
        if items.is_empty() {
            "   none\n".to_owned()
        } else {
            items.iter().map(line).collect()
        }
    };
    let lists = format!(
        "Policies:\n{}Matching rules, the deciding one first:\n{}",
        list(policies),
        list(rules)
    );
    format!(
        "{verdict}: token with AccessorID '{accessor}' {has} permission '{permission}'{on}\nBecause: {reason}\n{lists}"
    )
}
