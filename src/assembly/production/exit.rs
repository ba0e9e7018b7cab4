//! The ends of the agent's process. Each reports its reason, and flushes the log unless that is stuck.

use super::LogOutputs;
use muster_agent::support::data_dir::DataDirError;
use muster_agent::support::start_error::StartError;
use muster_config::PathSetting;
use muster_runtime::panics;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::ErrorKind;
use std::panic::PanicHookInfo;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The exit code after a fatal panic (`EX_SOFTWARE` of sysexits.h).
const PANICKED: i32 = 70;
/// The exit code after a fatal disk error (`EX_IOERR` of sysexits.h).
const DISK_FAILED: i32 = 74;

pub(super) struct AgentExit {
    outputs: LogOutputs,
    /// Whether the agent has stopped. A fatal error holds the lock until the process is gone, so the first cause
    /// decides the exit code, and not its consequences.
    has_stopped: Mutex<bool>,
}

impl AgentExit {
    pub fn new(outputs: LogOutputs) -> Arc<AgentExit> {
        Arc::new(AgentExit {
            outputs,
            has_stopped: Mutex::new(false),
        })
    }

    /// Logs every panic of the process, and exits on one outside a request.
    ///
    /// That happens before the thread unwinds, so no other task sees its channels close. Raft would take that for a
    /// failure of its storage.
    pub fn watch_panics(self: Arc<Self>) {
        std::panic::set_hook(Box::new(move |panic| {
            let report = report_of(panic);

            if panics::is_contained(panic.payload()) {
                self.outputs.log_panic(&report);
            } else {
                self.panicked(&report);
            }
        }));
    }

    /// Exits, because a part of the agent is gone or its state is in doubt.
    pub fn panicked(&self, report: &str) {
        self.outputs.replace_own_writer();

        let has_stopped = self.lock();
        if *has_stopped {
            self.outputs.log_panic(report);
            return;
        }

        self.outputs.log_last_words(&format!(
            "the agent exits because of a bug, and can be started again: {report}"
        ));
        self.outputs.flush();
        std::process::exit(PANICKED);
    }

    /// Exits, because the Raft log's contents are unknown after a failed write or fsync.
    pub fn disk_failed(&self, why: &str) {
        tracing::error!(%why, "the disk failed under the log; ending so that nothing is acknowledged that is not durable");
        if !self.outputs.is_json() {
            self.outputs.print_error(&format!(
                "==> the disk failed under the log: {why}\n    Check the disk and its file system, then start the agent again: it recovers what is durable.\n"
            ));
        }

        let _exiting = self.lock();
        self.outputs.flush();
        std::process::exit(DISK_FAILED);
    }

    /// From now on a panic is only logged. The runtime drops the remaining tasks in any order, which they need
    /// not expect.
    pub fn note_stopped(&self) {
        *self.lock() = true;
    }

    /// The exit code of an agent that has stopped, or could not start.
    pub fn finish(&self, stopped: Result<(), StartError>) -> ExitCode {
        let code = match stopped.map_err(|error| message_of(&error)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) if self.outputs.is_json() => {
                tracing::error!("{error}");
                ExitCode::FAILURE
            }
            Err(error) => {
                self.outputs.print_error(&format!("==> {error}\n"));
                ExitCode::FAILURE
            }
        };

        self.outputs.flush();
        code
    }

    fn lock(&self) -> MutexGuard<'_, bool> {
        self.has_stopped
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// A path that cannot be written is reported in the words of `validate`, which has the remedies for a service.
fn message_of(error: &StartError) -> String {
    let (written, source) = match error {
        StartError::DataDir(DataDirError::Io { path, source }) => {
            (PathSetting::DataDir.at(path), source)
        }
        StartError::BackupDir { path, source } => (PathSetting::BackupDir.at(path), source),
        StartError::PidFile { path, source } => (PathSetting::PidFile.at(path), source),
        StartError::Socket { path, source }
            if matches!(
                source.kind(),
                ErrorKind::ReadOnlyFilesystem | ErrorKind::NotFound
            ) =>
        {
            (PathSetting::HttpSocket.at(path), source)
        }
        other => return other.to_string(),
    };
    written.refusal(written.dir(Path::is_dir), source)
}

/// The panic's place and message, with a backtrace if `RUST_BACKTRACE` asks for one.
fn report_of(panic: &PanicHookInfo<'_>) -> String {
    let message = panics::describe(panic.payload());
    let report = match panic.location() {
        Some(location) => format!("panicked at {location}: {message}"),
        None => format!("panicked: {message}"),
    };

    let backtrace = Backtrace::capture();
    match backtrace.status() {
        BacktraceStatus::Captured => format!("{report}\n{backtrace}"),
        _ => report,
    }
}
