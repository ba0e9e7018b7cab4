//! The names in `backup.dir`. Empty marker files hold what a server must remember across restarts.

use muster_state::backup::{BackupFile, ChainName};
use std::collections::BTreeSet;

/// The suffix of a file that is being written.
pub const UNFINISHED: &str = ".tmp";
/// Marks a file that `backup.ship_command` has not shipped yet.
pub const UNSHIPPED: &str = ".unshipped";
/// Marks a file that its server has found damaged.
pub const DAMAGED: &str = ".damaged";

/// A marker about all files of one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerMark {
    /// The `backup.ship_command` with this checksum has been given a whole chain.
    Destination(u32),
    /// `backup.retain_bytes` has removed files that `backup.retain` would have kept.
    Shortened,
}

impl ServerMark {
    /// The mark of a `backup.ship_command`.
    pub fn of_command(command: &str) -> ServerMark {
        ServerMark::Destination(crc32fast::hash(command.as_bytes()))
    }

    /// Its file name.
    pub fn name(self, chain: ChainName) -> String {
        let prefix = ServerMark::prefix(chain);
        match self {
            ServerMark::Destination(sum) => format!("{prefix}{sum:08x}.destination"),
            ServerMark::Shortened => format!("{prefix}shortened"),
        }
    }

    fn parse(name: &str, chain: ChainName) -> Option<ServerMark> {
        let rest = name.strip_prefix(&ServerMark::prefix(chain))?;
        if rest == "shortened" {
            return Some(ServerMark::Shortened);
        }

        let sum = rest.strip_suffix(".destination")?;
        u32::from_str_radix(sum, 16)
            .ok()
            .map(ServerMark::Destination)
    }

    fn prefix(chain: ChainName) -> String {
        format!("{:016x}-{:08x}.", chain.cluster, chain.server)
    }
}

/// The files of one cluster in the directory, of any server.
#[derive(Debug, Default)]
pub struct BackupListing {
    /// The files that were written completely.
    pub finished: BTreeSet<BackupFile>,
    /// The files that are still being written, or were abandoned.
    pub unfinished: BTreeSet<BackupFile>,
    /// The files that the shipping command has not taken yet.
    pub unshipped: BTreeSet<BackupFile>,
    /// The files that failed their verification.
    pub damaged: BTreeSet<BackupFile>,
    /// Those of the server that lists.
    pub marks: BTreeSet<ServerMark>,
}

impl BackupListing {
    /// What `names` mean to the server of `own`.
    pub fn of(names: &[String], own: ChainName) -> BackupListing {
        let with_suffix = |suffix| {
            let stems = names.iter().filter_map(|name| name.strip_suffix(suffix));
            let files = stems.filter_map(BackupFile::parse);
            files.filter(|file| file.cluster() == own.cluster).collect()
        };

        BackupListing {
            finished: with_suffix(""),
            unfinished: with_suffix(UNFINISHED),
            unshipped: with_suffix(UNSHIPPED),
            damaged: with_suffix(DAMAGED),
            marks: names
                .iter()
                .filter_map(|name| ServerMark::parse(name, own))
                .collect(),
        }
    }
}
