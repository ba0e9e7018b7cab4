//! `snapshot decode`.

use super::load;
use crate::call::Invocation;
use crate::report::{CommandResult, Report};
use muster_consul::json_lines;
use serde_json::json;
use std::io::{self, BufWriter, Write};

/// Prints the metadata and then each row, as one line of JSON.
pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let (meta, rows) = load(call.args.only_word("FILE")?)?;
    let header = json!({"Type": "SnapshotHeader", "Data": meta});

    // The text can be several times the size of the state.
    let mut out = BufWriter::new(io::stdout().lock());
    let printed = writeln!(out, "{header}")
        .and_then(|()| json_lines(rows).try_for_each(|line| out.write_all(&line)))
        .and_then(|()| out.flush());
    Ok(printed.map_or_else(|error| Report::unprinted(&error), |()| Report::default()))
}
