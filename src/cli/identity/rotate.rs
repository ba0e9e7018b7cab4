//! `tls rotate-ca`. The rotation's state is replicated, so running the command again continues it.

use super::in_datacenter;
use crate::api::identity::CaRotation;
use crate::cli::args::{FlagSpec, value};
use crate::cli::call::Invocation;
use crate::cli::client::decoded;
use crate::cli::report::{CommandResult, OutputFormat, Report};
use crate::model::visible;
use crate::runtime::Runtime;
use crate::runtime::tokio::Tokio;
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] =
    &[value("timeout", "duration", "How long to wait for all members.").or("1m")];

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_NAMES_IN_PROGRESS: usize = 8;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let (format, client, began) = (OutputFormat::of(&call.args)?, call.client()?, Tokio::now());
    let timeout = call
        .args
        .duration("timeout")?
        .unwrap_or(Duration::from_secs(60));
    let step = |name| {
        decoded::<CaRotation>(&client.succeed(
            "PUT",
            &format!("/v1/operator/ca/{name}"),
            in_datacenter(call),
            Vec::new(),
        )?)
    };
    step("rotate").map_err(|e| format!("Error starting the rotation: {e}"))?;
    loop {
        let is_late = Tokio::now().since(began) >= timeout;
        let obstacle = match step("finish-rotation") {
            Ok(done) if done.finished && format == OutputFormat::Json => {
                return Ok(Report::json(&done));
            }
            Ok(done) if done.finished => {
                return Ok(Report::line(format!(
                    "Every member uses the new root {}. The previous one is no longer trusted.",
                    done.active_root
                )));
            }
            Ok(CaRotation { pending, .. }) => {
                let shown = pending.iter().take(if is_late {
                    usize::MAX
                } else {
                    MAX_NAMES_IN_PROGRESS
                });
                format!(
                    "Members without the new root ({}): {}",
                    pending.len(),
                    shown
                        .map(|name| visible(name.as_str()))
                        .collect::<Vec<_>>()
                        .join(", ")
                )
            }
            Err(error) => error,
        };
        if is_late || call.env.pause(POLL_INTERVAL, &obstacle).is_err() {
            return Err(format!(
                "{obstacle}\nThe rotation is not finished, and both roots stay trusted. Start or force-leave the members that are down, and run this command again."
            ));
        }
    }
}
