//! Runs the jobs of `muster exec`, if `disable_remote_exec` is false.
//!
//! The agent reads the job and reports with its agent token, also on a server, so that token's permissions decide where
//! jobs can come from. It runs nothing before its `ack` is written. It kills the command when a report is refused,
//! which happens once `exec` has destroyed its session.

use crate::cluster::requests::CallOrigin;
use crate::cluster::requests::Router;
use crate::wire::Refusal;
use bytes::Bytes;
use muster_api::remote_exec::{JobPlace, JobProgram, RemoteJob, interpreter};
use muster_config::AgentTokenKind;
use muster_model::Requester;
use muster_query::{Query, ReadOptions, Rows};
use muster_runtime::{Disk, DiskFile, ProgramEnd, ProgramSpec, Runtime, sleep, timeout};
use muster_state::{Command, KvCommand, Reply};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// Further jobs are not acknowledged.
const MAX_JOBS: usize = 16;
/// Reports are numbered with five hexadecimal digits, which last this long.
const MAX_RUN_TIME: Duration = Duration::from_secs(24 * 3600);
/// Limit on one job's reported output, because every server holds that of all agents in memory.
const MAX_OUTPUT_BYTES: usize = 4 << 20;
const OUTPUT_CUT: &[u8] = b"\nmuster: further output is left out, 4 MiB is the most\n";
/// Output is batched into one report up to this size or this delay.
const REPORT_BYTES: usize = 32 << 10;
const GATHERING: Duration = Duration::from_millis(100);
/// Queued output chunks. When the queue is full the command blocks.
const WAITING_PIECES: usize = 8;
/// Attempts and retry delay for a report while there is no leader.
const ATTEMPTS: usize = 5;
const AGAIN: Duration = Duration::from_secs(1);
/// The exit code reported for a command that has none.
const FAILED: i32 = 255;
/// Holds running scripts, below `data_dir`.
const DIRECTORY: &str = "exec";

/// Runs a limited number of `muster exec` jobs at once on this agent.
pub struct RemoteJobs<R: Runtime> {
    router: Arc<Router<R>>,
    disk: R::Disk,
    shell: String,
    places: Arc<Semaphore>,
}

impl<R: Runtime> RemoteJobs<R> {
    /// `None` unless the configuration allows jobs.
    pub fn if_allowed(
        router: &Arc<Router<R>>,
        disk: &R::Disk,
        shell: &str,
    ) -> Option<Arc<RemoteJobs<R>>> {
        if router.config().disable_remote_exec {
            return None;
        }
        // Remove scripts left by a killed agent.
        for name in disk.list(DIRECTORY).unwrap_or_default() {
            let _ = disk.remove(&format!("{DIRECTORY}/{name}"));
        }
        let places = Arc::new(Semaphore::new(MAX_JOBS));
        Some(Arc::new(RemoteJobs {
            router: router.clone(),
            disk: disk.clone(),
            shell: shell.to_owned(),
            places,
        }))
    }

    /// Starts the job that an event with this payload announces. It is killed when the agent stops.
    pub fn begin(self: &Arc<Self>, payload: &[u8]) {
        let place = match JobPlace::parse(payload) {
            Ok(place) => place,
            Err(why) => return tracing::warn!(why, "exec: the job is not run"),
        };
        let session = place.session;
        let Ok(permit) = self.places.clone().try_acquire_owned() else {
            return tracing::warn!(%session, "exec: the job is not run, because {MAX_JOBS} others do");
        };
        let jobs = self.clone();
        drop(R::spawn(async move {
            let ended = tokio::select! {
                biased;
                () = jobs.router.stopping() => Err("the agent stops".to_owned()),
                ended = jobs.carry_out(&place) => ended,
            };
            match ended {
                Ok(code) => tracing::info!(%session, code, "exec: the job has ended"),
                Err(why) => tracing::warn!(%session, why, "exec: job aborted"),
            }
            drop(permit);
        }));
    }

    async fn carry_out(&self, place: &JobPlace) -> Result<i32, String> {
        let job = self.fetch(place).await?;
        self.report(place, "ack", Vec::new()).await?;
        tracing::info!(session = %place.session, "exec: running a job");
        let (output, pieces) = mpsc::channel(WAITING_PIECES);
        let silence = job.as_ref().map_or(AGAIN, |job| job.silence);
        let running = async move {
            let ran = match job {
                Ok(job) => self.run(job.program, output.clone()).await,
                Err(why) => Err(why),
            };
            match ran {
                Ok(code) => Ok(code),
                // The caller gets the error in place of the command's output.
                Err(why) => output
                    .send(format!("muster: {why}\n").into())
                    .await
                    .map(|()| FAILED)
                    .map_err(|_| why),
            }
        };
        let (code, ()) = tokio::try_join!(running, self.report_output(place, pieces, silence))?;
        self.report(place, "exit", code.to_string().into()).await?;
        Ok(code)
    }

    fn requester(&self) -> Requester {
        self.router
            .access()
            .or_default(self.router.access().token(AgentTokenKind::Agent))
    }

    /// The inner error means that the job exists but is invalid.
    async fn fetch(&self, place: &JobPlace) -> Result<Result<RemoteJob, String>, String> {
        let (query, options) = (
            Query::KvGet { key: place.job() },
            ReadOptions {
                requester: self.requester(),
                ..ReadOptions::default()
            },
        );
        let answered = self
            .router
            .read(&query, &options, CallOrigin::Agent)
            .await
            .map_err(|refusal| format!("the job cannot be read: {refusal}"))?;
        match &*answered.answer.rows {
            Rows::Entry(Some(entry)) => Ok(RemoteJob::parse(&entry.value)),
            _ => Err("there is no such job, or the agent token may not read it".to_owned()),
        }
    }

    async fn run(&self, program: JobProgram, output: mpsc::Sender<Vec<u8>>) -> Result<i32, String> {
        let (args, _script) = match program {
            JobProgram::Args(args) => (args, None),
            JobProgram::Line(line) => (vec![self.shell.clone(), "-c".to_owned(), line], None),
            JobProgram::Script(text) => {
                let script = ScriptFile::write(&self.disk, R::random(), &text)
                    .map_err(|error| format!("the script cannot be stored: {error}"))?;
                // Run the interpreter, not the file, which may be on a `noexec` mount.
                let mut args = interpreter(&text).unwrap_or_else(|| vec![self.shell.clone()]);
                args.push(
                    self.router
                        .config()
                        .data_dir
                        .clone()
                        .unwrap_or_default()
                        .join(&script.name)
                        .display()
                        .to_string(),
                );
                (args, Some(script))
            }
        };
        let name = args[0].clone();
        let command = ProgramSpec {
            args,
            env: Vec::new(),
            input: Bytes::new(),
            timeout: MAX_RUN_TIME,
            output_limit: REPORT_BYTES,
        };
        match R::stream_command(command, output).await {
            Ok(ProgramEnd::Exited(code)) => Ok(code),
            Ok(ProgramEnd::Signalled(signal)) => Ok(128 + signal),
            Ok(ProgramEnd::TimedOut) => Err("the program was killed after 24 hours".to_owned()),
            Err(error) => Err(format!("{name:?} cannot be started: {error}")),
        }
    }

    /// Reports output until it ends, and an empty heartbeat after each `silence` without any.
    async fn report_output(
        &self,
        place: &JobPlace,
        mut pieces: mpsc::Receiver<Vec<u8>>,
        silence: Duration,
    ) -> Result<(), String> {
        let (mut number, mut room, mut is_over) = (0u32, Some(MAX_OUTPUT_BYTES), false);
        while !is_over {
            let (mut value, mut due) = (Vec::new(), R::now() + silence);
            while value.len() < REPORT_BYTES && R::now() < due && !is_over {
                match timeout::<R, _>(due.since(R::now()), pieces.recv()).await {
                    Ok(Some(piece)) => {
                        let Some(left) = room else { continue };
                        room = left.checked_sub(piece.len());
                        value.extend_from_slice(if room.is_some() { &piece } else { OUTPUT_CUT });
                        due = due.min(R::now() + GATHERING);
                    }
                    Ok(None) => is_over = true,
                    Err(_) => break,
                }
            }
            if !(is_over && value.is_empty()) {
                self.report(place, &format!("out/{number:05x}"), value)
                    .await?;
                number += 1;
            }
        }
        Ok(())
    }

    /// Acquiring a lock twice with one session has no effect, so a write with an unknown outcome can be retried.
    async fn report(&self, place: &JobPlace, name: &str, value: Vec<u8>) -> Result<(), String> {
        let key = place.report(&self.router.config().node_name, name);
        let command = Command::Kv(KvCommand::Lock {
            key,
            value: value.into(),
            flags: 0,
            session: place.session,
        });
        let mut attempts = 1;
        loop {
            match self.router.write(&self.requester(), command.clone()).await {
                Ok((_, Reply::Locked(_))) => return Ok(()),
                Ok(_) => {
                    return Err(format!(
                        "{name} cannot be written: the job's session has ended"
                    ));
                }
                Err(
                    Refusal::NoLeader
                    | Refusal::NotLeader(_)
                    | Refusal::Unknown(_)
                    | Refusal::UnknownRemote(_)
                    | Refusal::Full(_),
                ) if attempts < ATTEMPTS => attempts += 1,
                Err(refusal) => return Err(format!("{name} cannot be written: {refusal}")),
            }
            sleep::<R>(AGAIN).await;
        }
    }
}

/// A script file that is removed on drop.
struct ScriptFile<'a, D: Disk> {
    disk: &'a D,
    name: String,
}

impl<'a, D: Disk> ScriptFile<'a, D> {
    fn write(disk: &'a D, number: u64, text: &[u8]) -> io::Result<ScriptFile<'a, D>> {
        disk.create_dir(DIRECTORY)?;
        let script = ScriptFile {
            disk,
            name: format!("{DIRECTORY}/{number:016x}"),
        };
        disk.create(&script.name)?.write_at(0, text)?;
        Ok(script)
    }
}

impl<D: Disk> Drop for ScriptFile<'_, D> {
    fn drop(&mut self) {
        // The next start removes leftovers.
        let _ = self.disk.remove(&self.name);
    }
}
