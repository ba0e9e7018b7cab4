//! `kv rollback`.

use super::{KvPair, decoded, path, unexpected};
use crate::args::{FlagSpec, value};
use crate::call::Invocation;
use crate::client::{Client, QueryParams};
use crate::report::{CommandResult, Report};
use muster_model::typed_key;

pub(crate) const FLAGS: &[FlagSpec] = &[value(
    "index",
    "n",
    "Index to roll back to, as shown by 'kv history'. Required.",
)];

/// Restores a key's earlier value, unless it is modified concurrently.
pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let key = typed_key(call.args.only_word("KEY")?);
    let index = call
        .args
        .number("index")?
        .ok_or("Error! Missing flag -index")?;
    let client = call.client()?;
    let target = format!("/v1/kv/{}", path(key));
    let dc = || QueryParams::default().with_some("dc", call.args.value("datacenter"));
    let then = find(&client, &target, dc().with("at", index))?;
    let now = find(&client, &target, dc())?;
    let cas = now.as_ref().map_or(0, |now| now.modify_index);
    let answer = match (then, now) {
        (None, None) => {
            return Ok(Report::line(format_args!(
                "Nothing to do: {key} is not there and was not at index {index}"
            )));
        }
        (Some(then), _) => client.succeed(
            "PUT",
            &target,
            dc().with("flags", then.flags).with("cas", cas),
            then.value()?,
        )?,
        (None, Some(_)) => client.succeed("DELETE", &target, dc().with("cas", cas), Vec::new())?,
    };
    match decoded(&answer)? {
        true => Ok(Report::line(format_args!(
            "Success! {key} is what it was at index {index}"
        ))),
        false => Err(format!(
            "Error! {key} was modified concurrently: nothing was written; check it and try again"
        )),
    }
}

fn find(client: &Client<'_>, target: &str, query: QueryParams) -> Result<Option<KvPair>, String> {
    let response = client.send("GET", target, query, Vec::new())?;
    match response.status {
        200 => decoded::<Vec<KvPair>>(&response.body).map(|mut found| found.pop()),
        404 => Ok(None),
        _ => Err(unexpected(&response)),
    }
}
