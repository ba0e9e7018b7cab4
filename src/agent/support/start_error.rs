//! Why an agent refuses to start, or refuses part of a configuration.

use crate::agent::support::data_dir::DataDirError;
use crate::config::{Config, ScriptChecks, SourceLocation};
use crate::dns::DomainError;
use crate::logic::local::LocalError;
use crate::model::IdError;
use crate::raft;
use crate::raft::wal::OpenWalError;
use crate::tls::TlsFileError;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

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

/// A definition of a file was refused by the agent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{why}", place.as_ref().map(|place| format!("{place}: ")).unwrap_or_default())]
pub struct DefinitionRefused {
    /// Where it stands, if it is this one alone that is refused.
    pub place: Option<SourceLocation>,
    /// The rule that the definition breaks.
    pub why: LocalError,
}

impl DefinitionRefused {
    /// Says of which definition of `config` it was said.
    pub(crate) fn of(config: &Config, why: LocalError) -> DefinitionRefused {
        let place = match &why {
            LocalError::NoServiceForCheck(service) => config.place_of_check_for(service),
            LocalError::InvalidCheck { id, .. } => config.place_of_check(id),
            LocalError::CheckIdTaken { id, holder } => config.place_of_rival_check(id, holder),
            LocalError::UnknownService(_)
            | LocalError::UnknownCheck(_)
            | LocalError::NoTtl(_)
            | LocalError::ScriptsDisabled
            | LocalError::Full(_)
            | LocalError::Disk(_) => None,
        };
        DefinitionRefused { place, why }
    }
}

/// Why a file's check that runs a program is refused.
const SCRIPTS_OFF: &str =
    "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or 'enable_local_script_checks' to true";

/// Checks of definition files run programs, and nobody allowed that. Where each stands, and its id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.lines())]
pub struct ScriptsRefused(pub Vec<(SourceLocation, String)>);

impl ScriptsRefused {
    fn lines(&self) -> String {
        let line = |(place, id): &(SourceLocation, String)| format!("{place}: {SCRIPTS_OFF} (check {id})");
        self.0.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

/// Refuses definitions whose checks run programs although `policy` does not let them.
pub(crate) fn check_scripts(config: &Config, policy: ScriptChecks) -> Result<(), ScriptsRefused> {
    let refused: Vec<(SourceLocation, String)> =
        config.refused_scripts(policy).into_iter().map(|(place, id)| (place, id.to_owned())).collect();
    if refused.is_empty() { Ok(()) } else { Err(ScriptsRefused(refused)) }
}

/// A header of `http_config.response_headers` cannot be sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("http_config.response_headers: {name:?}: {value:?} {rule}")]
pub struct HeaderRefused {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) rule: &'static str,
}
