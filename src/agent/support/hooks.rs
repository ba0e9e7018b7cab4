//! What an agent needs from around it, and how starting it can fail.

use crate::agent::support::log_stream::LogStream;
use crate::api::agent::HostShape;
use crate::config::Config;
use crate::model::NodeId;
use crate::raft::{Observer, OnFatal};
use crate::tls::ReadFiles;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// What an agent needs from around it that is no part of its configuration.
#[derive(Clone)]
pub struct AgentHooks {
    /// Called when the log's disk failed under a server: the agent must not go on.
    pub on_fatal: OnFatal,
    /// Looks at the machine for `/v1/agent/host`.
    pub host: Arc<dyn Fn() -> HostShape + Send + Sync>,
    /// Looks at the process for `/v1/agent/metrics`.
    pub process: fn() -> ResourceUsage,
    /// Reads the configuration again, as it was read for the start: files, flags and fragments.
    pub reread: Arc<dyn Fn() -> Result<Config, String> + Send + Sync>,
    /// Reads files of certificates and keys.
    pub certificates: Arc<ReadFiles>,
    /// Called when the agent begins to read its configuration again, and when that is done.
    pub notify: Arc<dyn Fn(AgentNotice) + Send + Sync>,
    /// Where Docker's engine listens (`DOCKER_HOST`), if not where its packages put it.
    pub docker: Option<PathBuf>,
    /// What reads the command lines of watches' handlers (`SHELL`).
    pub shell: String,
    /// The agent's log and its level.
    pub log: LogStream,
    /// Gives the log of a server, by its id, somebody to watch it. Only the simulator does.
    pub observer: Option<Arc<dyn Fn(NodeId) -> Arc<dyn Observer> + Send + Sync>>,
}

/// What whoever started the agent may want to know of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentNotice {
    /// It serves, and its configuration is the newest that it was told to read.
    Ready,
    /// It reads its configuration again.
    Reloading,
    /// It is on its way out.
    Stopping,
}

/// What the process takes of its machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// Memory in use, in bytes.
    pub resident: u64,
    /// Memory it has asked for, in bytes.
    pub mapped: u64,
    /// Threads.
    pub threads: u64,
    /// Processor time since the start.
    pub cpu: Duration,
}
