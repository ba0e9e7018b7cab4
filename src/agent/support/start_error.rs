//! Why an agent refuses to start, or refuses part of a configuration.

use crate::support::data_dir::DataDirError;
use muster_config::{Config, ScriptChecks, SourceLocation};
use muster_dns::DomainError;
use muster_model::IdError;
use muster_node::local::LocalError;
use muster_raft as raft;
use muster_raft::wal::OpenWalError;
use muster_tls::TlsFileError;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why an agent failed to start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A socket could not be bound.
    #[error(
        "cannot listen on {addr} for {what}: {source}: {} {setting} changes it", port_hint(.source)
    )]
    Port {
        /// The address to bind.
        addr: SocketAddr,
        /// The listener's purpose, such as `LAN gossip`.
        what: &'static str,
        /// The flag or key that changes it.
        setting: &'static str,
        /// The error from the operating system.
        source: io::Error,
    },
    /// A Unix socket could not be bound.
    #[error("cannot listen on unix://{path} for HTTP: {source}; addresses.http changes it", path = path.display())]
    Socket {
        /// The socket's path.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The keyring file cannot be used.
    #[error("{0}: restore the file, or remove it so that the key in encrypt is used")]
    Keyring(io::Error),
    /// A certificate or key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsFileError),
    /// The Raft log could not be recovered.
    #[error("{0}")]
    Raft(#[from] raft::OpenError),
    /// At the first start on this release, the cluster has a live member that is too old.
    #[error("this agent cannot join, and has not changed its data: {0}")]
    Release(#[from] muster_gossip::UnsupportedMember),
    /// None of `start_join` answered.
    #[error("start_join failed: {0}")]
    Join(String),
    /// `retry_join` failed `retry_max` times.
    #[error(
        "retry_join{suffix} failed {attempts} times, as often as retry_max{suffix} allows: check the addresses, or raise it"
    )]
    GaveUp {
        /// The number of attempts.
        attempts: u32,
        /// `_wan` for the WAN pool.
        suffix: &'static str,
    },
    /// A second signal interrupted the graceful shutdown.
    #[error("stopped at once by a second signal")]
    CutShort,
    /// The pid file could not be written.
    #[error("pid_file {path}: {source}", path = path.display())]
    PidFile {
        /// The file named by `pid_file`.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The signal handlers could not be installed.
    #[error("cannot catch signals: {0}")]
    Signals(io::Error),
    /// The write-ahead log could not be opened.
    #[error(transparent)]
    Wal(#[from] OpenWalError),
    /// The write-ahead log is missing, but the rest of the server's data is there.
    #[error(
        "raft/wal is missing or empty, but raft holds a snapshot or a bootstrap claim made with it: put the folder back. If it is lost and the \
         other servers have a leader, start this one with a new data_dir and keep the old one. Otherwise see 'muster operator raft salvage'"
    )]
    LogGone,
    /// The bootstrap claim cannot be read.
    #[error(
        "data_dir: raft/claim cannot be read: {source}: restore it from a backup; if no cluster was ever formed with this server, remove the whole \
         data_dir and start again"
    )]
    Claim {
        /// The read or decode error.
        source: io::Error,
    },
    /// The persisted registrations could not be read.
    #[error(
        "data_dir: registrations: {0}: check that services and checks in it are readable and writable for this user"
    )]
    Registrations(io::Error),
    /// A service or check definition is invalid.
    #[error("definitions: {0}")]
    Definitions(#[from] DefinitionRefused),
    /// Definition files have script checks, which are disabled.
    #[error(transparent)]
    Scripts(#[from] ScriptsRefused),
    /// The Raft directory could not be created.
    #[error("{path}: {source}", path = path.display())]
    RaftFolder {
        /// The directory below `data_dir`.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// A configured response header is invalid.
    #[error(transparent)]
    Header(#[from] HeaderRefused),
    /// The configured DNS domain is invalid.
    #[error(transparent)]
    Domain(#[from] DomainError),
    /// Node name and datacenter do not form a valid WAN name.
    #[error("the name in the WAN pool: {0}")]
    WanName(IdError),
    /// `primary_datacenter` has changed.
    #[error("{0}")]
    Primary(String),
    /// A proxy cannot listen.
    #[error("{0}")]
    Proxy(String),
    /// No `data_dir` is configured.
    #[error("data_dir cannot be empty")]
    NoDataDir,
    /// A watch has an invalid filter.
    #[error("{0}")]
    Watch(String),
    /// The agent cannot get or use its credentials, or its node was revoked.
    #[error("{0}")]
    Identity(String),
    /// A sink of the audit log cannot be opened.
    #[error("{0}")]
    Audit(String),
    /// No file can be created in `backup.dir`.
    #[error("backup.dir {path}: {source}: make it a directory that this user can write to")]
    BackupDir {
        /// The directory.
        path: std::path::PathBuf,
        /// The error from the operating system.
        source: std::io::Error,
    },
}

/// The agent rejected a definition from a configuration file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{why}", place.as_ref().map(|place| format!("{place}: ")).unwrap_or_default())]
pub struct DefinitionRefused {
    /// The definition's location, if a single one is at fault.
    pub place: Option<SourceLocation>,
    /// The rule that the definition breaks.
    pub why: LocalError,
}

impl DefinitionRefused {
    /// Finds the definition in `config` that `why` refers to.
    pub fn of(config: &Config, why: LocalError) -> DefinitionRefused {
        let place = match &why {
            LocalError::NoServiceForCheck(service) => config.place_of_check_for(service),
            LocalError::InvalidCheck { id, .. } => config.place_of_check(id),
            LocalError::InvalidTagCheck { id, .. } => config.place_of_check(id),
            LocalError::CheckIdTaken { id, holder } => config.place_of_rival_check(id, holder),
            LocalError::UnknownService(_)
            | LocalError::UnknownCheck(_)
            | LocalError::NoTtl(_)
            | LocalError::ScriptsDisabled
            | LocalError::UnsupportedCheck(_)
            | LocalError::Full(_)
            | LocalError::TooLarge { .. }
            | LocalError::InvalidEdit(_)
            | LocalError::ContentChanged { .. }
            | LocalError::OwnedByFile { .. }
            | LocalError::OwnedByContainer { .. }
            | LocalError::Disk(_)
            | LocalError::DiskTimeout => None,
        };
        DefinitionRefused { place, why }
    }
}

/// Consul's error for a script check in a file.
const SCRIPTS_OFF: &str = "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or 'enable_local_script_checks' to true";

/// Definition files have script checks, which are disabled. Lists the location and ID of each.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.lines())]
pub struct ScriptsRefused(pub Vec<(SourceLocation, String)>);

impl ScriptsRefused {
    fn lines(&self) -> String {
        let line =
            |(place, id): &(SourceLocation, String)| format!("{place}: {SCRIPTS_OFF} (check {id})");
        self.0.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

/// Rejects script checks that `policy` does not allow.
pub fn check_scripts(config: &Config, policy: ScriptChecks) -> Result<(), ScriptsRefused> {
    let refused: Vec<(SourceLocation, String)> = config
        .refused_scripts(policy)
        .into_iter()
        .map(|(place, id)| (place, id.to_owned()))
        .collect();
    if refused.is_empty() {
        Ok(())
    } else {
        Err(ScriptsRefused(refused))
    }
}

/// A header in `http_config.response_headers` is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("http_config.response_headers: {name:?}: {value:?} {rule}")]
pub struct HeaderRefused {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) rule: &'static str,
}

fn port_hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "a port below 1024 needs CAP_NET_BIND_SERVICE.",
        _ => "is another agent running?",
    }
}

#[cfg(test)]
mod tests {
    use super::StartError;
    use std::io::ErrorKind;

    #[test]
    fn only_a_port_that_is_forbidden_names_the_capability() {
        let message = |kind: ErrorKind| {
            let error = StartError::Port {
                addr: ([127, 0, 0, 1], 53).into(),
                what: "DNS",
                setting: "ports.dns",
                source: kind.into(),
            };
            error.to_string()
        };

        assert!(message(ErrorKind::PermissionDenied).contains("CAP_NET_BIND_SERVICE"));
        assert!(message(ErrorKind::AddrInUse).contains("is another agent running?"));
    }
}
