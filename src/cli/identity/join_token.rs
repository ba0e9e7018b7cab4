//! `join-token`, and the commands that the first server of a secure cluster prints.

use super::in_datacenter;
use crate::agent::{CA_FILE, MANAGEMENT_TOKEN_FILE};
use crate::api::identity::{ListedJoinToken, NewJoinToken};
use crate::cli::args::{FlagSpec, value};
use crate::cli::call::Invocation;
use crate::cli::client::{CommandEnvironment, decoded, path};
use crate::cli::docker::for_eval;
use crate::cli::report::{CommandResult, OutputFormat, Report};
use crate::cli::table::{header, table};
use crate::config::Config;
use crate::model::{JoinToken, NodeRole, short_id};
use serde_json::json;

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
        "Time within which it must be used, up to 720h.",
    )
    .or("1h"),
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
    let body = json!({"Role": role, "TTL": call.args.value("ttl")}).to_string();
    let answer = call.client()?.succeed(
        "PUT",
        "/v1/operator/join-token",
        in_datacenter(call),
        body.into(),
    );
    let token: NewJoinToken =
        decoded(&answer.map_err(|e| format!("Error creating a join token: {e}"))?)?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&token));
    }
    let advice = if token.flags.is_empty() {
        "Add this flag to it"
    } else {
        "Run this on the new machine"
    };
    let err = format!(
        "Join token {} admits one {role} agent until {}. {advice}:\n",
        token.id, token.expiration_time
    );
    Ok(Report {
        err,
        ..Report::line(command(&token, call.env))
    })
}

pub(super) fn list(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;
    let tokens: Vec<ListedJoinToken> = call
        .client()?
        .json("/v1/operator/join-tokens", in_datacenter(call))
        .map_err(|e| format!("Error listing join tokens: {e}"))?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&tokens));
    }
    let mut rows = vec![header(["ID", "Role", "Expires", "Status", "Node"])];
    for ListedJoinToken {
        id,
        role,
        expiration_time,
        status,
        node,
    } in tokens
    {
        rows.push([
            id,
            role.to_string(),
            expiration_time,
            status,
            node.map(|name| name.to_string()).unwrap_or_default(),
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
fn command(token: &NewJoinToken, env: &dyn CommandEnvironment) -> String {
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

/// What the first server tells its operator; empty on any other agent.
pub(in crate::cli) fn founding_notice(
    config: &Config,
    tokens: &[NewJoinToken],
    env: &dyn CommandEnvironment,
) -> String {
    let (Some(first), Some(directory)) = (tokens.first(), &config.data_dir) else {
        return String::new();
    };
    let [management, ca] = [MANAGEMENT_TOKEN_FILE, CA_FILE]
        .map(|file| for_eval(&directory.join(file).display().to_string()).unwrap_or_default());
    let mut text = format!(
        "==> This is the first server of a secure cluster. Its management token is in a file:\n\n    export CONSUL_HTTP_TOKEN_FILE={management}\n\n"
    );
    for (role, heading) in [
        (NodeRole::Server, "Run one of these on each other server:"),
        (NodeRole::Client, "Run this for a client agent:"),
    ] {
        let lines: String = tokens
            .iter()
            .filter(|token| token.role == role)
            .map(|token| format!("    {}\n\n", command(token, env)))
            .collect();
        if !lines.is_empty() {
            text += &format!("==> {heading}\n\n{lines}");
        }
    }
    let (expires, program) = (&first.expiration_time, env.program());
    text + &format!(
        "==> Each line admits one machine until {expires}; '{program} join-token create' prints more.\n    HTTPS clients trust {ca}\n\n"
    )
}
