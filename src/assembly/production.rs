//! The agent as a process: tokio, signals, exit codes.

#[cfg(test)]
mod amplification;
mod audit_files;
mod auto_reload;
mod exit;
mod light_agent;
mod log_file;
mod log_outputs;
mod log_queue;
mod rehearsal;
mod reload_socket;
mod statsd;
mod syslog;
mod systemd;
mod unit_status;

pub use light_agent::LightAgent;
pub use log_outputs::{ConsoleStream, LogOutputs};
pub use rehearsal::rehearse_start;
pub use reload_socket::{RELOAD_POSTPONED, RELOAD_SOCKET, RELOAD_SUCCEEDED};

use crate::handle::{Agent, ShutdownMode};
use crate::start::start_supervised;
use auto_reload::{FileStamps, reload_on_change};
use exit::AgentExit;
use muster_agent::support::certificates::read_certificates;
use muster_agent::support::hooks::{AgentHooks, AgentNotice};
use muster_agent::support::host_stats::{host_stats, resource_usage};
use muster_agent::support::logging;
use muster_agent::support::start_error::StartError;
use muster_agent::support::start_wait::StartWait;
use muster_config::Config;
use muster_runtime::panics::Supervisor;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, shell};
use reload_socket::ReloadSocket;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use systemd::SystemdSocket;
use tokio::signal::unix::{Signal, SignalKind, signal};
use unit_status::UnitActivity;

/// Runs an agent until it is stopped. It logs to `outputs`, and calls `started` once it serves requests.
///
/// SIGTERM and SIGINT start a graceful shutdown, with a leave if the configuration says so. A second signal exits at
/// once. SIGHUP reloads the configuration through `reread`; see [`Agent::reload`].
///
/// It replaces the process's panic hook: a panic outside a request, on any thread, exits with code 70.
pub fn run_with_outputs(
    config: Config,
    outputs: &LogOutputs,
    reread: impl Fn() -> Result<Config, String> + Send + Sync + 'static,
    started: impl FnOnce(&Agent<Tokio>),
) -> ExitCode {
    let loaded = config
        .auto_reload
        .as_ref()
        .map(|paths| FileStamps::of(paths, &config.tls));
    let log = logging::install(&config, outputs.clone());

    let temp_file = DevDirectory::for_dev(&config);
    let mut config = config;
    if let Some(temp_file) = &temp_file {
        config.data_dir = Some(temp_file.0.clone());
    }

    let outputs = match outputs.with_audit(&config) {
        Ok(outputs) => outputs,
        Err(why) => return AgentExit::new(outputs.clone()).finish(Err(StartError::Audit(why))),
    };
    log.count_drops_in(outputs.dropped_lines());
    if let Some(sink) = outputs.audit_sink() {
        log.audit_to(sink);
    }

    let exit = AgentExit::new(outputs);
    exit.clone().watch_panics();
    let on_panic = exit.clone();
    let supervisor = Supervisor::new(move |message| {
        on_panic.panicked(&format!(
            "shared state may be inconsistent after a panic: {message}"
        ));
    });

    let data_dir = config.data_dir.clone().unwrap_or_default();
    let systemd = SystemdSocket::named(std::env::var("NOTIFY_SOCKET").ok().as_deref());
    let wait = StartWait::default();
    let serving = Arc::new(OnceLock::new());
    let status = systemd.clone().report_status(log.clone(), {
        let wait = wait.clone();
        let serving = serving.clone();
        move || activity_of(serving.get(), &wait)
    });
    let on_disk_failure = exit.clone();
    let hooks = AgentHooks {
        on_fatal: Arc::new(move |why| on_disk_failure.disk_failed(why)),
        host: Arc::new(move || host_stats(&data_dir)),
        process: resource_usage,
        reread: Arc::new(reread),
        certificates: Arc::new(read_certificates),
        notify: Arc::new(move |notice| systemd.tell(notice)),
        docker: docker_socket(std::env::var("DOCKER_HOST").ok()),
        shell: shell(std::env::var("SHELL").ok()),
        log,
        observer: None,
    };
    let life = async {
        // A task of its own, because recovery keeps this one busy.
        let status = Tokio::spawn(status);
        let started = move |agent: &Agent<Tokio>| {
            serving.get_or_init(|| agent.clone());
            started(agent);
        };
        let stopped = live(config, hooks, supervisor, wait, loaded, started).await;
        Tokio::abort(&status);
        exit.note_stopped();
        stopped
    };
    let stopped = Tokio::block_on(life);

    drop(temp_file);
    exit.finish(stopped)
}

fn activity_of(serving: Option<&Agent<Tokio>>, wait: &StartWait) -> UnitActivity {
    let Some(agent) = serving else {
        return wait
            .current()
            .map_or(UnitActivity::Starting, UnitActivity::Blocked);
    };

    let router = agent.router();
    match agent.raft() {
        Some(raft) if router.known_leader(raft).is_none() => UnitActivity::WithoutLeader,
        None if !router.directory().all().iter().any(|it| it.is_alive()) => {
            UnitActivity::WithoutServer
        }
        Some(_) | None => UnitActivity::Serving,
    }
}

/// Logs each leader that this server learns of, in the words that test fixtures for Consul wait for. Never returns.
async fn log_leaders(agent: &Agent<Tokio>) {
    if let Some(raft) = agent.raft() {
        let mut leadership = raft.watch_leadership();
        let mut logged_term = None;

        loop {
            let current = *leadership.borrow_and_update();
            if let Some(leader) = current.leader
                && logged_term.replace(current.term) != Some(current.term)
            {
                let server = agent.router().directory().find(leader.id);
                let name = server.map_or_else(|| leader.addr.to_string(), |it| it.name.to_string());
                tracing::info!(leader = %name, term = current.term, "agent.server: New leader elected");
            }
            if leadership.changed().await.is_err() {
                break;
            }
        }
    }
    std::future::pending().await
}

/// The Unix socket in `DOCKER_HOST`. Other transports are not supported.
fn docker_socket(host: Option<String>) -> Option<PathBuf> {
    Some(host?.strip_prefix("unix://")?.into())
}

/// Reloads on SIGHUP. Signals during a reload are coalesced.
async fn reload_on_signal(agent: &Agent<Tokio>, hang_up: &mut Signal) {
    while hang_up.recv().await.is_some() {
        if let Err(why) = agent.reload().await {
            tracing::error!(%why, "SIGHUP: reload failed; keeping the previous configuration");
        }
    }
    std::future::pending().await
}

async fn live(
    config: Config,
    hooks: AgentHooks,
    supervisor: Supervisor,
    wait: StartWait,
    loaded: Option<FileStamps>,
    started: impl FnOnce(&Agent<Tokio>),
) -> Result<(), StartError> {
    let Signals {
        mut terminate,
        mut interrupt,
        mut hang_up,
    } = Signals::catch().map_err(StartError::Signals)?;
    let (leave_on_terminate, leave_on_interrupt) =
        (config.leave_on_terminate, !config.skip_leave_on_interrupt);
    // The pid file may be inside a data directory that does not exist yet. Startup reports a failure to create it.
    drop(config.data_dir.as_deref().map(Tokio::disk));
    let pid_file = config.pid_file.clone().map(PidFile::write).transpose()?;
    let notify = hooks.notify.clone();

    // The unit counts as active while the start waits for other hosts, so reloads are answered from now on.
    let running = OnceLock::new();
    let reload_socket = ReloadSocket::open().await;
    let mut reloads = Box::pin(reload_socket.serve(&running, hooks.reread.clone()));

    let agent = tokio::select! {
        biased;
        _ = terminate.recv() => return stopped_early("SIGTERM"),
        _ = interrupt.recv() => return stopped_early("SIGINT"),
        agent = start_supervised::<Tokio>(config, hooks, supervisor, wait) => agent?,
        () = &mut reloads => unreachable!("it never returns"),
    };
    running.get_or_init(|| agent.clone());
    started(&agent);
    let statsd = statsd::start(&agent);
    let last_metrics = async {
        if let Some(sending) = statsd {
            drop(sending.await);
        }
    };
    notify(AgentNotice::Ready);
    let leaver = agent.clone();
    drop(Tokio::spawn(async move {
        leaver.0.lifecycle.leaving().await;
        notify(AgentNotice::Stopping);
    }));
    let mode = tokio::select! {
        biased;
        // A leave over HTTP, or a fatal error.
        () = agent.stopped() => {
            last_metrics.await;
            return agent.failure();
        }
        _ = terminate.recv() => farewell_of(leave_on_terminate, "SIGTERM"),
        _ = interrupt.recv() => farewell_of(leave_on_interrupt, "SIGINT"),
        () = reload_on_signal(&agent, &mut hang_up) => return agent.failure(),
        () = reload_on_change(&agent, loaded) => return agent.failure(),
        () = reloads => return agent.failure(),
        () = log_leaders(&agent) => return agent.failure(),
    };
    let stopped = tokio::select! {
        biased;
        _ = terminate.recv() => Err(StartError::CutShort),
        _ = interrupt.recv() => Err(StartError::CutShort),
        ((), ()) = async { tokio::join!(agent.shutdown(mode), last_metrics) } => agent.failure(),
    };
    drop(pid_file);
    stopped
}

/// Replaying a long log or joining may take a while. Nothing has been acknowledged yet, so there is nothing to drain.
fn stopped_early(name: &str) -> Result<(), StartError> {
    tracing::info!(signal = name, "stopped before it served");
    Ok(())
}

fn farewell_of(leaves: bool, name: &str) -> ShutdownMode {
    tracing::info!(signal = name, leaves, "stopping");
    if leaves {
        ShutdownMode::Leave
    } else {
        ShutdownMode::Vanish
    }
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

impl Signals {
    fn catch() -> std::io::Result<Signals> {
        let caught = |kind| signal(kind);
        // Consul survives these, and logrotate scripts send them. Unlike SIG_IGN, a handler is not inherited.
        for (kind, name) in [
            (SignalKind::user_defined1(), "SIGUSR1"),
            (SignalKind::user_defined2(), "SIGUSR2"),
        ] {
            let mut unused = caught(kind)?;
            drop(Tokio::spawn(async move {
                while unused.recv().await.is_some() {
                    tracing::info!(signal = name, "ignoring a signal; SIGHUP reloads");
                }
            }));
        }
        Ok(Signals {
            terminate: caught(SignalKind::terminate())?,
            interrupt: caught(SignalKind::interrupt())?,
            hang_up: caught(SignalKind::hangup())?,
        })
    }
}

/// The temporary data directory of a `-dev` agent, removed on drop.
struct DevDirectory(PathBuf);

impl DevDirectory {
    fn for_dev(config: &Config) -> Option<DevDirectory> {
        let wanted = config.dev && config.data_dir.is_none();
        wanted.then(|| {
            DevDirectory(std::env::temp_dir().join(format!(
                "muster-dev-{}-{:08x}",
                std::process::id(),
                Tokio::random() as u32
            )))
        })
    }
}

impl Drop for DevDirectory {
    fn drop(&mut self) {
        if let Err(e) = std::fs::remove_dir_all(&self.0)
            && e.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), error = %e, "cannot remove the -dev agent's directory");
        }
    }
}

struct PidFile(PathBuf);

impl PidFile {
    fn write(path: PathBuf) -> Result<PidFile, StartError> {
        let text = std::process::id().to_string();
        match std::fs::write(&path, text) {
            Ok(()) => Ok(PidFile(path)),
            Err(source) => Err(StartError::PidFile { path, source }),
        }
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // Ignored at exit; the next start overwrites the file.
        let _ = std::fs::remove_file(&self.0);
    }
}
