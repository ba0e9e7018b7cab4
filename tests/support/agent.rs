//! Starts and stops real agents, of this build, of another release or of Consul.
#![allow(
    clippy::disallowed_methods,
    reason = "a real process lives on the real clock"
)]

use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the threads of a process may take to stop on a busy host.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(40);

/// How an agent is started. It can be started again, on the same data.
#[derive(Debug)]
pub struct AgentLauncher(Command);

impl AgentLauncher {
    /// Runs `BINARY agent`.
    pub fn new(binary: impl AsRef<OsStr>) -> AgentLauncher {
        AgentLauncher::through(Command::new(binary))
    }

    /// Appends `agent` to `wrapper`, whose last word is the binary, as in `taskset -c 0 BINARY`.
    pub fn through(mut wrapper: Command) -> AgentLauncher {
        wrapper.arg("agent").stdin(Stdio::null());
        AgentLauncher(wrapper)
    }

    /// Adds flags of `agent`.
    pub fn flags(mut self, flags: impl IntoIterator<Item: AsRef<OsStr>>) -> AgentLauncher {
        self.0.args(flags);
        self
    }

    /// Adds environment variables.
    pub fn variables(
        mut self,
        variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>,
    ) -> AgentLauncher {
        self.0.envs(variables);
        self
    }

    /// Sets the working directory.
    pub fn in_directory(mut self, directory: &Path) -> AgentLauncher {
        self.0.current_dir(directory);
        self
    }

    /// Appends stdout and stderr to the file at `path`. Panics if that cannot be opened.
    pub fn log_to(self, path: &Path) -> AgentLauncher {
        let open = || {
            let file = File::options().create(true).append(true).open(path);
            file.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        };
        self.outputs(open(), open())
    }

    /// Sets stdout and stderr. By default the agent has those of this process.
    pub fn outputs(mut self, stdout: impl Into<Stdio>, stderr: impl Into<Stdio>) -> AgentLauncher {
        self.0.stdout(stdout).stderr(stderr);
        self
    }

    /// Starts the agent, and does not wait until it listens.
    pub fn try_start(&mut self) -> io::Result<AgentProcess> {
        self.0.spawn().map(AgentProcess)
    }

    /// Like [`try_start`](Self::try_start), but panics if the program does not run.
    pub fn start(&mut self) -> AgentProcess {
        let started = self.try_start();
        started.unwrap_or_else(|error| panic!("{:?}: {error}", self.0.get_program()))
    }
}

/// A started agent. Dropping it kills the process.
#[derive(Debug)]
pub struct AgentProcess(Child);

impl AgentProcess {
    /// The ID of the process.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Sends `signal`. After [`Signal::STOP`] it returns only when the agent no longer serves.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("our own child, not waited for yet");

        // One thread receives the signal and then stops the others. Until it is scheduled, they keep serving.
        if signal == Signal::STOP {
            let frozen = poll(FREEZE_TIMEOUT, || self.is_frozen().then_some(()));
            assert!(frozen.is_some(), "threads still run after SIGSTOP");
        }
    }

    fn is_frozen(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id())).expect("it runs");
        threads
            .flatten()
            .filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok())
            .all(|status| status.contains("(stopped)"))
    }

    /// The exit status, if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("our own child")
    }

    /// The exit status, if the process exits within `timeout`.
    pub fn wait_for_exit(&mut self, timeout: Duration) -> Option<ExitStatus> {
        poll(timeout, || self.exit_status())
    }

    /// Sends `signal`, and kills the process unless it exits within `timeout`.
    pub fn stop(mut self, signal: Signal, timeout: Duration) {
        if self.exit_status().is_none() {
            self.signal(signal);
            self.wait_for_exit(timeout);
        }
    }

    /// Kills the process, if it still runs, and waits until it is gone.
    pub fn kill(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

/// For a program that runs beside an agent, such as a tracer.
impl From<Child> for AgentProcess {
    fn from(child: Child) -> AgentProcess {
        AgentProcess(child)
    }
}

impl Drop for AgentProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

fn poll<T>(timeout: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let result = attempt();
        if result.is_some() || start.elapsed() >= timeout {
            return result;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
