//! Streams the agent's log to `/v1/agent/monitor`, and holds the log level.
//!
//! Each reader has a bounded queue. When it is full, lines are dropped and counted, and the count is reported before
//! the next line. So logging never waits for a reader.

use super::recent_warnings::RecentWarnings;
use bytes::Bytes;
use muster_api::metrics::Metric;
use muster_api::monitor::{Level, LogLine, Monitor};
use muster_api::vitals::LoggedProblem;
use muster_model::Timestamp;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Poll};
use tokio::sync::mpsc;

/// The queue length per reader.
const QUEUE: usize = 512;
const MAX_READERS: usize = 64;

/// The name of each output of the process's logger, with the number of lines that it has lost.
pub type DroppedLines = Vec<(&'static str, Arc<AtomicU64>)>;

/// Queues one line of the audit log, and never waits.
pub type AuditSink = Arc<dyn Fn(Arc<[u8]>) + Send + Sync>;

/// Applies level changes to the process's logger.
pub(crate) trait LogWriter: Send + Sync {
    /// Sets the level of the agent's own log.
    fn set_level(&self, level: Level);
    /// Sets the lowest level that any reader wants; `None` if there are no readers.
    fn set_readers_level(&self, level: Option<Level>);
}

/// A handle to the agent's log stream and log level, cheap to clone.
#[derive(Clone, Default)]
pub struct LogStream(Arc<SharedLogStream>);

#[derive(Default)]
struct SharedLogStream {
    writer: OnceLock<Box<dyn LogWriter>>,
    dropped: OnceLock<DroppedLines>,
    audit: OnceLock<AuditSink>,
    /// The level of the agent's own log, once set. Held while the writer is updated.
    level: Mutex<Option<Level>>,
    readers: Mutex<Readers>,
    /// Held while the readers' level is updated, so that the last update wins.
    telling: Mutex<()>,
    warnings: Mutex<RecentWarnings>,
}

#[derive(Default)]
struct Readers {
    begun: u64,
    open: Vec<LogSubscriber>,
}

struct LogSubscriber {
    number: u64,
    wants: Monitor,
    queue: mpsc::Sender<Bytes>,
    left_out: u64,
}

/// The limit on concurrent log readers is reached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the log has {MAX_READERS} readers already, which is the most it may have")]
pub struct TooManyReaders;

impl LogStream {
    /// A stream without a writer.
    pub fn new() -> LogStream {
        LogStream::default()
    }

    /// Installs the writer. Later calls are ignored.
    pub(crate) fn write_by(&self, writer: Box<dyn LogWriter>) {
        let _ = self.0.writer.set(writer);
    }

    /// Installs the counters of [`metrics`](LogStream::metrics). Later calls are ignored.
    pub fn count_drops_in(&self, counters: DroppedLines) {
        let _ = self.0.dropped.set(counters);
    }

    /// Installs the audit log. Later calls are ignored.
    pub fn audit_to(&self, sink: AuditSink) {
        let _ = self.0.audit.set(sink);
    }

    /// Where the lines of the audit log go, if there is one.
    pub fn audit_sink(&self) -> Option<AuditSink> {
        self.0.audit.get().cloned()
    }

    /// The number of dropped log lines, for each output.
    pub fn metrics(&self) -> impl Iterator<Item = Metric> {
        let outputs = self.0.dropped.get().into_iter().flatten();

        outputs.map(|(output, count)| {
            Metric::total("agent.log.dropped", count.load(Ordering::Relaxed))
                .labelled("output", *output)
        })
    }

    /// The number of lines that the audit log has lost.
    pub fn dropped_audit_lines(&self) -> u64 {
        let outputs = self.0.dropped.get().into_iter().flatten();
        let audit = outputs.filter(|(output, _)| *output == "audit");
        audit.map(|(_, count)| count.load(Ordering::Relaxed)).sum()
    }

    /// Keeps a warning or an error for [`problems`](LogStream::problems).
    pub(crate) fn remember(&self, callsite: &'static str, line: &LogLine) {
        self.0.warnings().record(callsite, line);
    }

    /// The recent errors and repeated warnings, the newest first.
    pub fn problems(&self, now: Timestamp) -> Vec<LoggedProblem> {
        self.0.warnings().problems(now)
    }

    /// Sets the level of the agent's own log. It has no effect without a writer.
    pub fn set_level(&self, level: Level) {
        let mut current = self
            .0
            .level
            .lock()
            .expect("nothing panics while it holds the level");
        *current = Some(level);
        if let Some(writer) = self.0.writer.get() {
            writer.set_level(level);
        }
    }

    /// The level that was set last.
    pub fn level(&self) -> Option<Level> {
        *self
            .0
            .level
            .lock()
            .expect("nothing panics while it holds the level")
    }

    /// Subscribes from the next line on.
    pub fn read(&self, wants: Monitor) -> Result<LogLines, TooManyReaders> {
        let (queue, lines) = mpsc::channel(QUEUE);
        let number = {
            let mut readers = self.0.lock();
            if readers.open.len() >= MAX_READERS {
                return Err(TooManyReaders);
            }
            readers.begun += 1;
            let number = readers.begun;
            readers.open.push(LogSubscriber {
                number,
                wants,
                queue,
                left_out: 0,
            });
            number
        };
        self.0.notify_writer();
        Ok(LogLines {
            lines,
            number,
            journal: self.clone(),
        })
    }

    /// The number of current readers.
    pub fn readers(&self) -> usize {
        self.0.lock().open.len()
    }

    /// Sends a line to every reader whose level includes it.
    pub fn write(&self, line: &LogLine) {
        self.0
            .lock()
            .open
            .iter_mut()
            .filter(|reader| line.level <= reader.wants.level)
            .for_each(|reader| reader.take(line));
    }
}

impl SharedLogStream {
    fn lock(&self) -> MutexGuard<'_, Readers> {
        self.readers
            .lock()
            .expect("nothing panics while it holds the readers")
    }

    fn warnings(&self) -> MutexGuard<'_, RecentWarnings> {
        self.warnings.lock().expect("no panic while held")
    }

    fn notify_writer(&self) {
        let Some(writer) = self.writer.get() else {
            return;
        };
        let _turn = self
            .telling
            .lock()
            .expect("nothing panics while it holds the turn");
        let level = self
            .lock()
            .open
            .iter()
            .map(|reader| reader.wants.level)
            .max();
        writer.set_readers_level(level);
    }
}

impl LogSubscriber {
    fn take(&mut self, line: &LogLine) {
        if self.left_out > 0 {
            let count = self.left_out;
            let notice = LogLine {
                level: Level::Warn,
                module: "agent".to_owned(),
                message: format!(
                    "monitor: {count} lines were left out, because they came faster than they were read"
                ),
                fields: Vec::new(),
                ..line.clone()
            };
            if self
                .queue
                .try_send(notice.write(self.wants.form).into())
                .is_ok()
            {
                self.left_out = 0;
            }
        }
        // The count of dropped lines must go first, to keep the order.
        if self.left_out > 0
            || self
                .queue
                .try_send(line.write(self.wants.form).into())
                .is_err()
        {
            self.left_out += 1;
        }
    }
}

/// One reader's subscription to the log. Dropping it unsubscribes.
pub struct LogLines {
    lines: mpsc::Receiver<Bytes>,
    number: u64,
    journal: LogStream,
}

impl LogLines {
    /// Polls for the next formatted line.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.lines.poll_recv(cx)
    }
}

impl Drop for LogLines {
    fn drop(&mut self) {
        self.journal
            .0
            .lock()
            .open
            .retain(|reader| reader.number != self.number);
        self.journal.0.notify_writer();
    }
}

#[cfg(test)]
mod tests {
    use super::{LogLines, LogStream, LogWriter, MAX_READERS, QUEUE};
    use muster_api::monitor::{Level, LineFormat, LogLine, Monitor};
    use muster_model::Timestamp;
    use std::sync::{Arc, Mutex};

    const TEXT: Monitor = Monitor {
        level: Level::Info,
        form: LineFormat::Text,
    };

    fn line(level: Level, message: &str) -> LogLine {
        LogLine {
            time: Timestamp::from_unix_nanos(0),
            level,
            module: "agent".to_owned(),
            message: message.to_owned(),
            fields: Vec::new(),
        }
    }

    /// A reader's queued lines, without time and level.
    fn waiting(lines: &mut LogLines) -> Vec<String> {
        let mut texts = Vec::new();
        while let Ok(line) = lines.lines.try_recv() {
            texts.push(
                String::from_utf8(line.to_vec())
                    .unwrap()
                    .trim_end()
                    .split_once("agent: ")
                    .unwrap()
                    .1
                    .to_owned(),
            );
        }
        texts
    }

    #[test]
    fn a_reader_has_the_lines_of_its_level_from_when_it_began() {
        let journal = LogStream::new();
        journal.write(&line(Level::Error, "before"));
        let (mut all, mut grave) = (
            journal
                .read(Monitor {
                    level: Level::Trace,
                    ..TEXT
                })
                .unwrap(),
            journal
                .read(Monitor {
                    level: Level::Warn,
                    ..TEXT
                })
                .unwrap(),
        );
        for (level, message) in [
            (Level::Trace, "t"),
            (Level::Info, "i"),
            (Level::Warn, "w"),
            (Level::Error, "e"),
        ] {
            journal.write(&line(level, message));
        }
        assert_eq!(waiting(&mut all), ["t", "i", "w", "e"]);
        assert_eq!(waiting(&mut grave), ["w", "e"]);
    }

    #[test]
    fn what_a_slow_reader_misses_is_counted_and_told_in_its_place() {
        let journal = LogStream::new();
        let mut slow = journal.read(TEXT).unwrap();
        for n in 0..QUEUE + 3 {
            journal.write(&line(Level::Info, &n.to_string()));
        }
        assert_eq!(waiting(&mut slow).len(), QUEUE);
        journal.write(&line(Level::Info, "after"));
        assert_eq!(
            waiting(&mut slow),
            [
                "monitor: 3 lines were left out, because they came faster than they were read",
                "after"
            ]
        );
    }

    #[test]
    fn the_writer_knows_what_the_readers_want_and_when_they_are_gone() {
        struct Note(Arc<Mutex<Vec<Option<Level>>>>);
        impl LogWriter for Note {
            fn set_level(&self, _: Level) {}
            fn set_readers_level(&self, level: Option<Level>) {
                self.0.lock().unwrap().push(level);
            }
        }
        let (journal, reported) = (LogStream::new(), Arc::default());
        journal.write_by(Box::new(Note(Arc::clone(&reported))));
        let info = journal.read(TEXT).unwrap();
        let debug = journal
            .read(Monitor {
                level: Level::Debug,
                ..TEXT
            })
            .unwrap();
        drop(debug);
        drop(info);
        assert_eq!(
            *reported.lock().unwrap(),
            [
                Some(Level::Info),
                Some(Level::Debug),
                Some(Level::Info),
                None
            ]
        );
    }

    #[test]
    fn one_reader_too_many_is_refused_until_another_goes() {
        let journal = LogStream::new();
        let mut readers: Vec<LogLines> = (0..MAX_READERS)
            .map(|_| journal.read(TEXT).unwrap())
            .collect();
        assert!(journal.read(TEXT).is_err());
        readers.pop();
        assert!(journal.read(TEXT).is_ok());
    }
}
