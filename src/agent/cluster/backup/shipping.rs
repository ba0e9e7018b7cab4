//! Runs `backup.ship_command` for each finished file, at least once.

use super::directory::BackupDirectory;
use super::{BackupTask, ContinuousBackup};
use bytes::Bytes;
use muster_runtime::{ProgramEnd, ProgramSpec, Runtime, sleep};
use muster_state::backup::BackupFile;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout grows with the file, for a link of 1 Mbit/s.
const MIN_BYTES_PER_SECOND: u64 = 125_000;
/// A round ends after this many. One file that always fails then does not hold up the others.
const MAX_FAILURES: usize = 3;
const MAX_OUTPUT_BYTES: usize = 300;

impl<R: Runtime> ContinuousBackup<R> {
    pub(super) async fn keep_shipping(&self) {
        let Some(command) = &self.settings.ship_command else {
            return;
        };

        loop {
            self.wake_shipping.notified().await;

            let shipped = self.ship_all(command).await;
            let has_failed = shipped.is_err();
            self.report(BackupTask::Shipping, shipped);
            if has_failed {
                sleep::<R>(self.settings.log_interval).await;
            }
        }
    }

    pub(super) async fn ship_all(&self, command: &str) -> Result<(), String> {
        let _no_other_round = self.shipping.lock().await;
        let files = self.planner().unshipped().to_vec();
        if files.is_empty() {
            return Ok(());
        }

        let text = |error: std::io::Error| error.to_string();
        let directory = BackupDirectory::open(&self.settings).await.map_err(text)?;

        let mut failures = Vec::new();
        for file in files {
            let lacks_context = failures.iter().any(|(of, _)| *of == file.context());
            if file.is_archive() && lacks_context {
                continue;
            }

            if let Err(why) = self.ship(&directory, command, file).await {
                failures.push((file, why));
            }
            if failures.len() == MAX_FAILURES {
                break;
            }
        }

        self.survey(&directory).await.map_err(text)?;
        let first = failures.into_iter().next();
        first.map_or(Ok(()), |(_, why)| Err(why))
    }

    async fn ship(
        &self,
        directory: &BackupDirectory<R>,
        command: &str,
        file: BackupFile,
    ) -> Result<(), String> {
        let failed = |why: &dyn std::fmt::Display| format!("{file}: {why}");

        let size = directory.size(file).await.map_err(|error| failed(&error))?;
        let Some(bytes) = size else {
            // Retention has removed it meanwhile.
            return Ok(());
        };

        let name = file.to_string();
        let path = self.settings.dir.join(&name).to_string_lossy().into_owned();
        let timeout = TIMEOUT + Duration::from_secs(bytes / MIN_BYTES_PER_SECOND);
        let program = ProgramSpec {
            args: vec![self.shell.clone(), "-c".to_owned(), command.to_owned()],
            env: vec![
                ("MUSTER_BACKUP_FILE".to_owned(), path),
                ("MUSTER_BACKUP_NAME".to_owned(), name),
            ],
            input: Bytes::new(),
            timeout,
            output_limit: MAX_OUTPUT_BYTES,
        };

        let outcome = R::run_command(program)
            .await
            .map_err(|error| failed(&error))?;
        let end = match outcome.ended {
            ProgramEnd::Exited(0) => {
                return directory
                    .mark_shipped(file)
                    .await
                    .map_err(|error| error.to_string());
            }
            ProgramEnd::Exited(127) => {
                "exit code 127, by which the shell says that it has not found a program".to_owned()
            }
            ProgramEnd::Exited(code) => format!("exit code {code}"),
            ProgramEnd::Signalled(signal) => format!("signal {signal}"),
            ProgramEnd::TimedOut => format!("no end within {}s", timeout.as_secs()),
        };

        // Only in the log: the output may show the destination's credentials.
        let output = String::from_utf8_lossy(outcome.output.bytes())
            .trim()
            .to_owned();
        if !self.failures().errors.contains_key(&BackupTask::Shipping) {
            tracing::warn!(%file, end, output, "backup: ship_command has failed");
        }
        Err(failed(&end))
    }
}
