//! `snapshot restore`.

use super::{check, open};
use crate::cli::call::Invocation;
use crate::cli::client::QueryParams;
use crate::cli::report::{CommandResult, Report};
use crate::cli::upload::FileBody;
use std::io::{Seek, SeekFrom};

/// Verifies a snapshot and uploads it. The servers verify it again.
pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let file = call.args.only_word("FILE")?;
    let client = call.client()?;
    let mut opened = open(file)?;
    check(file, &opened, &mut |_| ()).map_err(|e| format!("Error restoring snapshot: {e}"))?;
    // Upload the handle that was verified, even if the path has been replaced since.
    let body = opened.seek(SeekFrom::Start(0)).and_then(|_| FileBody::of_rest(opened));
    let body = body.map_err(|e| format!("Error reading snapshot: {file}: {e}"))?;
    let query = QueryParams::default().with_some("dc", call.args.value("datacenter"));
    client.upload("/v1/snapshot", query, body).map_err(|e| format!("Error restoring snapshot: {e}"))?;
    Ok(Report::line("Restored snapshot"))
}
