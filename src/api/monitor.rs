//! `/v1/agent/monitor`: log levels, and the text and JSON formats of log lines.

use super::params::Params;
use super::{ApiError, date};
use muster_model::{Timestamp, quote};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;

/// Log levels, most severe first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Something failed.
    Error,
    /// Something needs attention before it fails.
    Warn,
    /// Normal events of interest to operators.
    Info,
    /// Details for debugging.
    Debug,
    /// Everything.
    Trace,
}

impl Level {
    /// Parses a level name, case-insensitively.
    pub fn parse(name: &str) -> Option<Level> {
        match name.to_ascii_lowercase().as_str() {
            "error" | "err" => Some(Level::Error),
            "warn" => Some(Level::Warn),
            "info" => Some(Level::Info),
            "debug" => Some(Level::Debug),
            "trace" => Some(Level::Trace),
            _ => None,
        }
    }

    /// Its name in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Level::Error => "error",
            Level::Warn => "warn",
            Level::Info => "info",
            Level::Debug => "debug",
            Level::Trace => "trace",
        }
    }
}

/// How lines are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineFormat {
    /// `2021-01-01T00:00:00.000Z [INFO]  agent: message: key=value`.
    Text,
    /// One object a line (`logjson`).
    Json,
}

/// The parameters of a monitor request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Monitor {
    /// The lowest level to send (`loglevel`).
    pub level: Level,
    /// How lines are written.
    pub form: LineFormat,
}

/// Reads the parameters of a request.
///
/// # Errors
/// 400 for an unknown level.
pub fn monitor(params: &Params<'_>) -> Result<Monitor, ApiError> {
    let name = params.value("loglevel").unwrap_or("info");
    let level = Level::parse(name)
        .ok_or_else(|| ApiError::bad_request(format!("Unknown log level: {name}")))?;
    Ok(Monitor {
        level,
        form: if params.switch("logjson") {
            LineFormat::Json
        } else {
            LineFormat::Text
        },
    })
}

/// The body of `/v1/agent/log-level`, a Muster extension.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LogLevelShape {
    /// The level's name.
    #[serde(alias = "level")]
    pub level: String,
}

/// The level that the body of a request asks for.
///
/// # Errors
/// 400 for a body that names none.
pub fn wanted_level(body: &[u8]) -> Result<Level, ApiError> {
    let shape: LogLevelShape = serde_json::from_slice(body)
        .map_err(|error| ApiError::bad_request(format!("Request decode failed: {error}")))?;
    let unknown = || {
        ApiError::bad_request(format!(
            "Level {} must be one of trace, debug, info, warn, error",
            quote(&shape.level)
        ))
    };
    Level::parse(&shape.level).ok_or_else(unknown)
}

/// One line of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// When it was written.
    pub time: Timestamp,
    /// The severity.
    pub level: Level,
    /// The logging module, such as `agent` or `agent.raft`.
    pub module: String,
    /// The message without time, level and fields.
    pub message: String,
    /// Structured fields, in order.
    pub fields: Vec<(String, String)>,
}

/// Maximum length of a line, in bytes. Longer ones are truncated.
const MAX_LINE_BYTES: usize = 16 * 1024;

impl LogLine {
    /// The line with its newline.
    pub fn write(&self, form: LineFormat) -> String {
        let mut line = match form {
            LineFormat::Text => self.text(),
            LineFormat::Json => serde_json::to_string(&LogObject(self)).expect("names and texts"),
        };
        if form == LineFormat::Text && line.len() > MAX_LINE_BYTES {
            line.truncate(line.floor_char_boundary(MAX_LINE_BYTES));
            line.push_str("...");
        }
        line.push('\n');
        line
    }

    fn text(&self) -> String {
        let nanos = self.time.as_unix_nanos();
        let seconds = date::rfc3339(nanos / 1_000_000_000);
        let level = format!("[{}]", self.level.as_str().to_ascii_uppercase());
        let mut text = format!(
            "{}.{:03}Z {level:<7} {}: {}",
            seconds.trim_end_matches('Z'),
            nanos / 1_000_000 % 1_000,
            self.module,
            escape_controls(&self.message)
        );
        for (at, (name, value)) in self.fields.iter().enumerate() {
            text.push_str(if at == 0 && !self.message.is_empty() {
                ": "
            } else {
                " "
            });
            text.push_str(name);
            text.push('=');
            if value.is_empty()
                || value
                    .chars()
                    .any(|c| c.is_whitespace() || c.is_control() || "\"=\\".contains(c))
            {
                text.push_str(&quote(value));
            } else {
                text.push_str(value);
            }
        }
        text
    }
}

/// Escapes what could forge a log line or steer a terminal.
pub fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        // Line and paragraph separators, and the marks that reorder text.
        let is_layout = matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if c.is_control() || is_layout {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// The line as a JSON object: metadata under keys that start with `@`, then its fields.
struct LogObject<'a>(&'a LogLine);

impl Serialize for LogObject<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let LogLine {
            time,
            level,
            module,
            message,
            fields,
        } = self.0;
        let nanos = time.as_unix_nanos();
        let seconds = date::rfc3339(nanos / 1_000_000_000);
        let mut object: BTreeMap<&str, &str> = fields
            .iter()
            .map(|(name, value)| (name.as_str(), cut(value)))
            .collect();
        let timestamp = format!(
            "{}.{:06}Z",
            seconds.trim_end_matches('Z'),
            nanos / 1_000 % 1_000_000
        );
        object.extend([
            ("@level", level.as_str()),
            ("@message", cut(message)),
            ("@module", module),
            ("@timestamp", &timestamp),
        ]);
        object.serialize(to)
    }
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_LINE_BYTES)]
}

#[cfg(test)]
mod tests {
    use super::{Level, LineFormat, LogLine, Monitor, monitor};
    use crate::params::Params;
    use muster_model::Timestamp;

    fn line(level: Level, message: &str, fields: &[(&str, &str)]) -> LogLine {
        LogLine {
            time: Timestamp::from_unix_nanos(1_609_459_200_012_345_678),
            level,
            module: "agent".to_owned(),
            message: message.to_owned(),
            fields: fields
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
        }
    }

    #[test]
    fn levels_are_asked_for_in_any_case_and_info_is_what_nobody_asks_for() {
        let asked = |query: &str| monitor(&Params::parse(query));
        assert_eq!(
            asked(""),
            Ok(Monitor {
                level: Level::Info,
                form: LineFormat::Text
            })
        );
        assert_eq!(
            asked("loglevel=ERR&logjson"),
            Ok(Monitor {
                level: Level::Error,
                form: LineFormat::Json
            })
        );
        assert_eq!(asked("loglevel=Trace").unwrap().level, Level::Trace);
        let refused = asked("loglevel=zz").unwrap_err();
        assert_eq!(
            (refused.status, refused.text.as_ref()),
            (400, "Unknown log level: zz")
        );
    }

    #[test]
    fn a_line_is_time_level_module_message_and_fields() {
        assert_eq!(
            line(
                Level::Info,
                "joined",
                &[
                    ("node", "a"),
                    ("why", "two words"),
                    ("none", ""),
                    ("q", "x=\"y\"")
                ]
            )
            .write(LineFormat::Text),
            "2021-01-01T00:00:00.012Z [INFO]  agent: joined: node=a why=\"two words\" none=\"\" q=\"x=\\\"y\\\"\"\n"
        );
        assert_eq!(
            line(Level::Error, "a\nb", &[]).write(LineFormat::Text),
            "2021-01-01T00:00:00.012Z [ERROR] agent: a\\nb\n"
        );
    }

    #[test]
    fn a_line_as_json_is_one_object() {
        assert_eq!(
            line(Level::Warn, "joi\"ned", &[("node", "a")]).write(LineFormat::Json),
            "{\"@level\":\"warn\",\"@message\":\"joi\\\"ned\",\"@module\":\"agent\",\"@timestamp\":\"2021-01-01T00:00:00.012345Z\",\"node\":\"a\"}\n"
        );
    }

    #[test]
    fn a_line_without_end_is_cut_between_characters() {
        let long = line(
            Level::Info,
            &"\u{e9}".repeat(20_000),
            &[("f", &"\u{e9}".repeat(20_000))],
        );
        assert!(
            long.write(LineFormat::Text).len() < 17_000
                && long.write(LineFormat::Text).ends_with("...\n")
        );
        assert!(long.write(LineFormat::Json).len() < 34_000);
    }
}
