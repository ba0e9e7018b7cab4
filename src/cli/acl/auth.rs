//! `login` and `logout`, and the flags that only auth methods and binding rules have.

use super::api::{AclApi, AclKind, content, text};
use crate::call::Invocation;
use crate::report::{CommandResult, Report};
use muster_runtime::{Runtime, tokio::Tokio};
use serde_json::{Map, Value, json};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;

const KUBERNETES_FLAGS: [(&str, &str); 3] = [
    ("kubernetes-host", "Host"),
    ("kubernetes-ca-cert", "CACert"),
    ("kubernetes-service-account-jwt", "ServiceAccountJWT"),
];

/// Applies the flags that are not plain strings to `row`.
pub(super) fn apply(
    call: &Invocation<'_>,
    api: &AclApi<'_>,
    kind: AclKind,
    row: &mut Value,
) -> Result<(), String> {
    if kind == AclKind::BindingRule {
        if row["BindType"].is_null() {
            row["BindType"] = "service".into();
        }
        if row["BindType"] != "templated-policy" {
            row["BindVars"] = Value::Null;
        }
        if call.args.value("bind-vars").is_some() {
            row["BindVars"] = pairs(call, "bind-vars")?;
        }
    }
    if let Some(config) = api.flag("config") {
        let config =
            content(call, config).map_err(|why| format!("Error loading -config: {why}"))?;
        let config: Value = serde_json::from_str(&config)
            .map_err(|why| format!("-config must be JSON, @FILE or -: {why}"))?;
        row["Config"] = Some(config)
            .filter(Value::is_object)
            .ok_or("-config must be a JSON object")?;
    }
    for (flag, field) in KUBERNETES_FLAGS {
        if let Some(value) = api.flag(flag) {
            if api.flag("config").is_some() {
                return Err(format!("Cannot use -{flag} together with -config"));
            }
            let mut config = row["Config"].as_object().cloned().unwrap_or_default();
            config.retain(|name, _| !name.eq_ignore_ascii_case(field));
            config.insert(
                field.to_owned(),
                content(call, value)
                    .map_err(|why| format!("Error loading -{flag}: {why}"))?
                    .into(),
            );
            row["Config"] = config.into();
        }
    }
    Ok(())
}

/// The object of a repeated `key=value` flag.
fn pairs(call: &Invocation<'_>, flag: &str) -> Result<Value, String> {
    let pair = |given: &str| match given.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), value.into())),
        None => Err(format!(
            "invalid value {given:?} for flag -{flag}: must have the form key=value"
        )),
    };
    call.args
        .values(flag)
        .filter(|given| !given.is_empty())
        .map(pair)
        .collect::<Result<Map<_, _>, _>>()
        .map(Value::Object)
}

pub(super) fn login(call: &Invocation<'_>) -> CommandResult {
    let api = AclApi::of(call)?;
    let (method, sink, file) = (
        api.required("method")?,
        api.required("token-sink-file")?,
        api.required("bearer-token-file")?,
    );
    if let Some(other) = api
        .flag("type")
        .filter(|kind| !["jwt", "kubernetes"].contains(kind))
    {
        return Err(format!(
            "invalid value {other:?} for flag -type: must be jwt or kubernetes"
        ));
    }
    let bearer = content(call, &format!("@{file}"))?;
    if bearer.trim().is_empty() {
        return Err(format!("No bearer token found in {file}"));
    }
    let request =
        json!({"AuthMethod": method, "BearerToken": bearer.trim(), "Meta": pairs(call, "meta")?});
    // The rename would replace a device such as /dev/stdout.
    if sink.starts_with("/dev/std") || fs::metadata(sink).is_ok_and(|found| !found.is_file()) {
        return Err(format!(
            "invalid value {sink:?} for flag -token-sink-file: must be a regular file"
        ));
    }
    let (beside, unwritable) = (format!("{sink}.{:x}", Tokio::random()), |why: io::Error| {
        format!("Error writing the token to {sink}: {why}")
    });
    // Opened first, so that a wrong path leaves no token behind that nobody knows.
    let mut out = std::path::Path::new(sink)
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| {
            File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&beside)
        })
        .map_err(unwritable)?;
    let stored = api
        .send("POST", "login", &request)
        .map_err(|why| format!("Error logging in: {why}"))
        .and_then(|token| {
            let written = out
                .write_all(text(&token["SecretID"]).as_bytes())
                .and_then(|()| out.sync_all());
            written
                .and_then(|()| fs::rename(&beside, sink))
                .map_err(unwritable)
        });
    stored
        .map(|()| Report::default())
        .inspect_err(|_| drop(fs::remove_file(&beside)))
}

pub(super) fn logout(call: &Invocation<'_>) -> CommandResult {
    AclApi::of(call)?
        .send("POST", "logout", &Value::Null)
        .map(|_| Report::default())
        .map_err(|why| format!("Error destroying token: {why}"))
}
