//! `migrate unblock`: the way out when Muster is lost while its write block is set.

use super::{ROUTE, source};
use crate::call::Invocation;
use crate::client::{QueryParams, decoded, unexpected};
use crate::report::{CommandResult, OutputFormat, Report};
use muster_api::migration::MigrationStatus;
use muster_migration::ConsulClient;
use muster_model::visible;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_state::migration::MigrationPhase;
use serde_json::json;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let source = source(call)?;
    let format = OutputFormat::of(&call.args)?;

    match running_phase(call)? {
        None => {}
        Some(MigrationPhase::Finishing | MigrationPhase::Switched) => {
            return Err(
                "Error: Muster is running and has switched, so both clusters would accept writes. To go back, see \
                 docs/operate/migrate.md#after-the-switch."
                    .to_owned(),
            );
        }
        Some(_) => {
            return Err(
                "Error: Muster is running: 'muster migrate abort' lifts its write block."
                    .to_owned(),
            );
        }
    }

    let lifted = Tokio::block_on(async {
        let consul = ConsulClient::<Tokio>::new(source).await?;
        consul.lift_recorded_fence().await
    });
    let (restored, failures) =
        lifted.map_err(|why| format!("Error: {}\nOnly the migration token passes the write block. This command can be repeated.", visible(&why)))?;

    let report = match format {
        OutputFormat::Json => Report::json(&json!({"Restored": restored, "Errors": failures})),
        OutputFormat::Pretty => Report::line(text(restored, &failures)),
    };
    Ok(Report {
        code: (!failures.is_empty()).into(),
        ..report
    })
}

/// `None` if no Muster cluster with a leader and a migration answers.
fn running_phase(call: &Invocation<'_>) -> Result<Option<MigrationPhase>, String> {
    let Ok(response) = call
        .client()?
        .send("GET", ROUTE, QueryParams::default(), Vec::new())
    else {
        return Ok(None);
    };

    match response.status {
        200 => Ok(decoded::<MigrationStatus>(&response.body)
            .ok()
            .and_then(|status| status.phase)),
        403 => Err(format!(
            "Error: Muster may be running, and refuses this token: {}",
            unexpected(&response)
        )),
        _ => Ok(None),
    }
}

fn text(restored: usize, failures: &[String]) -> String {
    if restored == 0 && failures.is_empty() {
        return "Consul has no write block.".to_owned();
    }

    let mut lines = vec![format!(
        "ACL objects that have their rights back: {restored}."
    )];
    if !failures.is_empty() {
        lines.push("These are still blocked. Correct them in Consul, and remove the mark from their description:".to_owned());
        lines.extend(failures.iter().map(|why| format!("  {}", visible(why))));
    }
    lines.push("Muster's servers must stay stopped: if they have completed the switch, both clusters would accept writes.".to_owned());
    lines.join("\n")
}
