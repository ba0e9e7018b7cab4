//! `tls rotate-ca`. The leader finishes a rotation by itself, so the command only starts one and waits.

use super::in_datacenter;
use crate::args::{FlagSpec, value};
use crate::call::Invocation;
use crate::client::decoded;
use crate::report::{CommandResult, OutputFormat, Report};
use muster_api::identity::CaRotation;
use muster_model::{NodeName, visible};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] =
    &[value("timeout", "duration", "How long to wait for all members.").or("1m")];

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_NAMES_IN_PROGRESS: usize = 8;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    call.args.duration("timeout")?;
    let format = OutputFormat::of(&call.args)?;

    step(call, "rotate").map_err(|e| format!("Error starting the rotation: {e}"))?;
    let rotation = finish(call)?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&rotation));
    }

    Ok(Report::line(format!(
        "Every member uses the new root {}. The previous one is no longer trusted.\n\
         Copies of identity/ca.pem and unused join tokens still trust it: replace them if its key may have leaked.",
        rotation.active_root
    )))
}

/// Waits until the only trusted root is one that no revoked server has had. That may start a rotation.
pub(super) fn finish(call: &Invocation<'_>) -> Result<CaRotation, String> {
    let deadline = Tokio::now() + call.args.duration("timeout")?.unwrap_or(DEFAULT_TIMEOUT);

    loop {
        let is_late = Tokio::now() >= deadline;
        let max_names = if is_late {
            usize::MAX
        } else {
            MAX_NAMES_IN_PROGRESS
        };

        let obstacle = match step(call, "finish-rotation") {
            Ok(rotation) if rotation.finished => return Ok(rotation),
            Ok(rotation) => waiting_for(&rotation.pending, max_names),
            Err(error) => error,
        };
        if is_late || call.env.pause(POLL_INTERVAL, &obstacle).is_err() {
            return Err(format!(
                "{obstacle}\nThe rotation is not finished, and both roots stay trusted. The leader finishes it when the members \
                 that are down have returned or left: start them, or run 'muster force-leave', with -prune for a server that is gone for good."
            ));
        }
    }
}

fn step(call: &Invocation<'_>, name: &str) -> Result<CaRotation, String> {
    let target = format!("/v1/operator/ca/{name}");
    decoded(
        &call
            .client()?
            .succeed("PUT", &target, in_datacenter(call), Vec::new())?,
    )
}

fn waiting_for(pending: &[NodeName], max_names: usize) -> String {
    let names = Vec::from_iter(
        pending
            .iter()
            .take(max_names)
            .map(|name| visible(name.as_str())),
    );
    format!(
        "Members without the new root ({}): {}",
        pending.len(),
        names.join(", ")
    )
}
