//! `snapshot restore`.

use super::{check, open};
use crate::args::{FlagSpec, switch};
use crate::call::Invocation;
use crate::client::QueryParams;
use crate::report::{CommandResult, Report};
use crate::upload::FileBody;
use muster_consul::ImportAction;
use muster_model::{ErrorKind, visible};
use muster_runtime::tokio::sys::system;
use muster_state::acl::AclRestoreReport;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};

pub(crate) const FLAGS: &[FlagSpec] = &[switch(
    "revive-tokens",
    "Also restore the ACL tokens that this cluster has deleted since.",
)];

/// The largest archive that a server accepts.
const MAX_PIPED_BYTES: u64 = 16 << 30;

const TOKEN_GONE: &str = "Warning: the snapshot's ACL tokens apply now, and this command's token is not among them. Use a management \
    token of the cluster that made the backup.\n";

/// Verifies a snapshot and uploads it. The servers verify it again.
pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let file = call.args.only_word("FILE")?;
    let client = call.client()?;
    let mut opened = open(if file == "-" { "/dev/stdin" } else { file })?;
    let refused = |e: String| format!("Error restoring snapshot: {e}");
    let report;
    if opened.metadata().is_ok_and(|found| found.is_file()) {
        (.., report) = check(file, &opened, &mut |_| ()).map_err(refused)?;
    } else {
        // A pipe can be read only once. The copy stays in memory, since a backup that is piped is often kept off disks.
        let copy = system()
            .anonymous_file("snapshot")
            .map_err(|e| refused(format!("{file}: {e}")))?;
        let mut pipe = CopyingReader {
            from: opened.take(MAX_PIPED_BYTES),
            copy,
        };
        (.., report) = check(file, &mut pipe, &mut |_| ()).map_err(refused)?;
        opened = pipe.copy;
    }
    report.check().map_err(refused)?;
    // Upload the handle that was verified, even if the path has been replaced since.
    let body = opened
        .seek(SeekFrom::Start(0))
        .and_then(|_| FileBody::of_rest(opened));
    let body = body.map_err(|e| format!("Error reading snapshot: {file}: {e}"))?;
    let query = QueryParams::default()
        .with_some("dc", call.args.value("datacenter"))
        .with_some(
            "revive-tokens",
            call.args.is_on("revive-tokens").then_some("true"),
        );
    let response = client
        .upload("/v1/snapshot", query, body)
        .map_err(|e| format!("Error restoring snapshot: {e}"))?;
    let left_out = report
        .texts(ImportAction::LeftOut)
        .map(|rows| format!("\nLeft out: {}", visible(&rows)));
    // The body is empty unless the cluster's own ACLs have changed.
    let acls = serde_json::from_slice(&response.body).unwrap_or_default();
    let restored = format!(
        "Restored snapshot{}{}",
        left_out.collect::<String>(),
        describe(&acls)
    );

    let own_token = client.send(
        "GET",
        "/v1/acl/token/self",
        QueryParams::default(),
        Vec::new(),
    );
    let is_token_gone =
        own_token.is_ok_and(|reply| reply.error_kind() == Some(ErrorKind::TokenNotFound));
    let warning = if is_token_gone { TOKEN_GONE } else { "" };

    Ok(Report {
        err: warning.to_owned(),
        ..Report::line(restored)
    })
}

fn describe(report: &AclRestoreReport) -> String {
    let mut text = String::new();
    for (heading, rows) in [
        (
            "Tokens that stay deleted; -revive-tokens brings them back",
            &report.left_out_tokens,
        ),
        ("Tokens that have changed", &report.changed_tokens),
        ("Policies that have changed", &report.changed_policies),
        ("Roles that have changed", &report.changed_roles),
    ] {
        if rows.count > 0 {
            text += &format!("\n{heading}:");
        }
        for name in &rows.names {
            text += &format!("\n    {}", visible(name));
        }
        if let unlisted @ 1.. = rows.count.saturating_sub(rows.names.len() as u64) {
            text += &format!("\n    and {unlisted} more");
        }
    }
    text
}

/// Writes all that is read to `copy`.
struct CopyingReader {
    from: io::Take<File>,
    copy: File,
}

impl Read for CopyingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(buffer)?;
        self.copy.write_all(&buffer[..length])?;
        Ok(length)
    }
}
