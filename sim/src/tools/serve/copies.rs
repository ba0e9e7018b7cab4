//! The copies of the user's program, and the check command. A copy shares the fate of its agent's host.

use super::gateway::AgentPorts;
use super::supervisor::{SIGNALLED, Supervised, SupervisorOrder};
use crate::harness::real_agent::TOKEN;
use muster_checker::Nanos;
use rustix::process::Signal;
use sim_record::HostId;
use sim_world::{self as world, now};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// Inherited variables with these prefixes could send a program to a real cluster, or with its credentials.
const CLIENT_VARIABLES: [&str; 5] = ["HTTP_", "CA", "CLIENT_", "GRPC_", "TLS_"];
/// The lines of output that a failure shows.
const TAIL_LINES: usize = 10;
const MAX_LOG_BYTES: usize = 64 << 20;
/// The pause before a copy that has exited starts again.
const RESTART_DELAY: Nanos = 1_000_000_000;

/// When a copy that has exited starts again, as with systemd's `Restart=`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestartPolicy {
    No,
    /// As `OnFailure`, from its first exit after it has lost a lock.
    AfterLockLoss,
    OnFailure,
    Always,
}

/// What a copy has done since the last look.
#[derive(Debug, Default)]
pub(super) struct CopyNews {
    pub output: Vec<String>,
    /// What became of it, in brackets.
    pub events: Vec<String>,
    /// Whether it has exited with an error, and will be restarted.
    pub has_crashed: bool,
    /// Whether it has exited with 0 by itself, and will not be restarted.
    pub has_retired: bool,
}

impl CopyNews {
    /// The lines for the run's log.
    pub fn lines_of(&self, name: &str) -> Vec<String> {
        let lines = self.output.iter().chain(&self.events);
        lines.map(|line| format!("{name} | {line}")).collect()
    }
}

/// What faults have done to a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostFate {
    Up,
    /// Its agent is stopped or starting. A copy keeps running, but none starts.
    WithoutAgent,
    Frozen,
    Dead,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyState {
    /// Not started yet, killed by a fault, or about to be restarted.
    Down,
    Running,
    Frozen,
    /// It has been sent SIGTERM.
    Terminating,
    /// It has ended by itself, or with the run.
    Done,
}

/// A program that runs beside an agent.
pub(super) struct ProgramCopy {
    pub name: String,
    pub agent: HostId,
    /// Why it has failed.
    pub failure: Option<String>,
    pub tail: VecDeque<String>,
    pub restart: RestartPolicy,
    /// Whether it has lost a lock, or has reason to think so.
    pub may_have_lost_lock: bool,
    /// It does not start before this.
    starts_at: Nanos,
    command: Vec<String>,
    environment: Vec<(&'static str, String)>,
    state: CopyState,
    process: Option<Supervised>,
    log: File,
    logged_bytes: usize,
}

/// The variables that lead a program to an agent.
pub(super) fn environment(
    ports: &AgentPorts,
    seed: u64,
    directory: &Path,
) -> Vec<(&'static str, String)> {
    let mut variables = vec![
        ("CONSUL_HTTP_ADDR", ports.http.to_string()),
        ("MUSTER_SIM_DNS_ADDR", ports.dns.to_string()),
        ("MUSTER_SIM_HOST", ports.http.ip().to_string()),
        ("MUSTER_SIM_HTTP_PORT", ports.http.port().to_string()),
        ("MUSTER_SIM_DNS_PORT", ports.dns.port().to_string()),
        ("MUSTER_SIM_SEED", seed.to_string()),
        ("MUSTER_SIM_DIR", directory.display().to_string()),
        // Python would otherwise hold its output back, and lose it when it is killed.
        ("PYTHONUNBUFFERED", "1".to_owned()),
    ];
    if world::with(|w| w.with_acls) {
        variables.push(("CONSUL_HTTP_TOKEN", TOKEN.to_owned()));
    }
    variables
}

impl ProgramCopy {
    /// A copy that the first call of [`follow`](Self::follow) starts. Its output goes to a file in `directory`.
    pub fn new(
        name: String,
        agent: HostId,
        command: &[String],
        environment: Vec<(&'static str, String)>,
        directory: &Path,
    ) -> io::Result<ProgramCopy> {
        Ok(ProgramCopy {
            log: File::create(directory.join(format!("{name}.log")))?,
            name,
            agent,
            failure: None,
            tail: VecDeque::new(),
            restart: RestartPolicy::No,
            may_have_lost_lock: false,
            starts_at: 0,
            command: command.to_vec(),
            environment,
            state: CopyState::Down,
            process: None,
            logged_bytes: 0,
        })
    }

    pub fn is_done(&self) -> bool {
        self.state == CopyState::Done
    }

    pub fn has_process(&self) -> bool {
        !matches!(self.state, CopyState::Down | CopyState::Done)
    }

    /// Does to the copy what has happened to its host.
    pub fn follow(&mut self, fate: HostFate) -> io::Result<CopyNews> {
        // The fault comes first, so that a copy is not blamed for its reaction to its agent's death.
        let mut news = CopyNews::default();
        news.events.extend(self.suffer(fate)?.map(str::to_owned));

        if let Some(process) = &mut self.process {
            let exit_code = process.exit_code();
            news.output = process.new_lines();

            if let Some(code) = exit_code {
                self.process = None;
                self.judge_exit(code, &mut news);
            }
        }

        self.keep(&news.output)?;
        self.keep(&news.events)?;
        Ok(news)
    }

    fn suffer(&mut self, fate: HostFate) -> io::Result<Option<&'static str>> {
        let (state, event) = match (self.state, fate, &mut self.process) {
            (CopyState::Down, HostFate::Up, None) if now() >= self.starts_at => {
                self.process = Some(self.start()?);
                (CopyState::Running, "[started]")
            }
            (CopyState::Running | CopyState::Frozen, HostFate::Dead, Some(process)) => {
                process.kill();
                (CopyState::Down, "[killed]")
            }
            (CopyState::Running, HostFate::Frozen, Some(process)) => {
                process.order(SupervisorOrder::Freeze);
                (CopyState::Frozen, "[frozen]")
            }
            (CopyState::Frozen, HostFate::Up | HostFate::WithoutAgent, Some(process)) => {
                process.order(SupervisorOrder::Thaw);
                (CopyState::Running, "[thawed]")
            }
            _ => return Ok(None),
        };

        // A slow CPU pauses its host ten times a second.
        let is_pause = [self.state, state].contains(&CopyState::Frozen) && state != CopyState::Down;
        let is_throttled = is_pause && world::with(|w| w.host(self.agent).is_throttled);

        self.state = state;
        Ok((!is_throttled).then_some(event))
    }

    fn start(&self) -> io::Result<Supervised> {
        Supervised::start(&self.command, |command| {
            for (name, _) in std::env::vars_os() {
                let text = name.to_string_lossy();
                let rest = text
                    .strip_prefix("CONSUL_")
                    .or(text.strip_prefix("MUSTER_"));
                if rest.is_some_and(|rest| CLIENT_VARIABLES.iter().any(|it| rest.starts_with(it))) {
                    command.env_remove(&name);
                }
            }
            command.envs(self.environment.iter().cloned());
        })
    }

    fn judge_exit(&mut self, code: i32, news: &mut CopyNews) {
        if !self.has_process() {
            return;
        }
        news.events.push(format!("[exited with code {code}]"));

        let is_terminating = self.state == CopyState::Terminating;
        let steps_down = self.may_have_lost_lock && code != 0 && !is_terminating;
        if self.restart == RestartPolicy::AfterLockLoss && steps_down {
            self.restart = RestartPolicy::OnFailure;
        }

        let restarts = match self.restart {
            RestartPolicy::No | RestartPolicy::AfterLockLoss => false,
            RestartPolicy::OnFailure => code != 0,
            RestartPolicy::Always => true,
        };
        if restarts && !is_terminating {
            self.state = CopyState::Down;
            self.starts_at = now() + RESTART_DELAY;
            news.has_crashed = code != 0;
            return;
        }

        let is_as_asked = is_terminating && code == SIGNALLED + Signal::TERM.as_raw();
        if code != 0 && !is_as_asked && !restarts {
            let when = if is_terminating {
                " after the final SIGTERM"
            } else {
                ""
            };
            self.failure = Some(format!("{} exited with code {code}{when}", self.name));
        }
        news.has_retired = code == 0 && !is_terminating;
        self.state = CopyState::Done;
    }

    fn keep(&mut self, lines: &[String]) -> io::Result<()> {
        let text = String::from_iter(lines.iter().flat_map(|line| [line, "\n"]));
        if self.logged_bytes < MAX_LOG_BYTES {
            self.log.write_all(text.as_bytes())?;
            self.logged_bytes += text.len();
        }

        self.tail.extend(
            lines[lines.len().saturating_sub(TAIL_LINES)..]
                .iter()
                .cloned(),
        );
        self.tail
            .drain(..self.tail.len().saturating_sub(TAIL_LINES));
        Ok(())
    }

    /// Asks the copy to end.
    pub fn terminate(&mut self) {
        match (self.state, &mut self.process) {
            (CopyState::Running | CopyState::Frozen, Some(process)) => {
                process.order(SupervisorOrder::Thaw);
                process.order(SupervisorOrder::Terminate);
                self.state = CopyState::Terminating;
            }
            (CopyState::Terminating, _) => {}
            _ => self.state = CopyState::Done,
        }
    }
}
