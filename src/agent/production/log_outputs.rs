//! Writes each log line to stderr, and to the log file and syslog if they are configured.
//!
//! A failing output stops neither the agent nor its startup. It is retried after a delay, and stderr reports the
//! failure and the number of lost lines.

use super::log_file::RotatingFile;
use super::say;
use super::syslog::SyslogSender;
use crate::agent::support::logging::json_line;
use crate::config::Config;
use crate::model::Instant;
use crate::runtime::Runtime;
use crate::runtime::tokio::Tokio;
use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// The retry delay of a failed output.
const PAUSE: Duration = Duration::from_secs(5);

pub(super) struct LogOutputs {
    further: Vec<Mutex<LogOutput>>,
    is_json: bool,
}

struct LogOutput {
    /// The configuration key that enables it, with its value.
    name: String,
    write: Box<dyn FnMut(&[u8], Level) -> io::Result<()> + Send>,
    missed: u64,
    next_attempt: Instant,
}

impl LogOutput {
    fn new(
        name: String,
        write: impl FnMut(&[u8], Level) -> io::Result<()> + Send + 'static,
    ) -> LogOutput {
        LogOutput {
            name,
            write: Box::new(write),
            missed: 0,
            next_attempt: Instant::ZERO,
        }
    }

    /// Writes a line. Returns a warning about the output itself, if there is one.
    fn take(&mut self, line: &[u8], level: Level, now: Instant) -> Option<String> {
        if now < self.next_attempt {
            self.missed += 1;
            return None;
        }
        match (self.write)(line, level) {
            Ok(()) => {
                let missed = std::mem::take(&mut self.missed);
                (missed > 0)
                    .then(|| format!("{} is written again, and lacks {missed} lines", self.name))
            }
            Err(error) => {
                (self.missed, self.next_attempt) = (self.missed + 1, now + PAUSE);
                (self.missed == 1).then(|| {
                    format!(
                        "{} cannot be written: {error}; it is tried again",
                        self.name
                    )
                })
            }
        }
    }
}

impl LogOutputs {
    pub fn of(config: &Config) -> LogOutputs {
        let file = config.log_outputs.file.clone().map(|settings| {
            let (name, mut file) = (
                format!("log_file {:?}", settings.path),
                RotatingFile::new(settings),
            );
            LogOutput::new(name, move |line, _| file.write(line, Tokio::wall()))
        });
        let syslog = config.log_outputs.syslog.clone().map(|settings| {
            let (name, mut syslog) = (
                format!("syslog_socket {:?}", settings.socket),
                SyslogSender::new(settings),
            );
            LogOutput::new(name, move |line, level| syslog.write(line, level))
        });
        LogOutputs {
            further: file.into_iter().chain(syslog).map(Mutex::new).collect(),
            is_json: config.log_json,
        }
    }

    /// Formats a warning like the other lines. It cannot go through `tracing`, which is in the middle of an event.
    fn warning(&self, message: &str) -> String {
        match self.is_json {
            true => json_line(
                Level::WARN,
                module_path!(),
                [("message".to_owned(), message.into())]
                    .into_iter()
                    .collect(),
            ),
            false => format!("{}  WARN {message}\n", Tokio::wall().rfc3339()),
        }
    }
}

/// Takes one whole line per write, as `tracing_subscriber` delivers them.
pub(super) struct LogLineWriter<'a>(&'a LogOutputs, Level);

impl Write for LogLineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // stderr may be closed.
        let _ = io::stderr().write_all(line);
        for output in &self.0.further {
            let mut output = output.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(update) = output.take(line, self.1, Tokio::now()) else {
                continue;
            };
            let warning = self.0.warning(&update);
            say(&warning);
            if output.missed == 0 {
                // Report the gap in the output that has it. If that fails, so will the next line.
                let _ = (output.write)(warning.as_bytes(), Level::WARN);
            }
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogOutputs {
    type Writer = LogLineWriter<'a>;

    fn make_writer(&'a self) -> LogLineWriter<'a> {
        LogLineWriter(self, Level::INFO)
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> LogLineWriter<'a> {
        LogLineWriter(self, *event.level())
    }
}

#[cfg(test)]
mod tests {
    use super::{LogOutput, PAUSE};
    use crate::model::Instant;
    use std::io;
    use tracing::Level;

    #[test]
    fn an_output_that_fails_is_told_of_once_and_tried_again_after_a_pause() {
        let mut output = LogOutput::new("out".to_owned(), |line, _| {
            if line == b"bad" {
                Err(io::Error::other("full"))
            } else {
                Ok(())
            }
        });
        let mut take = |line: &str, pauses: u32| {
            output.take(line.as_bytes(), Level::INFO, Instant::ZERO + PAUSE * pauses)
        };
        assert_eq!(take("good", 0), None);
        assert_eq!(
            take("bad", 0).unwrap(),
            "out cannot be written: full; it is tried again"
        );
        assert_eq!([take("good", 0), take("bad", 1)], [None, None]);
        assert_eq!(
            take("good", 2).unwrap(),
            "out is written again, and lacks 3 lines"
        );
        assert_eq!(take("good", 2), None);
    }
}
