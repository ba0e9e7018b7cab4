//! Histories as files: our JSON lines, and Jepsen's operations as EDN, as JSON or as the lines of its log.

mod check;
mod edn;
mod jepsen;
mod jsonl;
mod strings;
#[cfg(test)]
mod tests;
mod times;

pub use jepsen::FailedCas;
pub(crate) use jepsen::unquoted;

use crate::history::{Clock, History, Nanos};
use crate::warning::Warnings;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, BufRead, Read, Write};
use std::path::{Path, PathBuf};
use times::FileTimes;

/// A parse error in a history file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {rule}")]
pub struct LineError {
    /// Counted from 1.
    pub line: usize,
    /// The field, and the rule that it breaks.
    pub rule: String,
}

/// A history file that could not be loaded.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {reason}")]
pub struct FileError {
    /// The path that was being loaded.
    pub path: PathBuf,
    /// Why loading failed.
    pub reason: String,
}

/// A fault and when it was active. It is only displayed, and does not affect the verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FaultSpan {
    /// A description of the fault.
    pub fault: String,
    /// When the fault was injected.
    pub from: Nanos,
    /// When the fault ended; `None` if it never did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Nanos>,
}

/// The contents of a history file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recording {
    /// The client operations to check.
    pub history: History,
    /// Faults injected during the recording.
    pub faults: Vec<FaultSpan>,
    /// The unit of the times.
    pub clock: Clock,
    /// Whether Jepsen's `:fail` of a `:cas` was taken as a failed comparison.
    pub has_assumed_refusals: bool,
    /// How many of Jepsen's `:cas` ended in `:fail` without naming an error.
    pub failed_cas_count: usize,
    /// How the file wrote an operation and its response, by its position in the history.
    pub words: BTreeMap<usize, String>,
    /// When the client gave up on an operation without a response, by its position. Only displayed.
    pub abandoned: BTreeMap<usize, Nanos>,
    /// Whether stale reads have to be linearizable, like all others.
    pub has_strict_stale_reads: bool,
    #[doc(hidden)]
    pub source: Source,
}

/// What a file says beyond its [`History`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Source {
    pub(crate) warnings: Warnings,
    pub(crate) times: FileTimes,
    /// By position in the history, how many writes the key had after an operation. Empty if the file does not count.
    pub(crate) write_counts: Vec<Option<u64>>,
}

/// About ten million operations.
const MAX_FILE_BYTES: u64 = 2 << 30;

/// The files of a Jepsen store directory that hold its history, the most exact first.
const STORE_FILES: [&str; 5] = [
    "history.edn",
    "history.json",
    "history.jsonl",
    "history.txt",
    "jepsen.log",
];

/// The history in a test's store directory, or in that of the latest test below it.
fn history_in(directory: &Path) -> Result<PathBuf, String> {
    let tests = [directory.to_owned(), directory.join("latest")];
    let mut files = tests
        .iter()
        .flat_map(|test| STORE_FILES.map(|name| test.join(name)));

    files.find(|file| file.is_file()).ok_or_else(|| {
        format!(
            "is a directory, and neither it nor its `latest` has any of {}",
            STORE_FILES.join(", ")
        )
    })
}

/// An EDN map begins with a keyword, not with a string.
fn begins_json_object(text: &str) -> bool {
    let inside = text.trim_start().strip_prefix('{');
    inside.is_some_and(|rest| rest.trim_start().starts_with('"'))
}

/// The text of a file, and its first line that has a replacement character, if any bytes were replaced.
fn decode(bytes: &[u8]) -> (Cow<'_, str>, Option<usize>) {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);

    let damaged_line = is_malformed.then(|| {
        let intact = text
            .chars()
            .take_while(|c| *c != char::REPLACEMENT_CHARACTER);
        1 + intact.filter(|c| *c == '\n').count()
    });
    (text, damaged_line)
}

impl Recording {
    /// Reads a text in any of the formats. A failed `:cas` only means that it did not happen.
    pub fn parse(text: &str) -> Result<Recording, LineError> {
        Recording::parse_as(text, FailedCas::Ignored)
    }

    /// Like [`parse`](Self::parse), with an explicit meaning for a failed `:cas`.
    pub fn parse_as(text: &str, failed_cas: FailedCas) -> Result<Recording, LineError> {
        // A caller's `read_to_string` keeps the byte-order mark.
        let text = text.trim_start_matches('\u{feff}');
        if text.contains('\r') && !text.contains('\n') {
            return Recording::parse_as(&text.replace('\r', "\n"), failed_cas);
        }

        if jepsen::is_json(text) {
            return jepsen::read(text, failed_cas);
        }

        let start = text.trim_start();
        if start.strip_prefix('[').is_some_and(begins_json_object) {
            return Err(LineError {
                line: 1 + text[..text.len() - start.len()].matches('\n').count(),
                rule: "must be JSON lines, not a JSON array: convert it with jq -c '.[]'"
                    .to_owned(),
            });
        }

        if begins_json_object(text) {
            jsonl::read(text)
        } else {
            jepsen::read(text, failed_cas)
        }
    }

    /// Reads a file, or the history in one of Jepsen's store directories. An empty history is an error, since its
    /// verdict would be meaningless.
    pub fn load(path: &Path, failed_cas: FailedCas) -> Result<Recording, FileError> {
        let refuse = |reason: String| FileError {
            path: path.to_owned(),
            reason,
        };
        if path.is_dir() {
            return Recording::load(&history_in(path).map_err(refuse)?, failed_cas);
        }

        let file = std::fs::File::open(path).map_err(|e| refuse(e.to_string()))?;
        let size = file.metadata().map_or(0, |metadata| metadata.len());
        Recording::read_sized(file, size, path, failed_cas)
    }

    /// Like [`load`](Self::load), for a stream. `path` names it in errors.
    pub fn read(
        from: impl Read,
        path: &Path,
        failed_cas: FailedCas,
    ) -> Result<Recording, FileError> {
        Recording::read_sized(from, 0, path, failed_cas)
    }

    /// Reads a stream that is expected to have `size` bytes. A buffer that grows would hold them twice for a moment.
    fn read_sized(
        from: impl Read,
        size: u64,
        path: &Path,
        failed_cas: FailedCas,
    ) -> Result<Recording, FileError> {
        let refuse = |reason: String| FileError {
            path: path.to_owned(),
            reason,
        };

        let mut bytes = Vec::with_capacity(size.min(MAX_FILE_BYTES + 1) as usize);
        let mut bounded = from.take(MAX_FILE_BYTES + 1);
        bounded
            .read_to_end(&mut bytes)
            .map_err(|e| refuse(e.to_string()))?;
        match bytes[..] {
            _ if bytes.len() as u64 > MAX_FILE_BYTES => {
                return Err(refuse(
                    "must not be larger than 2 GiB; split it by key".to_owned(),
                ));
            }
            [0x1f, 0x8b, ..] => {
                return Err(refuse("is compressed; unpack it with gunzip".to_owned()));
            }
            _ => {}
        }

        let (text, damaged_line) = decode(&bytes);
        let mut recording =
            Recording::parse_as(&text, failed_cas).map_err(|e| refuse(e.to_string()))?;
        if let Some(line) = damaged_line {
            recording.source.warnings.add("encoding", line, || {
                "this is not UTF-8. Keys and values that differ only in such bytes count as equal. \
                 Save the file as UTF-8."
                    .to_owned()
            });
        }

        if recording.history.operations.is_empty() {
            Err(refuse("holds no operation".to_owned()))
        } else {
            Ok(recording)
        }
    }

    /// Writes the recording as JSON lines. They have no field for the versions of Jepsen's etcd test.
    pub fn write(&self, mut to: impl Write) -> io::Result<()> {
        for (at, operation) in self.history.operations.iter().enumerate() {
            jsonl::write_line(
                &jsonl::Line::of(operation, self.abandoned.get(&at).copied()),
                &mut to,
            )?;
        }
        self.faults
            .iter()
            .try_for_each(|fault| jsonl::write_line(fault, &mut to))
    }
}

/// Reads JSON lines. Empty lines are skipped; anything not understood is an error that names its line. Only a
/// [`Recording`] keeps the warnings about fields that are not checked.
pub fn read_lines(from: impl BufRead) -> Result<History, LineError> {
    let text = io::read_to_string(from).map_err(|e| LineError {
        line: 1,
        rule: e.to_string(),
    })?;
    Ok(jsonl::read(&text)?.history)
}

/// Writes a history as [`read_lines`] reads it.
pub fn write_lines(history: &History, mut to: impl Write) -> io::Result<()> {
    history
        .operations
        .iter()
        .try_for_each(|operation| jsonl::write_line(&jsonl::Line::of(operation, None), &mut to))
}
