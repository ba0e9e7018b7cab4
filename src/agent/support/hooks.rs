//! What an agent needs from its environment.

use crate::support::log_stream::LogStream;
use muster_api::agent::HostShape;
use muster_config::Config;
use muster_model::NodeId;
use muster_raft::{Observer, OnFatal};
use muster_tls::ReadFiles;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// An agent's dependencies besides its configuration. Production and the simulator supply their own.
#[derive(Clone)]
pub struct AgentHooks {
    /// Called after a fatal error, with its reason. The agent must stop. It is either a disk error in a server's Raft
    /// log or, on [`Tokio`](muster_runtime::tokio::Tokio), a panic that is not confined to one request. The error's
    /// consequences may be reported too, in any order.
    pub on_fatal: OnFatal,
    /// Collects host statistics for `/v1/agent/host`.
    pub host: Arc<dyn Fn() -> HostShape + Send + Sync>,
    /// Collects process statistics for `/v1/agent/metrics`.
    pub process: fn() -> ResourceUsage,
    /// Reloads the configuration from the same files, flags and fragments as at startup.
    pub reread: Arc<dyn Fn() -> Result<Config, String> + Send + Sync>,
    /// Reads certificate and key files.
    pub certificates: Arc<ReadFiles>,
    /// Called when a reload starts and when it ends.
    pub notify: Arc<dyn Fn(AgentNotice) + Send + Sync>,
    /// The Docker socket from `DOCKER_HOST`, if not the default.
    pub docker: Option<PathBuf>,
    /// The shell for watch handlers (`SHELL`).
    pub shell: String,
    /// The agent's log and its level.
    pub log: LogStream,
    /// Creates an observer for the Raft log of the server with this ID. Only the simulator sets it.
    pub observer: Option<Arc<dyn Fn(NodeId) -> Arc<dyn Observer> + Send + Sync>>,
}

/// A state change for the process supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentNotice {
    /// The agent serves requests with its newest configuration.
    Ready,
    /// A reload is in progress.
    Reloading,
    /// A graceful shutdown is in progress.
    Stopping,
}

/// The process's resource usage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// The resident set size, in bytes.
    pub resident: u64,
    /// The virtual memory size, in bytes.
    pub mapped: u64,
    /// The number of OS threads.
    pub threads: u64,
    /// CPU time since startup.
    pub cpu: Duration,
}
