//! `kv put`.

use super::{content, path, took_effect};
use crate::args::{FlagSpec, switch, too_many, value};
use crate::call::Invocation;
use crate::client::QueryParams;
use crate::report::{CommandResult, Report};
use muster_api::from_base64;
use muster_model::decode_text;
use muster_model::typed_key;

pub(crate) const FLAGS: &[FlagSpec] = &[
    switch("acquire", "Acquire the lock on the key for -session."),
    switch("base64", "Decode DATA from base64."),
    switch(
        "cas",
        "Check-and-set: write only if the key's ModifyIndex equals -modify-index.",
    ),
    super::FENCE,
    value(
        "flags",
        "n",
        "Opaque unsigned 64-bit integer to store with the value.",
    )
    .or("0"),
    value(
        "modify-index",
        "n",
        "The ModifyIndex that -cas expects; 0 means that the key must not exist.",
    )
    .or("0"),
    switch(
        "release",
        "Release the lock that -session holds on the key.",
    ),
    value("session", "id", "Session for -acquire and -release."),
    value(
        "ttl",
        "duration",
        "Delete the key after this time, unless -ttl-refresh renews it.",
    )
    .or("no expiry"),
    switch(
        "ttl-refresh",
        "Renew the key's TTL without writing a value.",
    ),
];

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    let (key, argument) = match args.words.as_slice() {
        [] => return Err("Error! Missing KEY argument".to_owned()),
        [key] => (typed_key(key), ""),
        [key, argument] => (typed_key(key), argument.as_str()),
        words => return Err(too_many(2, words.len())),
    };
    if key.is_empty() {
        return Err("Error! Missing KEY argument".to_owned());
    }
    let (acquire, release, cas) = (
        args.is_on("acquire"),
        args.is_on("release"),
        args.is_on("cas"),
    );
    let (index, session) = (args.number("modify-index")?, args.value("session"));
    match (acquire, release, cas, session, index) {
        (true, true, _, _, _) => {
            return Err("Error! Cannot specify both -acquire and -release".to_owned());
        }
        (true, _, true, _, _) | (_, true, true, _, _) => {
            return Err("Error! Cannot specify -cas with -acquire or -release".to_owned());
        }
        (true, _, _, None, _) | (_, true, _, None, _) => {
            return Err("Error! Missing -session (required with -acquire and -release)".to_owned());
        }
        (_, _, false, _, Some(1..)) => {
            return Err("Error! Cannot specify -modify-index without -cas".to_owned());
        }
        (_, _, _, _, _) => {}
    }
    let index = cas.then_some(index.unwrap_or(0));

    let mut value = content(call, argument)?;
    if args.is_on("base64") {
        let text =
            decode_text(value).map_err(|e| format!("Error! Cannot base 64 decode data: {e}"))?;
        value = from_base64(text.trim()).map_err(|at| {
            format!("Error! Cannot base 64 decode data: illegal data at byte {at}")
        })?;
    }
    let query = QueryParams::default()
        .with_some(
            "flags",
            args.number_of_any_base("flags")?
                .filter(|flags| *flags != 0),
        )
        .with_some("cas", index)
        .with_some("acquire", session.filter(|_| acquire))
        .with_some("release", session.filter(|_| release))
        .with_some("fence", args.value("fence"))
        .with_some("ttl", args.value("ttl"))
        .with_some("ttl-refresh", args.is_on("ttl-refresh").then_some("true"))
        .with_some("dc", args.value("datacenter"));
    let body = call
        .client()?
        .succeed("PUT", &format!("/v1/kv/{}", path(key)), query, value);
    let took = body
        .and_then(|body| took_effect(&body))
        .map_err(|e| format!("Error! Failed writing data: {e}"))?;
    match (took, acquire, release, index) {
        (true, true, _, _) => Ok(Report::line(format!("Success! Lock acquired on: {key}"))),
        (true, false, true, _) => Ok(Report::line(format!("Success! Lock released on: {key}"))),
        (true, false, false, _) => Ok(Report::line(format!("Success! Data written to: {key}"))),
        (false, true, _, _) => Err("Error! Did not acquire lock".to_owned()),
        (false, false, true, _) => Err("Error! Did not release lock".to_owned()),
        (false, false, false, Some(0)) => Err(format!(
            "Error! Did not write to {key}: CAS performed with index=0 and key already exists."
        )),
        (false, false, false, _) => Err(format!("Error! Did not write to {key}: CAS failed")),
    }
}
