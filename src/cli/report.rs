//! A command's output: standard output, standard error and an exit code.

use super::args::{Args, FlagSpec, value};
use muster_runtime::os_text;
use serde::Serialize;
use std::io;

/// `-format`, for commands with machine-readable output.
pub(super) const FORMAT: FlagSpec = value("format", "pretty|json", "Output format.").or("pretty");

/// The value of `-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OutputFormat {
    /// Human-readable.
    Pretty,
    /// Machine-readable.
    Json,
}

impl OutputFormat {
    /// Parses [`FORMAT`].
    pub(super) fn of(args: &Args) -> Result<OutputFormat, String> {
        match args.value("format").unwrap_or("pretty") {
            "pretty" => Ok(OutputFormat::Pretty),
            "json" => Ok(OutputFormat::Json),
            other => Err(format!(
                "invalid value {other:?} for flag -format: must be pretty or json"
            )),
        }
    }
}

/// Exit code for an unknown command.
pub(super) const UNKNOWN_COMMAND: u8 = 127;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// For standard output.
    pub(super) out: Vec<u8>,
    /// Error messages, for standard error.
    pub(super) err: String,
    /// 0 success, 1 failure, 2 nothing matched, 127 unknown command.
    pub(super) code: u8,
}

impl Report {
    /// Success, printing `text`.
    pub(super) fn text(text: impl Into<String>) -> Report {
        Report {
            out: text.into().into_bytes(),
            ..Report::default()
        }
    }

    /// Success, printing `text` and a newline.
    pub(super) fn line(text: impl std::fmt::Display) -> Report {
        Report::text(format!("{text}\n"))
    }

    /// Passes on the body of a response that has one only if the agent warns.
    pub(super) fn warn_of(&mut self, body: &[u8]) {
        if !body.is_empty() {
            let warning = String::from_utf8_lossy(body);
            self.err
                .push_str(&format!("Warning: {}\n", warning.trim_end()));
        }
    }

    /// Success, printing `value` as indented JSON.
    pub(super) fn json(value: &impl Serialize) -> Report {
        Report::line(serde_json::to_string_pretty(value).expect("results have text for keys"))
    }

    /// Success without results. `text` goes to standard error, so that pipelines do not see it.
    pub(super) fn nothing(text: impl std::fmt::Display) -> Report {
        Report {
            err: format!("{text}\n"),
            ..Report::default()
        }
    }

    /// Failure, with `text` on standard error.
    pub(super) fn failed(text: impl std::fmt::Display) -> Report {
        Report {
            err: format!("{text}\n"),
            code: 1,
            ..Report::default()
        }
    }

    /// Writing to standard output failed.
    pub(super) fn unprinted(error: &io::Error) -> Report {
        match error.kind() {
            // The reader closed the pipe, as `head` does: fail silently.
            io::ErrorKind::BrokenPipe => Report {
                code: 1,
                ..Report::default()
            },
            _ => Report::failed(format_args!(
                "Error writing to standard output: {}",
                os_text(error)
            )),
        }
    }

    /// Appends a hint if the command failed because of a missing ACL permission.
    pub(super) fn advised(mut self, empty_token_file: impl FnOnce() -> Option<String>) -> Report {
        if self.code == 0 || !self.err.contains("lacks permission") {
            return self;
        }

        let hint = match empty_token_file() {
            Some(file) => format!("The token file {file:?} is empty: write a token that has this permission into it\n"),
            None => "Give a token that has this permission with -token, -token-file or CONSUL_HTTP_TOKEN\n".to_owned(),
        };
        self.err.push_str(&hint);
        self
    }
}

/// A command's outcome, where an error is the text for standard error and exit code 1.
pub(super) type CommandResult = Result<Report, String>;
