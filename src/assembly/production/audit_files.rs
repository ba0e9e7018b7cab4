//! Writes the audit log to its sinks. Like the agent's own log, each has a bounded queue and a thread.

use super::log_file::RotatingFile;
use super::log_queue::{LogQueue, QueuedLog};
use muster_config::{AuditSinkSettings, PathSetting};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use serde_json::json;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Lines are collected for this long, so that a busy agent makes few system calls.
const LINGER: Duration = Duration::from_millis(20);
const MAX_WRITE_BYTES: u64 = 64 << 10;

type WriteLines = Box<dyn FnMut(&[u8]) -> io::Result<()> + Send>;

struct AuditWriter {
    path: String,
    write: WriteLines,
    max_write_bytes: usize,
    /// Empty between calls, and kept for its capacity.
    buffer: Vec<u8>,
    /// The lines that were lost since the last one that was written.
    lost: u64,
    is_failing: bool,
    dropped: Arc<AtomicU64>,
}

/// Opens a sink and starts its thread. `dropped` counts the lines that it loses.
pub(super) fn start(
    sink: &AuditSinkSettings,
    data_dir: Option<&Path>,
    dropped: Arc<AtomicU64>,
) -> Result<Arc<LogQueue>, String> {
    let (write, path) = open_or_move(sink, data_dir)?;
    let mut writer = AuditWriter {
        write,
        path,
        max_write_bytes: sink
            .file
            .rotate_bytes
            .unwrap_or(u64::MAX)
            .min(MAX_WRITE_BYTES) as usize,
        buffer: Vec::new(),
        lost: 0,
        is_failing: false,
        dropped: dropped.clone(),
    };

    let queue = Arc::new(LogQueue::counting_in(dropped));
    let source = queue.clone();
    let thread = std::thread::Builder::new().name("write-audit".to_owned());
    let spawned = thread.spawn(move || {
        loop {
            source.write_all(|entries| writer.write_entries(entries));
            #[expect(
                clippy::disallowed_methods,
                reason = "this thread is outside the runtime"
            )]
            std::thread::sleep(LINGER);
        }
    });
    spawned.map_err(|error| format!("audit: cannot start a thread: {error}"))?;
    Ok(queue)
}

/// Opens a sink at its path, or else below `data_dir`. Returns the path in use too.
fn open_or_move(
    sink: &AuditSinkSettings,
    data_dir: Option<&Path>,
) -> Result<(WriteLines, String), String> {
    let refusal = |path: &Path, error: &io::Error| {
        let written = PathSetting::AuditSink.at(path);
        written.refusal(written.dir(Path::is_dir), error)
    };

    let configured = sink.file.path.display().to_string();
    let error = match open(sink) {
        Ok(write) => return Ok((write, configured)),
        Err(error) => error,
    };
    let Some((data_dir, path)) = data_dir.and_then(|dir| Some((dir, sink.path_below(dir)?))) else {
        return Err(refusal(&sink.file.path, &error));
    };

    let mut moved = sink.clone();
    moved.file.path = path.clone();
    // Only this way of creating the data directory makes it durable.
    let opened = Tokio::disk(data_dir).and_then(|_| open(&moved));
    let write = opened.map_err(|error| refusal(&path, &error))?;

    let path = path.display().to_string();
    tracing::warn!(
        %error,
        "audit: {configured} cannot be created in the working directory, so the log goes to {path}: give the sink an absolute path"
    );
    Ok((write, path))
}

fn open(sink: &AuditSinkSettings) -> io::Result<WriteLines> {
    // Under systemd they are sockets, which cannot be opened by name.
    let stream = if sink.is_stdout() {
        Some(io::stdout().as_fd().try_clone_to_owned()?)
    } else if sink.is_stderr() {
        Some(io::stderr().as_fd().try_clone_to_owned()?)
    } else {
        None
    };
    if let Some(mut stream) = stream.map(File::from) {
        return Ok(Box::new(move |lines| stream.write_all(lines)));
    }

    let mut file = RotatingFile::new(sink.file.clone()).with_mode(sink.mode);
    match file.check(Tokio::wall()) {
        Err(error) if !muster_runtime::is_no_room(&error) => Err(error),
        _ => Ok(Box::new(move |lines| file.write(lines, Tokio::wall()))),
    }
}

impl AuditWriter {
    fn write_entries(&mut self, entries: impl IntoIterator<Item = QueuedLog>) {
        let mut lines = std::mem::take(&mut self.buffer);
        let mut count = 0;

        for entry in entries {
            match entry {
                QueuedLog::Line(line, _) => {
                    lines.extend_from_slice(&line);
                    count += 1;
                    if lines.len() >= self.max_write_bytes {
                        self.write_lines(&lines, std::mem::take(&mut count));
                        lines.clear();
                    }
                }
                QueuedLog::Gap(lost) => {
                    self.write_lines(&lines, std::mem::take(&mut count));
                    lines.clear();
                    self.lost += lost;
                }
            }
        }
        self.write_lines(&lines, count);

        lines.clear();
        self.buffer = lines;
    }

    fn write_lines(&mut self, lines: &[u8], count: u64) {
        let written = self.report_gap().and_then(|()| (self.write)(lines));

        if let Err(error) = &written {
            self.lost += count;
            self.dropped.fetch_add(count, Ordering::Relaxed);
            if !self.is_failing {
                tracing::error!(path = self.path, %error, "audit: cannot write; dropping lines");
            }
        }
        self.is_failing = written.is_err();
    }

    fn report_gap(&mut self) -> io::Result<()> {
        if self.lost == 0 {
            return Ok(());
        }

        // A failed write to a stream may have left half a line.
        let start = if self.is_failing { "\n" } else { "" };
        let gap = json!({"created_at": Tokio::wall().rfc3339(), "event_type": "audit_gap", "dropped": self.lost});
        (self.write)(format!("{start}{gap}\n").as_bytes())?;

        tracing::warn!(
            path = self.path,
            lines = self.lost,
            "audit: lines were dropped"
        );
        self.lost = 0;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use tracing::Level;

    #[test]
    fn lost_lines_are_counted_and_marked_where_they_are_missing() {
        let written = Arc::new(Mutex::new(String::new()));
        let out = written.clone();
        let mut writer = AuditWriter {
            path: String::new(),
            write: Box::new(move |lines| match str::from_utf8(lines).unwrap() {
                "fails\n" => Err(io::ErrorKind::StorageFull.into()),
                text => {
                    out.lock().unwrap().push_str(text);
                    Ok(())
                }
            }),
            max_write_bytes: 100,
            buffer: Vec::new(),
            lost: 0,
            is_failing: false,
            dropped: Arc::default(),
        };
        let line = |text: &str| QueuedLog::Line(text.as_bytes().into(), Level::INFO);

        writer.write_entries([line("one\n"), QueuedLog::Gap(5), line("two\n")]);
        writer.write_entries([line("fails\n")]);
        writer.write_entries([line("three\n")]);

        let written = written.lock().unwrap();
        let lines = Vec::from_iter(written.split_whitespace().map(|line| {
            let gap = serde_json::from_str::<serde_json::Value>(line);
            gap.map_or_else(|_| line.to_owned(), |gap| gap["dropped"].to_string())
        }));
        assert_eq!(lines, ["one", "5", "two", "1", "three"]);
        assert_eq!(writer.dropped.load(Ordering::Relaxed), 1);
    }
}
