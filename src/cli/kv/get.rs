//! `kv get`.

use super::{KvPair, STANDARD, decoded, pairs, path, unexpected};
use crate::args::{Args, FlagSpec, switch, too_many, value};
use crate::call::Invocation;
use crate::client::{Client, QueryParams, ServerFlags};
use crate::report::{CommandResult, FORMAT, OutputFormat, Report};
use base64::Engine;
use muster_model::typed_key;
use muster_model::visible;

pub(crate) const FLAGS: &[FlagSpec] = &[
    switch("base64", "Print values in base64."),
    switch(
        "detailed",
        "Also print the key's metadata, such as indexes, flags and session.",
    ),
    FORMAT,
    switch("keys", "Print keys instead of values."),
    switch("recurse", "Print all keys with the prefix KEY."),
    value(
        "separator",
        "string",
        "With -keys, collapse keys at this separator.",
    )
    .or("/, or none with -recurse"),
];

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    let key = match args.words.as_slice() {
        [] if args.is_on("keys") || args.is_on("recurse") => "",
        [] => return Err("Error! Missing KEY argument".to_owned()),
        [key] => typed_key(key),
        words => return Err(too_many(1, words.len())),
    };
    if key.is_empty() && !args.is_on("keys") && !args.is_on("recurse") {
        return Err("Error! Missing KEY argument".to_owned());
    }
    let format = OutputFormat::of(args)?;
    let client = call.client()?;
    let asked = |error| format!("Error querying Consul agent: {error}");
    if args.is_on("keys") {
        let keys = keys(&client, args, key).map_err(asked)?;
        return Ok(match format {
            OutputFormat::Json => Report::json(&keys),
            OutputFormat::Pretty => Report::text(
                keys.iter()
                    .map(|key| format!("{}\n", visible(key)))
                    .collect::<String>(),
            ),
        });
    }
    if args.is_on("recurse") {
        let found = pairs(
            &client,
            key,
            QueryParams::default()
                .with("recurse", "true")
                .with_server_flags(args),
        )
        .map_err(asked)?;
        return if format == OutputFormat::Json {
            Ok(Report::json(&found))
        } else {
            recursed(&found, args)
        };
    }
    let read = |key| pairs(&client, key, QueryParams::default().with_server_flags(args));
    let mut found = read(key).map_err(asked)?;
    // `kv import` keeps names exactly, so a key may begin with a slash. A token need not be allowed to read that one.
    if found.is_empty() && args.words[0] != key {
        found = read(&args.words[0]).unwrap_or_default();
    }
    match found.first() {
        None => Err(format!("Error! No key exists at: {key}")),
        Some(pair) if format == OutputFormat::Json => Ok(Report::json(pair)),
        Some(pair) if args.is_on("detailed") => Ok(Report {
            out: detailed(pair, args)?,
            ..Report::default()
        }),
        Some(pair) => {
            let mut out = shown(pair, args)?;
            out.push(b'\n');
            Ok(Report {
                out,
                ..Report::default()
            })
        }
    }
}

fn keys(client: &Client<'_>, args: &Args, prefix: &str) -> Result<Vec<String>, String> {
    let separator = args
        .value("separator")
        .unwrap_or(if args.is_on("recurse") { "" } else { "/" });
    let query = QueryParams::default()
        .with("keys", "true")
        .with("separator", separator)
        .with_server_flags(args);
    let response = client.send(
        "GET",
        &format!("/v1/kv/{}", path(prefix)),
        query,
        Vec::new(),
    )?;
    match response.status {
        200 => decoded(&response.body),
        404 => Ok(Vec::new()),
        _ => Err(unexpected(&response)),
    }
}

fn recursed(found: &[KvPair], args: &Args) -> CommandResult {
    let mut out = Vec::new();
    for (place, pair) in found.iter().enumerate() {
        if args.is_on("detailed") {
            if place > 0 {
                out.push(b'\n');
            }
            out.extend(detailed(pair, args)?);
        } else {
            out.extend(format!("{}:", visible(&pair.key)).into_bytes());
            out.extend(shown(pair, args)?);
            out.push(b'\n');
        }
    }
    Ok(Report {
        out,
        ..Report::default()
    })
}

fn shown(pair: &KvPair, args: &Args) -> Result<Vec<u8>, String> {
    let value = pair.value()?;
    Ok(if args.is_on("base64") {
        STANDARD.encode(value).into_bytes()
    } else {
        value
    })
}

fn detailed(pair: &KvPair, args: &Args) -> Result<Vec<u8>, String> {
    let session = pair
        .session
        .as_deref()
        .filter(|session| !session.is_empty())
        .unwrap_or("-");
    let rows = [
        ("CreateIndex", pair.create_index.to_string()),
        ("Flags", pair.flags.to_string()),
        ("Key", visible(&pair.key).into_owned()),
        ("LockIndex", pair.lock_index.to_string()),
        ("ModifyIndex", pair.modify_index.to_string()),
        ("Session", session.to_owned()),
    ];
    let mut out = rows
        .map(|(name, value)| format!("{name:<17}{value}\n"))
        .concat()
        .into_bytes();
    out.extend(b"Value            ");
    out.extend(shown(pair, args)?);
    out.push(b'\n');
    Ok(out)
}
