//! `snapshot`: backups of the cluster state.

pub(super) mod decode;
pub(super) mod inspect;
pub(super) mod restore;
pub(super) mod save;

use super::call::{Action, CliCommand};
use super::client::{CLIENT_FLAGS, SERVER_FLAGS};
use muster_consul::{ConsulSnapshot, ImportAction, ImportReport, import_archive};
use muster_state::StateRows;
use muster_state::archive::{ArchiveError, ArchiveReader, Meta, TableSize, Tally};
use muster_state::kv::Entry;
use std::fs::File;
use std::io::{BufReader, ErrorKind, Read};

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "snapshot decode",
        arguments: "FILE",
        about: "Prints the contents of a snapshot file as JSON lines, secrets included.",
        example: "backup.snap",
        flags: Vec::new,
        action: Action::Report(decode::run),
    },
    CliCommand {
        name: "snapshot inspect",
        arguments: "FILE",
        about: "Summarizes the contents of a snapshot file.",
        example: "backup.snap",
        flags: || [inspect::FLAGS].concat(),
        action: Action::Report(inspect::run),
    },
    CliCommand {
        name: "snapshot restore",
        arguments: "FILE",
        about: "Replaces the cluster state with a Muster or Consul snapshot; - is standard input.",
        example: "backup.snap",
        flags: || [CLIENT_FLAGS, SERVER_FLAGS, restore::FLAGS].concat(),
        action: Action::Report(restore::run),
    },
    CliCommand {
        name: "snapshot save",
        arguments: "FILE",
        about: "Saves a snapshot of the cluster state to a file.",
        example: "backup.snap",
        flags: || [save::FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(save::run),
    },
];

/// The read buffer size, in bytes.
const PIECE: usize = 1 << 20;

fn open(file: &str) -> Result<File, String> {
    File::open(file).map_err(|e| format!("Error opening snapshot file: {file}: {e}"))
}

/// The verified rows of an archive. Of Consul's, those that Muster can import.
pub(super) fn load(file: &str) -> Result<(Meta, StateRows), String> {
    let damaged = |error: ArchiveError| format!("Error reading snapshot: {file}: {error}");

    let reader =
        ArchiveReader::open(BufReader::with_capacity(PIECE, open(file)?)).map_err(damaged)?;
    let meta = reader.meta().clone();
    let rows = if meta.is_consul() {
        import_archive(reader).map_err(damaged)?.rows
    } else {
        reader.load().map_err(damaged)?.rows()
    };
    Ok((meta, rows))
}

/// Reads and verifies a whole archive in chunks, calling `each` for every key. Only Consul's has a report.
fn check(
    file: &str,
    opened: impl Read,
    each: &mut dyn FnMut(&Entry),
) -> Result<(Meta, Vec<TableSize>, ImportReport), String> {
    let wrong = |e: &dyn std::fmt::Display| format!("{file}: {e}");
    let damaged = |e: ArchiveError| match e {
        ArchiveError::Compression(e) if e.kind() == ErrorKind::UnexpectedEof => {
            wrong(&"failed to decompress snapshot: unexpected EOF, it is cut off")
        }
        other => wrong(&other),
    };
    let mut reader =
        ArchiveReader::open(BufReader::with_capacity(PIECE, opened)).map_err(damaged)?;
    let meta = reader.meta().clone();
    if meta.is_consul() {
        let ConsulSnapshot {
            mut rows,
            mut report,
            tables,
            ..
        } = import_archive(reader).map_err(damaged)?;
        std::mem::take(&mut rows.entries)
            .iter()
            .for_each(|entry| each(entry));
        if let Err(why) = rows.encode() {
            report.add(ImportAction::Refused, "conflicting objects", 1, &why);
        }
        return Ok((meta, tables, report));
    }
    let mut tally = Ok(Tally::default());
    while let Some(piece) = reader.piece(PIECE).map_err(damaged)? {
        // A decoding error most likely means corruption, which the final checksum reports better.
        tally = tally.and_then(|mut tally| tally.take(&piece, each).map(|()| tally));
    }
    let tables = tally.and_then(Tally::finish).map_err(|e| wrong(&e))?;
    Ok((meta, tables, ImportReport::default()))
}
