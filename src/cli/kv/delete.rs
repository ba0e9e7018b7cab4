//! `kv delete`.

use super::{path, took_effect};
use crate::args::{FlagSpec, switch, too_many, value};
use crate::call::Invocation;
use crate::client::QueryParams;
use crate::report::{CommandResult, Report};
use muster_model::typed_key;

pub(crate) const FLAGS: &[FlagSpec] = &[
    switch(
        "cas",
        "Check-and-set: delete only if the key's ModifyIndex equals -modify-index.",
    ),
    super::FENCE,
    value("modify-index", "n", "The ModifyIndex that -cas expects."),
    switch("recurse", "Delete all keys with the prefix KEY."),
];

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    let (recurse, cas, index) = (
        args.is_on("recurse"),
        args.is_on("cas"),
        args.number("modify-index")?.filter(|index| *index > 0),
    );
    let key = match args.words.as_slice() {
        [] => "",
        [key] => typed_key(key),
        words => return Err(too_many(1, words.len())),
    };
    match (recurse, cas, index) {
        (false, _, _) if key.is_empty() => return Err("Error! Missing KEY argument".to_owned()),
        (true, true, _) => return Err("Error! Cannot specify both -cas and -recurse".to_owned()),
        (_, true, None) => {
            return Err("Error! Must specify -modify-index with -cas, above 0".to_owned());
        }
        (_, false, Some(_)) => {
            return Err("Error! Cannot specify -modify-index without -cas".to_owned());
        }
        (_, _, _) => {}
    }
    let query = QueryParams::default()
        .with_some("recurse", recurse.then_some("true"))
        .with_some("cas", index)
        .with_some("fence", args.value("fence"))
        .with_some("dc", args.value("datacenter"));
    let body = call.client()?.succeed(
        "DELETE",
        &format!("/v1/kv/{}", path(key)),
        query,
        Vec::new(),
    );
    let took = body
        .and_then(|body| took_effect(&body))
        .map_err(|e| format!("Error! Did not delete key {key}: {e}"))?;
    match (took, recurse) {
        (true, true) => Ok(Report::line(format!(
            "Success! Deleted keys with prefix: {key}"
        ))),
        (true, false) => Ok(Report::line(format!("Success! Deleted key: {key}"))),
        (false, _) => Err(format!("Error! Did not delete key {key}: CAS failed")),
    }
}
