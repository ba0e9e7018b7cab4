//! `services deregister`.

use super::defined_in;
use crate::args::{FlagSpec, value};
use crate::call::Invocation;
use crate::client::{QueryParams, path};
use crate::report::{CommandResult, Report};

pub(crate) const FLAGS: &[FlagSpec] = &[value(
    "id",
    "id",
    "ID of the instance to deregister, instead of definition files.",
)];

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let ids = match (call.args.value("id"), call.args.words.as_slice()) {
        (None, []) => return Err("Give at least one file, - for standard input, or -id".to_owned()),
        (Some(_), [_, ..]) => return Err("Give either files or -id, not both".to_owned()),
        (Some(id), []) => vec![id.to_owned()],
        (None, _) => defined_in(&call.args)?
            .into_iter()
            .map(|service| service.spec.id)
            .collect(),
    };
    let client = call.client()?;
    let mut report = Report::default();
    for id in ids {
        let sent = client.succeed(
            "PUT",
            &format!("/v1/agent/service/deregister/{}", path(&id)),
            QueryParams::default(),
            Vec::new(),
        );
        match sent {
            Ok(answer) => report.warn_of(&answer),
            Err(error) => {
                report
                    .err
                    .push_str(&format!("Error deregistering service {id:?}: {error}\n"));

                // On a failing disk each one takes effect, although it gets an error.
                report.code = 1;
                continue;
            }
        }
        report
            .out
            .extend(format!("Deregistered service: {id}\n").into_bytes());
    }
    Ok(report)
}
