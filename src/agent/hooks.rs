//! What an agent needs from around it, and how starting it can fail.

use super::data_dir::DataDirError;
use super::log_stream::LogStream;
use super::reload::{DefinitionRefused, ScriptsRefused};
use crate::agent::http::HeaderRefused;
use crate::api::agent::HostShape;
use crate::config::Config;
use crate::dns::DomainError;
use crate::model::{IdError, NodeId};
use crate::raft::wal::OpenWalError;
use crate::raft::{self, Observer, OnFatal};
use crate::tls::{ReadFiles, TlsFileError};
use std::io;
use std::net::SocketAddr;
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

/// Why an agent did not start, or did not go on.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A socket could not be bound.
    #[error("cannot listen on {addr} for {what}: {source}: is another agent running? {setting} changes it")]
    Port {
        /// The address.
        addr: SocketAddr,
        /// What it is for.
        what: &'static str,
        /// The flag or key that changes it.
        setting: &'static str,
        /// What the operating system said.
        source: io::Error,
    },
    /// A Unix socket could not be bound.
    #[error("cannot listen on unix://{path} for HTTP: {source}; addresses.http changes it", path = path.display())]
    Socket {
        /// The socket's file.
        path: PathBuf,
        /// What the operating system said.
        source: io::Error,
    },
    /// The gossip keys on disk cannot be used.
    #[error("{0}: restore the file, or remove it so that the key in encrypt is used")]
    Keyring(io::Error),
    /// A certificate or key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsFileError),
    /// The log could not be recovered.
    #[error("{0}")]
    Raft(#[from] raft::OpenError),
    /// None of `start_join` answered.
    #[error("start_join failed: {0}")]
    Join(String),
    /// None of `retry_join` answered, as often as `retry_max` allows.
    #[error("retry_join{suffix} failed {attempts} times, as often as retry_max{suffix} allows: check the addresses, or raise it")]
    GaveUp {
        /// How often joining was tried.
        attempts: u32,
        /// `_wan` for the WAN pool.
        suffix: &'static str,
    },
    /// A second signal came before the agent had stopped.
    #[error("stopped at once by a second signal")]
    CutShort,
    /// The pid file could not be written.
    #[error("pid_file {path}: {source}", path = path.display())]
    PidFile {
        /// The file named by `pid_file`.
        path: PathBuf,
        /// What the operating system said.
        source: io::Error,
    },
    /// Signals could not be caught.
    #[error("cannot catch signals: {0}")]
    Signals(io::Error),
    /// The write-ahead log could not be opened.
    #[error(transparent)]
    Wal(#[from] OpenWalError),
    /// The write-ahead log is gone, but not the rest of a server's folder.
    #[error(
        "raft/wal is missing or empty, but raft holds a snapshot or a bootstrap claim made with it: restore the folder from a backup, or remove \
         this server's whole data_dir and let it join again as a new server"
    )]
    LogGone,
    /// What this server promised while the first cluster was formed cannot be read.
    #[error(
        "data_dir: raft/claim cannot be read: {source}: restore it from a backup; if no cluster was ever formed with this server, remove the whole \
         data_dir and start again"
    )]
    Claim {
        /// What is wrong with it.
        source: io::Error,
    },
    /// What was registered in earlier lives could not be read.
    #[error("data_dir: registrations: {0}: check that services and checks in it are readable and writable for this user")]
    Registrations(io::Error),
    /// A definition of the configuration is refused.
    #[error("definitions: {0}")]
    Definitions(#[from] DefinitionRefused),
    /// Checks of definition files run programs, which is turned off.
    #[error(transparent)]
    Scripts(#[from] ScriptsRefused),
    /// The folder of the log could not be made.
    #[error("{path}: {source}", path = path.display())]
    RaftFolder {
        /// The folder below `data_dir`.
        path: PathBuf,
        /// What the operating system said.
        source: io::Error,
    },
    /// A header that answers should carry cannot be sent.
    #[error(transparent)]
    Header(#[from] HeaderRefused),
    /// DNS cannot serve such a domain.
    #[error(transparent)]
    Domain(#[from] DomainError),
    /// Node name and datacenter together are no name for the WAN pool.
    #[error("the name in the WAN pool: {0}")]
    WanName(IdError),
    /// `primary_datacenter` is not what it was.
    #[error("{0}")]
    Primary(String),
    /// A proxy cannot listen.
    #[error("{0}")]
    Proxy(String),
    /// Nowhere to keep anything.
    #[error("data_dir cannot be empty")]
    NoDataDir,
}
