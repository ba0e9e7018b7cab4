//! `services update`.

use crate::args::{Args, FlagSpec, switch, value};
use crate::call::Invocation;
use crate::client::{QueryParams, decoded, path, unexpected};
use crate::report::{CommandResult, FORMAT, OutputFormat, Report};
use serde_json::{Map, Value, json};

pub(crate) const FLAGS: &[FlagSpec] = &[
    value("add-tag", "string", "Add this tag. May be repeated."),
    switch("clear-tags", "Remove all tags but those that checks grant."),
    value(
        "content-hash",
        "hash",
        "Fail if the service no longer has this ContentHash.",
    ),
    FORMAT,
    value("id", "id", "ID of the instance, instead of the argument."),
    value("meta", "key=value", "Set this metadata. May be repeated."),
    value(
        "passing-weight",
        "n",
        "Set the weight while the instance is passing.",
    ),
    value(
        "remove-meta",
        "key",
        "Remove this metadata. May be repeated.",
    ),
    value("remove-tag", "string", "Remove this tag. May be repeated."),
    value(
        "tag",
        "string",
        "Replace all tags by these. May be repeated.",
    ),
    value(
        "warning-weight",
        "n",
        "Set the weight while the instance has a warning.",
    ),
];

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    let id = match (args.value("id"), args.words.as_slice()) {
        (Some(id), []) => id,
        (None, [id]) => id,
        (None, []) => {
            return Err("Give the ID of the instance, as -id or as the last argument".to_owned());
        }
        _ => return Err("Give only one ID, and all flags before it".to_owned()),
    };
    let format = OutputFormat::of(args)?;
    let body = edit_of(args)?.to_string().into_bytes();

    let failed = |why: String| format!("Error updating service {id:?}: {why}");
    let target = format!("/v1/agent/service/{}", path(id));
    let response = call
        .client()?
        .send("PATCH", &target, QueryParams::default(), body)
        .map_err(failed)?;
    match response.status {
        200 => {}
        405 => {
            return Err(failed(
                "this agent cannot edit services: upgrade it, or register the service again"
                    .to_owned(),
            ));
        }
        _ => return Err(failed(unexpected(&response))),
    }

    // In place of the service, the agent may warn that the edit is not stored.
    let service = decoded::<Value>(&response.body).ok();
    let mut report = match (format, &service) {
        (OutputFormat::Json, _) => Report::json(&service),
        (OutputFormat::Pretty, _) => Report::line(format!("Updated service: {id}")),
    };
    if service.is_none() {
        report.warn_of(&response.body);
    }
    Ok(report)
}

/// The request's body.
fn edit_of(args: &Args) -> Result<Value, String> {
    let mut edit = Map::new();
    add_tags(args, &mut edit)?;

    let mut meta = Map::new();
    for pair in args.values("meta") {
        let invalid = || format!("invalid value {pair:?} for flag -meta: must be key=value");
        let (key, value) = pair.split_once('=').ok_or_else(invalid)?;
        meta.insert(key.to_owned(), value.into());
    }
    for key in args.values("remove-meta") {
        if meta
            .insert(key.to_owned(), Value::Null)
            .is_some_and(|set| !set.is_null())
        {
            return Err(format!(
                "the key {key:?} must not be in both -meta and -remove-meta"
            ));
        }
    }

    let mut weights = Map::new();
    for (flag, field) in [("passing-weight", "Passing"), ("warning-weight", "Warning")] {
        weights.extend(
            args.number(flag)?
                .map(|weight| (field.to_owned(), weight.into())),
        );
    }

    for (field, changes) in [("Meta", meta), ("Weights", weights)] {
        if !changes.is_empty() {
            edit.insert(field.to_owned(), changes.into());
        }
    }
    if edit.is_empty() {
        return Err(
            "Nothing to change: give a flag such as -add-tag, -meta or -passing-weight".to_owned(),
        );
    }

    edit.extend(
        args.values("content-hash")
            .last()
            .map(|hash| ("ContentHash".to_owned(), hash.into())),
    );
    Ok(edit.into())
}

fn add_tags(args: &Args, edit: &mut Map<String, Value>) -> Result<(), String> {
    for (flag, field) in [
        ("tag", "Tags"),
        ("add-tag", "AddTags"),
        ("remove-tag", "RemoveTags"),
    ] {
        let tags = Vec::from_iter(args.values(flag));
        if !tags.is_empty() {
            edit.insert(field.to_owned(), json!(tags));
        }
    }

    let is_cleared = args.is_on("clear-tags");
    if is_cleared && !edit.is_empty() || edit.contains_key("Tags") && edit.len() > 1 {
        return Err(
            "-tag and -clear-tags replace all tags, so give no other flag for tags with them"
                .to_owned(),
        );
    }
    if is_cleared {
        edit.insert("Tags".to_owned(), json!([]));
    }
    Ok(())
}
