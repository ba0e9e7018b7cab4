//! Writes each log line to the console, and to the log file and syslog if they are configured.
//!
//! Each output has a queue and a thread of its own, so one that is stuck holds up neither the agent nor the others. One
//! that fails is retried after a delay. The console reports the failure, and the number of lost lines.

use super::audit_files;
use super::log_file::RotatingFile;
use super::log_queue::{LogQueue, QueuedLog};
use super::syslog::SyslogSender;
use muster_agent::support::log_stream::{AuditSink, DroppedLines};
use muster_agent::support::logging::json_line;
use muster_config::{Config, PathSetting};
use muster_model::Instant;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// The retry delay of a failed log file or syslog.
const PAUSE: Duration = Duration::from_secs(5);
/// How long an exit waits for outputs that are slow, but not stuck.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// One of the process's own streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl ConsoleStream {
    fn label(self) -> &'static str {
        match self {
            ConsoleStream::Stdout => "stdout",
            ConsoleStream::Stderr => "stderr",
        }
    }

    fn other(self) -> ConsoleStream {
        match self {
            ConsoleStream::Stdout => ConsoleStream::Stderr,
            ConsoleStream::Stderr => ConsoleStream::Stdout,
        }
    }

    fn write(self, text: &[u8]) -> io::Result<()> {
        match self {
            ConsoleStream::Stdout => {
                let mut stdout = io::stdout().lock();
                stdout.write_all(text).and_then(|()| stdout.flush())
            }
            ConsoleStream::Stderr => io::stderr().write_all(text),
        }
    }
}

/// The queues of the process's outputs. Clones share them.
#[derive(Clone)]
pub struct LogOutputs {
    /// The stream that gets the log, and its queue.
    stream: ConsoleStream,
    console: Arc<LogQueue>,
    /// The other stream. `None` if both are the same file: one queue then keeps the banner and the log in order.
    other_stream: Option<Arc<LogQueue>>,
    /// The log file and syslog, with their labels in the metric.
    further: Vec<(&'static str, Arc<LogQueue>)>,
    /// The sinks of the audit log, which get no other lines.
    audit: Vec<Arc<LogQueue>>,
    is_json: bool,
}

impl LogOutputs {
    /// Starts the threads of stdout and stderr, with the log on stderr.
    pub fn console(is_json: bool) -> LogOutputs {
        LogOutputs::on(ConsoleStream::Stderr, is_json)
    }

    fn on(stream: ConsoleStream, is_json: bool) -> LogOutputs {
        let mut outputs = LogOutputs {
            stream,
            console: Arc::default(),
            other_stream: None,
            further: Vec::new(),
            audit: Vec::new(),
            is_json,
        };
        outputs.start_console_writer(stream.label());

        if !is_same_file(io::stdout(), io::stderr()) {
            let queue = Arc::<LogQueue>::default();
            outputs.other_stream = Some(queue.clone());
            spawn_writer(stream.other().label(), move || {
                loop {
                    queue.write_next(|entry, _| write_text(stream.other(), &entry));
                }
            });
        }

        outputs
    }

    /// Starts the threads of all outputs but the audit log. The log goes to `stream`, unless it would mix with the
    /// audit log on stdout.
    pub fn start(config: &Config, stream: ConsoleStream) -> LogOutputs {
        let stream = if config.audit.iter().any(|sink| sink.is_stdout()) {
            ConsoleStream::Stderr
        } else {
            stream
        };
        let mut outputs = LogOutputs::on(stream, config.log_json);

        if let Some(settings) = config.log_outputs.file.clone() {
            outputs.add("file", move || {
                let name = format!("log_file {:?}", settings.path);
                let written = PathSetting::LogFile.at(&settings.path);
                let with_remedy = move |error: io::Error| match error.kind() {
                    kind @ io::ErrorKind::ReadOnlyFilesystem => {
                        let remedy = written.remedy(written.dir(Path::is_dir), kind);
                        io::Error::new(kind, format!("{error}: {remedy}"))
                    }
                    _ => error,
                };

                let mut file = RotatingFile::new(settings);
                LogOutput::new(name, PAUSE, move |line, _| {
                    file.write(line, Tokio::wall()).map_err(&with_remedy)
                })
            });
        }

        if let Some(settings) = config.log_outputs.syslog.clone() {
            outputs.add("syslog", move || {
                let name = format!("syslog_socket {:?}", settings.socket);
                let mut syslog = SyslogSender::new(settings);
                LogOutput::new(name, PAUSE, move |line, level| syslog.write(line, level))
            });
        }

        outputs
    }

    /// These outputs, and the sinks of the audit log. Fails if a sink cannot be opened.
    pub(super) fn with_audit(&self, config: &Config) -> Result<LogOutputs, String> {
        let mut outputs = self.clone();
        let dropped = Arc::default();
        for sink in &config.audit {
            let queue = audit_files::start(sink, config.data_dir.as_deref(), Arc::clone(&dropped))?;
            outputs.audit.push(queue);
        }

        Ok(outputs)
    }

    fn start_console_writer(&self, label: &str) {
        let stream = self.stream;
        self.start_writer(label, self.console.clone(), move || {
            LogOutput::console(stream)
        });
    }

    fn queue_of(&self, stream: ConsoleStream) -> &LogQueue {
        let other = self.other_stream.as_ref().filter(|_| stream != self.stream);
        other.unwrap_or(&self.console)
    }

    fn add(&mut self, label: &'static str, open: impl FnOnce() -> LogOutput + Send + 'static) {
        let queue = Arc::<LogQueue>::default();
        self.start_writer(label, queue.clone(), open);
        self.further.push((label, queue));
    }

    /// `open` runs on the new thread, because it may touch a file system that hangs.
    fn start_writer(
        &self,
        label: &str,
        queue: Arc<LogQueue>,
        open: impl FnOnce() -> LogOutput + Send + 'static,
    ) {
        let outputs = self.clone();

        spawn_writer(label, move || {
            let mut output = open();
            loop {
                queue.write_next(|entry, now| outputs.deliver(&queue, &mut output, entry, now));
            }
        });
    }

    /// Writes an entry of `queue`, and reports a failure or a gap of its output.
    fn deliver(
        &self,
        queue: &Arc<LogQueue>,
        output: &mut LogOutput,
        entry: QueuedLog,
        now: Instant,
    ) {
        let update = match entry {
            QueuedLog::Line(line, level) => {
                let update = output.take(&line, level, now);
                if output.is_failing() {
                    queue.dropped.fetch_add(1, Ordering::Relaxed);
                }
                update
            }
            QueuedLog::Gap(count) => output.note_gap(count),
        };
        let Some(update) = update else {
            return;
        };

        let warning = self.format(Level::WARN, &update);
        if !Arc::ptr_eq(queue, &self.console) {
            self.console.offer(warning.clone(), Level::WARN);
        }
        if !output.is_failing() {
            // Report the gap in the output that has it. If that fails, so will the next line.
            let _ = (output.write)(&warning, Level::WARN);
        }
    }

    /// Formats a line that does not come through `tracing`.
    fn format(&self, level: Level, message: &str) -> Arc<[u8]> {
        let line = if self.is_json {
            let fields = [("message".to_owned(), message.into())];
            json_line(level, module_path!(), fields.into_iter().collect())
        } else {
            format!("{} {level:>5} {message}\n", Tokio::wall().rfc3339())
        };

        line.into_bytes().into()
    }

    /// The queues of the log, with the console last, because the others add their warnings to it.
    fn queues(&self) -> impl Iterator<Item = (&'static str, &Arc<LogQueue>)> {
        let further = self.further.iter().map(|(label, queue)| (*label, queue));
        // Alerts select the console by this label, whichever stream it is.
        further.chain([("stderr", &self.console)])
    }

    pub(super) fn is_json(&self) -> bool {
        self.is_json
    }

    pub(super) fn dropped_lines(&self) -> DroppedLines {
        self.queues()
            .chain(self.audit.first().map(|queue| ("audit", queue)))
            .map(|(label, queue)| (label, queue.dropped.clone()))
            .collect()
    }

    /// The audit log, if there is one.
    pub(super) fn audit_sink(&self) -> Option<AuditSink> {
        let queues = self.audit.clone();
        let sink: AuditSink = Arc::new(move |line| {
            for queue in &queues {
                queue.offer(line.clone(), Level::INFO);
            }
        });
        Some(sink).filter(|_| !self.audit.is_empty())
    }

    /// Writes a banner to stdout.
    pub fn print(&self, text: &str) {
        let queue = self.queue_of(ConsoleStream::Stdout);
        queue.force(text.as_bytes().into(), Level::INFO);
    }

    /// Writes the reason for an exit to stderr.
    pub fn print_error(&self, text: &str) {
        let queue = self.queue_of(ConsoleStream::Stderr);
        queue.force(text.as_bytes().into(), Level::ERROR);
    }

    /// Logs a panic. It bypasses `tracing`, which the panic may have interrupted.
    pub(super) fn log_panic(&self, report: &str) {
        let line = self.format(Level::ERROR, report);
        for (_, queue) in self.queues() {
            queue.offer(line.clone(), Level::ERROR);
        }
    }

    /// The same for a fatal panic, which a full queue takes too.
    pub(super) fn log_last_words(&self, report: &str) {
        let line = self.format(Level::ERROR, report);
        for (_, queue) in self.queues() {
            queue.force(line.clone(), Level::ERROR);
        }
    }

    /// If this thread is the one that writes the console, starts another, which can write the report of its panic.
    pub(super) fn replace_own_writer(&self) {
        let label = self.stream.label();
        if thread::current().name() == Some(&writer_name(label)) {
            self.start_console_writer(&format!("{label}-2"));
        }
    }

    /// Waits until the outputs have written their queues, but not for one that is stuck.
    pub fn flush(&self) {
        let deadline = Tokio::now() + FLUSH_TIMEOUT;

        for (_, queue) in self.queues() {
            queue.flush(deadline);
        }
        for queue in self.other_stream.iter().chain(&self.audit) {
            queue.flush(deadline);
        }
    }
}

/// The thread runs until the process exits.
fn spawn_writer(label: &str, write: impl FnOnce() + Send + 'static) {
    thread::Builder::new()
        .name(writer_name(label))
        .spawn(write)
        .expect("the operating system gives threads");
}

fn writer_name(label: &str) -> String {
    format!("write-{label}")
}

fn is_same_file(one: impl AsFd, other: impl AsFd) -> bool {
    match (rustix::fs::fstat(one), rustix::fs::fstat(other)) {
        (Ok(one), Ok(other)) => one.st_dev == other.st_dev && one.st_ino == other.st_ino,
        _ => false,
    }
}

/// Errors are ignored, because the stream may be closed.
fn write_text(stream: ConsoleStream, entry: &QueuedLog) {
    if let QueuedLog::Line(text, _) = entry {
        let _ = stream.write(text);
    }
}

struct LogOutput {
    /// The configuration key that enables it, with its value.
    name: String,
    write: Box<dyn FnMut(&[u8], Level) -> io::Result<()>>,
    /// The retry delay after a failure.
    pause: Duration,
    /// The lines lost since it began to fail.
    missed: u64,
    next_attempt: Instant,
}

impl LogOutput {
    fn new(
        name: String,
        pause: Duration,
        write: impl FnMut(&[u8], Level) -> io::Result<()> + 'static,
    ) -> LogOutput {
        LogOutput {
            name,
            write: Box::new(write),
            pause,
            missed: 0,
            next_attempt: Instant::ZERO,
        }
    }

    /// It has no retry delay, because a non-blocking pipe fails whenever it is full for a moment.
    fn console(stream: ConsoleStream) -> LogOutput {
        let name = match stream {
            ConsoleStream::Stdout => "standard output",
            ConsoleStream::Stderr => "standard error",
        };
        LogOutput::new(name.to_owned(), Duration::ZERO, move |line, _| {
            stream.write(line)
        })
    }

    fn is_failing(&self) -> bool {
        self.missed > 0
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
                (missed > 0).then(|| self.recovery(missed))
            }
            Err(error) => {
                self.missed += 1;
                self.next_attempt = now + self.pause;
                (self.missed == 1).then(|| {
                    format!(
                        "{} cannot be written: {error}; it is tried again",
                        self.name
                    )
                })
            }
        }
    }

    /// Returns the warning about `count` lines that the queue dropped. A failing output reports them when it recovers.
    fn note_gap(&mut self, count: u64) -> Option<String> {
        if self.is_failing() {
            self.missed += count;
            return None;
        }

        Some(self.recovery(count))
    }

    fn recovery(&self, missed: u64) -> String {
        format!("{} is written again, and lacks {missed} lines", self.name)
    }
}

/// Takes one whole line per write, as `tracing_subscriber` delivers them.
pub struct LogLineWriter<'a>(&'a LogOutputs, Level);

impl Write for LogLineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let shared = Arc::<[u8]>::from(line);
        for (_, queue) in self.0.queues() {
            queue.offer(shared.clone(), self.1);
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
    use muster_model::Instant;
    use std::io;
    use tracing::Level;

    fn output() -> LogOutput {
        LogOutput::new("out".to_owned(), PAUSE, |line, _| {
            if line == b"bad" {
                Err(io::Error::other("full"))
            } else {
                Ok(())
            }
        })
    }

    #[test]
    fn an_output_that_fails_is_told_of_once_and_tried_again_after_a_pause() {
        let mut output = output();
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

    #[test]
    fn a_gap_during_a_failure_is_reported_with_the_recovery() {
        let mut output = output();
        output.take(b"bad", Level::INFO, Instant::ZERO);

        assert_eq!(output.note_gap(7), None);
        assert_eq!(
            output
                .take(b"good", Level::INFO, Instant::ZERO + PAUSE)
                .unwrap(),
            "out is written again, and lacks 8 lines"
        );
    }
}
