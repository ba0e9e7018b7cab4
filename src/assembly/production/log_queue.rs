//! The bounded queue between the threads that log and the one that writes to an output.
//!
//! Nothing may panic while it holds the queue's lock, because the report of a panic takes that lock.

use muster_model::Instant;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tracing::Level;

/// A queue that holds this much drops further lines.
const MAX_BYTES: usize = 1 << 20;
/// It takes lines again below this. Otherwise a slow output would get a notice of a gap after every line.
const RESUME_BYTES: usize = MAX_BYTES / 2;
/// An output whose write has taken this long is stuck, and no flush waits for it.
const STUCK_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum QueuedLog {
    Line(Arc<[u8]>, Level),
    /// The number of lines that were dropped at this position.
    Gap(u64),
}

impl QueuedLog {
    fn bytes(&self) -> usize {
        match self {
            QueuedLog::Line(line, _) => size_of::<QueuedLog>() + line.len(),
            QueuedLog::Gap(_) => 0,
        }
    }
}

#[derive(Default)]
pub(super) struct LogQueue {
    backlog: Mutex<LogBacklog>,
    filled: Condvar,
    drained: Condvar,
    /// All lines that the output lacks, for the metric.
    pub dropped: Arc<AtomicU64>,
}

#[derive(Default)]
struct LogBacklog {
    entries: VecDeque<QueuedLog>,
    bytes: usize,
    /// When the write in progress began.
    writing_since: Option<Instant>,
}

impl LogBacklog {
    fn push(&mut self, entry: QueuedLog) {
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
    }
}

impl LogQueue {
    /// A queue that counts its lost lines in `dropped`.
    pub fn counting_in(dropped: Arc<AtomicU64>) -> LogQueue {
        LogQueue {
            dropped,
            ..LogQueue::default()
        }
    }

    /// Queues a line, or drops it if the queue is full. It never waits for the output.
    pub fn offer(&self, line: Arc<[u8]>, level: Level) {
        let mut backlog = self.lock();
        let bytes = backlog.bytes;

        match backlog.entries.back_mut() {
            Some(QueuedLog::Gap(count)) if bytes >= RESUME_BYTES => *count += 1,
            _ if bytes >= MAX_BYTES => backlog.push(QueuedLog::Gap(1)),
            _ => {
                let was_empty = backlog.entries.is_empty();
                backlog.push(QueuedLog::Line(line, level));
                drop(backlog);
                if was_empty {
                    self.filled.notify_one();
                }
                return;
            }
        }

        self.dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Queues a line even if the queue is full. Only for what a process says once, such as why it exits.
    pub fn force(&self, line: Arc<[u8]>, level: Level) {
        self.lock().push(QueuedLog::Line(line, level));
        self.filled.notify_one();
    }

    /// Waits for an entry, and passes it to `write` with the current time.
    pub fn write_next(&self, write: impl FnOnce(QueuedLog, Instant)) {
        let is_empty = |backlog: &mut LogBacklog| backlog.entries.is_empty();
        drop(self.filled.wait_while(self.lock(), is_empty));

        let now = Tokio::now();
        let mut backlog = self.lock();
        let Some(entry) = backlog.entries.pop_front() else {
            return;
        };
        backlog.bytes -= entry.bytes();
        backlog.writing_since = Some(now);
        drop(backlog);

        write(entry, now);
        self.finish_write();
    }

    /// Waits for an entry, and passes all that are queued to `write`.
    pub fn write_all(&self, write: impl FnOnce(VecDeque<QueuedLog>)) {
        let is_empty = |backlog: &mut LogBacklog| backlog.entries.is_empty();
        drop(self.filled.wait_while(self.lock(), is_empty));

        let now = Tokio::now();
        let mut backlog = self.lock();
        let entries = std::mem::take(&mut backlog.entries);
        backlog.bytes = 0;
        backlog.writing_since = Some(now);
        drop(backlog);

        write(entries);
        self.finish_write();
    }

    fn finish_write(&self) {
        let mut backlog = self.lock();
        backlog.writing_since = None;
        if backlog.entries.is_empty() {
            self.drained.notify_all();
        }
    }

    /// Waits until everything is written, the output is stuck, or `deadline` has passed.
    pub fn flush(&self, deadline: Instant) {
        loop {
            let now = Tokio::now();
            let backlog = self.lock();
            if backlog.entries.is_empty() && backlog.writing_since.is_none() {
                return;
            }

            let stuck_at = backlog.writing_since.unwrap_or(now) + STUCK_AFTER;
            let until = deadline.min(stuck_at);
            if until <= now {
                return;
            }
            drop(self.drained.wait_timeout(backlog, until.since(now)));
        }
    }

    fn lock(&self) -> MutexGuard<'_, LogBacklog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::{LogQueue, MAX_BYTES, QueuedLog};
    use std::sync::atomic::Ordering;
    use tracing::Level;

    #[test]
    fn a_full_queue_drops_lines_until_it_is_half_empty_and_marks_the_gap() {
        let queue = LogQueue::default();
        let offer = |mark: u8| queue.offer(vec![mark; MAX_BYTES / 4].into(), Level::INFO);
        let mut written = Vec::new();
        let mut write = |entries: usize| {
            for _ in 0..entries {
                queue.write_next(|entry, _| {
                    written.push(match entry {
                        QueuedLog::Line(line, _) => char::from(line[0]).to_string(),
                        QueuedLog::Gap(count) => count.to_string(),
                    });
                });
            }
        };

        b"abcdef".iter().copied().for_each(offer);
        write(1);
        offer(b'g');
        write(2);
        offer(b'h');

        assert_eq!(queue.lock().entries.len(), 3);
        write(3);
        assert_eq!(written.concat(), "abcd3h");
        assert_eq!(queue.dropped.load(Ordering::Relaxed), 3);
        assert_eq!(queue.lock().bytes, 0);
    }
}
