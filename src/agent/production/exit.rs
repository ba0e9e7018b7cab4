//! The ends of the agent's process. Each reports its reason, and flushes the log unless that is stuck.

use super::LogOutputs;
use crate::agent::support::start_error::StartError;
use std::process::ExitCode;

/// The exit code after a fatal disk error (`EX_IOERR` of sysexits.h).
const DISK_FAILED: i32 = 74;

pub(super) struct AgentExit {
    outputs: LogOutputs,
}

impl AgentExit {
    pub fn new(outputs: LogOutputs) -> AgentExit {
        AgentExit { outputs }
    }

    /// Exits, because the Raft log's contents are unknown after a failed write or fsync.
    pub fn disk_failed(&self, why: &str) {
        tracing::error!(%why, "the disk failed under the log; ending so that nothing is acknowledged that is not durable");
        if !self.outputs.is_json() {
            self.outputs.print_error(&format!(
                "==> the disk failed under the log: {why}\n    Check the disk and its file system, then start the agent again: it recovers what is durable.\n"
            ));
        }

        self.outputs.flush();
        std::process::exit(DISK_FAILED);
    }

    /// The exit code of an agent that has stopped, or could not start.
    pub fn finish(&self, stopped: Result<(), StartError>) -> ExitCode {
        let code = match stopped {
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
}
