//! `join-token`, and the commands that the first server of a secure cluster prints.

use super::in_datacenter;
use crate::args::{FlagSpec, switch, value};
use crate::call::Invocation;
use crate::client::{CommandEnvironment, decoded, path};
use crate::docker::for_eval;
use crate::report::{CommandResult, OutputFormat, Report};
use crate::table::{header, table};
use muster_api::identity::NewJoinToken;
use muster_model::{JoinToken, NodeRole, short_id};
use serde_json::{Value, json};

pub(super) const CREATE_FLAGS: &[FlagSpec] = &[
    value(
        "role",
        "client|server",
        "Role of the agent that the token admits.",
    )
    .or("client"),
    value(
        "ttl",
        "duration",
        "Time within which it must be used, up to 720h, or 8760h with -uses.",
    )
    .or("1h"),
    value("uses", "n", "Number of client agents that it admits.").or("1"),
    value(
        "name-pattern",
        "pattern",
        "Node names that it admits, such as web-*.",
    ),
    switch(
        "config",
        "Print a line for a configuration file instead of a command.",
    ),
];

pub(super) fn create(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let (format, role) = (
        OutputFormat::of(&call.args)?,
        call.args.value("role").unwrap_or("client"),
    );
    if !["client", "server"].contains(&role) {
        return Err(format!(
            "invalid value {role:?} for flag -role: must be client or server"
        ));
    }
    if format == OutputFormat::Json && call.args.is_on("config") {
        return Err("-config cannot be combined with -format=json".to_owned());
    }

    let uses = call.args.value("uses").unwrap_or("1");
    let uses: u32 = uses
        .parse()
        .map_err(|_| format!("invalid value {uses:?} for flag -uses: must be a number"))?;
    let body = json!({"Role": role, "TTL": call.args.value("ttl"), "Uses": uses, "NamePattern": call.args.value("name-pattern")});

    let answer = call.client()?.succeed(
        "PUT",
        "/v1/operator/join-token",
        in_datacenter(call),
        body.to_string().into(),
    );
    let token: NewJoinToken =
        decoded(&answer.map_err(|e| format!("Error creating a join token: {e}"))?)?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&token));
    }

    let (advice, line) = if call.args.is_on("config") {
        (
            "Put this into its configuration",
            format!("join_token = {:?}", token.token.reveal()),
        )
    } else if token.flags.is_empty() {
        ("Add this flag to it", command(&token, call.env))
    } else {
        ("Run this on the new machine", command(&token, call.env))
    };
    let admitted = if uses == 1 {
        format!("one {role} agent")
    } else {
        format!("{uses} {role} agents")
    };

    Ok(Report {
        err: format!(
            "Join token {} admits {admitted} until {}. {advice}:\n",
            token.id, token.expiration_time
        ),
        ..Report::line(line)
    })
}

pub(super) fn list(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;

    let tokens = call
        .client()?
        .json("/v1/operator/join-tokens", in_datacenter(call));
    let tokens: Vec<Value> = tokens.map_err(|e| format!("Error listing join tokens: {e}"))?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&tokens));
    }

    let mut rows = vec![header(["ID", "Role", "Expires", "Status", "Node"])];
    for token in &tokens {
        let text = |field: &str| token[field].as_str().unwrap_or_default().to_owned();

        let mut nodes = text("Node");
        if token["Uses"].as_u64() > Some(1) {
            nodes = format!("{} of {}", token["Used"], token["Uses"]);
        }
        if !text("NamePattern").is_empty() {
            nodes = format!("{nodes} ({})", text("NamePattern"))
                .trim_start()
                .to_owned();
        }
        rows.push([
            text("ID"),
            text("Role"),
            text("ExpirationTime"),
            text("Status"),
            nodes,
        ]);
    }
    Ok(Report::text(table(&rows)))
}

pub(super) fn revoke(call: &Invocation<'_>) -> CommandResult {
    let word = call.args.only_word("ID")?;
    // Only the ID goes into the URL, which may be logged.
    let id = match word.chars().all(|digit| digit.is_ascii_hexdigit()) {
        true => word.to_ascii_lowercase(),
        false => short_id(
            &JoinToken::parse(word)
                .map_err(|rule| format!("The argument is no ID, and as a join token it {rule}"))?
                .digest(),
        ),
    };
    let answer = call.client()?.succeed(
        "DELETE",
        &format!("/v1/operator/join-token/{}", path(&id)),
        in_datacenter(call),
        Vec::new(),
    );
    answer
        .map(|_| Report::line(format!("Revoked join token {id}")))
        .map_err(|e| format!("Error revoking the join token: {e}"))
}

/// The line that starts an agent with `token`. In the image it goes through `cmd:run`, if that can express its flags.
pub(super) fn command(token: &NewJoinToken, env: &dyn CommandEnvironment) -> String {
    let secret = format!("-join-token={}", token.token.reveal());
    let flag = |name| token.flags.iter().find_map(|flag| flag.strip_prefix(name));
    let join = flag("-retry-join=").and_then(|address| address.strip_suffix(":8301"));
    match (
        env.var("MUSTER_IMAGE"),
        join.filter(|_| flag("-datacenter").or(flag("-domain")).is_none()),
    ) {
        _ if token.flags.is_empty() => secret,
        (Some(image), Some(join)) => {
            let role = if token.role == NodeRole::Client {
                "::client"
            } else {
                ""
            };
            format!(
                "$(docker run --rm {image} cmd:run HOST_IP::{join}{role} -d -v muster:/data -secure {secret})"
            )
        }
        _ => format!(
            "{} agent {} {secret}",
            env.program(),
            token
                .flags
                .iter()
                .filter_map(|flag| for_eval(flag))
                .collect::<Vec<_>>()
                .join(" ")
        ),
    }
}
