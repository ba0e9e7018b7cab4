//! Requests to `/v1/acl/`, and resolving ID prefixes and names to objects.

use crate::args::Args;
use crate::call::Invocation;
use crate::client::{Client, QueryParams, ServerFlags, decoded, unexpected};
use crate::report::OutputFormat;
use muster_acl::ANONYMOUS_TOKEN;
use muster_model::decode_text;
use serde_json::Value;

const ID_LENGTH: usize = 36;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AclKind {
    Token,
    Policy,
    Role,
    AuthMethod,
    BindingRule,
}

impl AclKind {
    /// Its singular and plural in paths, and its name at the start of a sentence.
    pub const fn words(self) -> [&'static str; 3] {
        match self {
            AclKind::Token => ["token", "tokens", "Token"],
            AclKind::Policy => ["policy", "policies", "Policy"],
            AclKind::Role => ["role", "roles", "Role"],
            AclKind::AuthMethod => ["auth-method", "auth-methods", "Auth method"],
            AclKind::BindingRule => ["binding-rule", "binding-rules", "Binding rule"],
        }
    }
}

impl std::fmt::Display for AclKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.words()[2].to_lowercase())
    }
}

/// An ACL API client, with the command's flags.
pub(super) struct AclApi<'a> {
    client: Client<'a>,
    pub args: &'a Args,
    pub format: OutputFormat,
}

impl<'a> AclApi<'a> {
    /// Validates `-format` up front: failing later could create a token whose secret is never printed.
    pub fn of(call: &'a Invocation<'_>) -> Result<AclApi<'a>, String> {
        let unknown = |_| {
            format!(
                "Unknown format: {}; there are pretty and json",
                call.args.value("format").unwrap_or_default()
            )
        };
        Ok(AclApi {
            format: OutputFormat::of(&call.args).map_err(unknown)?,
            client: call.client()?,
            args: &call.args,
        })
    }

    /// The value of a flag, unless it is empty.
    pub fn flag(&self, name: &str) -> Option<&'a str> {
        self.args.value(name).filter(|text| !text.is_empty())
    }

    pub fn required(&self, flag: &str) -> Result<&'a str, String> {
        self.flag(flag)
            .ok_or_else(|| format!("Missing required '-{flag}' flag"))
    }

    /// Returns the response, or null if the object does not exist.
    pub fn send(&self, method: &'static str, path: &str, body: &Value) -> Result<Value, String> {
        let body = if body.is_null() {
            Vec::new()
        } else {
            body.to_string().into_bytes()
        };
        let query = QueryParams::default()
            .with_server_flags(self.args)
            .with_some("expanded", self.args.is_on("expanded").then_some("true"))
            .with_some(
                "authmethod",
                self.flag("method").filter(|_| method == "GET"),
            );
        let response = self.client.send(
            method,
            &format!("/v1/acl/{}", crate::client::path(path)),
            query,
            body,
        )?;
        match response.status {
            200 => decoded(&response.body),
            404 if method == "GET" && response.index.is_some() => Ok(Value::Null),
            _ => Err(unexpected(&response)),
        }
    }

    pub fn get(&self, path: &str) -> Result<Value, String> {
        self.send("GET", path, &Value::Null)
    }

    /// Resolves an ID prefix to the full ID.
    pub fn whole_id(&self, kind: AclKind, beginning: &str) -> Result<String, String> {
        match (kind, beginning) {
            (AclKind::Token, "anonymous") => return Ok(ANONYMOUS_TOKEN.to_string()),
            (AclKind::Policy, "global-management") => {
                return Ok(muster_acl::GLOBAL_MANAGEMENT.to_string());
            }
            _ if beginning.len() == ID_LENGTH => return Ok(beginning.to_owned()),
            _ => {}
        }
        self.only(
            kind,
            |id, _| id.to_lowercase().starts_with(&beginning.to_lowercase()),
            format!("No such {kind} ID with prefix: {beginning}"),
        )
    }

    /// Resolves a name to its ID.
    pub fn id_of(&self, kind: AclKind, name: &str) -> Result<String, String> {
        if kind == AclKind::AuthMethod {
            return Ok(name.to_owned());
        }
        self.only(
            kind,
            |_, found| found.eq_ignore_ascii_case(name),
            format!("No such {kind} with name {name}"),
        )
    }

    fn only(
        &self,
        kind: AclKind,
        is_meant: impl Fn(&str, &str) -> bool,
        none: String,
    ) -> Result<String, String> {
        let id = if kind == AclKind::Token {
            "AccessorID"
        } else {
            "ID"
        };
        let found = self.get(kind.words()[1]).and_then(|rows| {
            let mut meant = items(&rows)
                .iter()
                .filter(|row| is_meant(text(&row[id]), text(&row["Name"])));
            match (meant.next(), meant.next()) {
                (Some(row), None) => Ok(text(&row[id]).to_owned()),
                (Some(_), Some(_)) => Err(format!("Partial {kind} ID is not unique")),
                (None, _) => Err(none),
            }
        });
        found.map_err(|why| format!("Error determining {kind} ID: {why}"))
    }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Resolves an argument: `@FILE` reads a file, `-` reads standard input, anything else is literal.
pub(super) fn content(call: &Invocation<'_>, argument: &str) -> Result<String, String> {
    let bytes = crate::kv::content(call, argument)
        .map_err(|error| error.trim_start_matches("Error! ").to_owned())?;
    decode_text(bytes).map_err(|error| error.to_string())
}
