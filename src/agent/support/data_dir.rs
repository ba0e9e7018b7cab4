//! The data directory: its lock, its layout version and the node ID.

use super::file_sum;
use muster_config::Config;
use muster_consul::is_member_file;
use muster_model::NodeId;
use muster_runtime::{Disk, Runtime, replace_file};
use std::io;
use std::path::{Path, PathBuf};

/// The newest layout version that this release reads and writes.
const LAYOUT: u32 = 1;
/// The file with the layout version. Every data directory has one.
pub const LAYOUT_FILE: &str = "layout";
/// Holds the node's UUID, as in Consul.
const NODE_ID_FILE: &str = "node-id";

/// Why the data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process holds its lock.
    #[error(
        "data_dir {0} is in use by another agent: stop that agent, or give this one a -data-dir of its own"
    )]
    InUse(PathBuf),
    /// A newer release wrote it.
    #[error(
        "data_dir {path} has layout {found}, newer than {LAYOUT}, the newest this release reads: start it with the release that wrote it, or a newer one"
    )]
    Newer {
        /// The data directory.
        path: PathBuf,
        /// The layout version in it.
        found: u32,
    },
    /// A file in it has invalid contents.
    #[error(
        "data_dir: {file} holds {found:?}, {rule}: restore it from a backup; if the node never held data, move the directory away and start again"
    )]
    Corrupt {
        /// The file's path.
        file: PathBuf,
        /// The invalid text in the file.
        found: String,
        /// What it must contain.
        rule: &'static str,
    },
    /// The node ID is missing, but the Raft log that belongs to it is still there.
    #[error(
        "data_dir: {file} is missing, but this directory holds a server's log: restore the file, or set node_id to the id that `operator raft \
         list-peers` shows for this node; under another id it would belong to no cluster"
    )]
    IdentityGone {
        /// The file that is missing.
        file: PathBuf,
    },
    /// The configured node ID differs from the stored one.
    #[error(
        "node_id {configured} differs from {kept} in {file}: a node keeps its id for life; drop node_id from the configuration or use another data_dir"
    )]
    IdChanged {
        /// The ID in the configuration.
        configured: NodeId,
        /// The ID in the data directory.
        kept: NodeId,
        /// The file with the stored ID.
        file: PathBuf,
    },
    /// It holds the Raft state of a Consul server.
    #[error(
        "data_dir {path} holds the state of a Consul server ({file}), which Muster cannot read: it would form an empty cluster. Nothing was \
         changed. Keep this directory, give this server an empty data_dir, and move the state with `consul snapshot save` and \
         `muster snapshot restore`, as docs/operate/migrate.md describes"
    )]
    Consul {
        /// The data directory.
        path: PathBuf,
        /// The file in it that only Consul writes.
        file: String,
    },
    /// An I/O error.
    #[error(
        "data_dir {path}: {source}: check that the directory exists, is writable for this user, and that its disk has room"
    )]
    Io {
        /// The data directory.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The file with the node ID is damaged.
    #[error(
        "data_dir: {file}: {source}: restore it from a backup, or write into it the id that `muster catalog nodes -detailed` shows for this node"
    )]
    IdDamaged {
        /// The file's path.
        file: PathBuf,
        /// What is wrong with it.
        source: io::Error,
    },
}

/// A locked data directory, with its node ID.
#[derive(Debug)]
pub struct DataDir<D> {
    /// The files in the directory.
    pub disk: D,
    /// The ID of the agent that uses the directory.
    pub node_id: NodeId,
}

/// Locks `path`, checks its layout version, and reads or generates the node ID.
pub async fn open<R: Runtime>(
    path: PathBuf,
    config: &Config,
) -> Result<DataDir<R::Disk>, DataDirError> {
    let disk = lock::<R>(&path, config)?;
    open_locked::<R>(disk, path, config).await
}

/// The first step of [`open`]. It changes no data.
pub fn lock<R: Runtime>(path: &Path, config: &Config) -> Result<R::Disk, DataDirError> {
    let io_error = |source| DataDirError::Io {
        path: path.to_owned(),
        source,
    };
    let disk = R::disk(path).map_err(io_error)?;
    if config.server {
        refuse_consul_server(&disk, path)?;
    }
    if is_shared_with_consul(&disk) {
        disk.share_with_owner();
    }
    disk.lock().map_err(|e| match e.kind() {
        io::ErrorKind::AddrInUse => DataDirError::InUse(path.to_owned()),
        _ => io_error(e),
    })?;
    Ok(disk)
}

/// The rest of [`open`].
pub async fn open_locked<R: Runtime>(
    disk: R::Disk,
    path: PathBuf,
    config: &Config,
) -> Result<DataDir<R::Disk>, DataDirError> {
    let io_error = |source| DataDirError::Io {
        path: path.clone(),
        source,
    };
    check_layout(&disk, &path).await?;
    let file = path.join(NODE_ID_FILE);
    let kept = match read_line(&disk, NODE_ID_FILE).map_err(io_error)? {
        Some(found) => Some(NodeId::parse(&found).map_err(|e| DataDirError::Corrupt {
            file: file.clone(),
            found,
            rule: e.rule,
        })?),
        None => None,
    };
    if let Some(kept) = kept
        && let Err(source) =
            file_sum::verify(&disk, NODE_ID_FILE, kept.to_string().as_bytes()).await
    {
        return Err(DataDirError::IdDamaged { file, source });
    }

    let node_id = match (kept, config.node_id) {
        (Some(kept), Some(configured)) if kept != configured => {
            return Err(DataDirError::IdChanged {
                configured,
                kept,
                file,
            });
        }
        (Some(kept), _) => {
            // The previous process may have died between renaming a file here and syncing the directory.
            disk.sync_dir("").await.map_err(io_error)?;
            kept
        }
        (None, None) if !disk.list("raft/wal").map_err(io_error)?.is_empty() => {
            return Err(DataDirError::IdentityGone { file });
        }
        (None, configured) => {
            let id = configured.unwrap_or_else(draw_id::<R>);
            replace_file(&disk, NODE_ID_FILE, id.to_string().as_bytes())
                .await
                .map_err(io_error)?;
            file_sum::remember(&disk, NODE_ID_FILE, id.to_string().as_bytes()).await;
            id
        }
    };
    Ok(DataDir { disk, node_id })
}

/// Whether a Consul agent has run here, and may run here again.
pub(crate) fn is_shared_with_consul<D: Disk>(disk: &D) -> bool {
    disk.read("serf/local.snapshot")
        .is_ok_and(|bytes| is_member_file(&bytes))
}

/// Refuses a directory with a Consul server's log. The empty cluster that would form there has none of Consul's
/// tokens, so its first caller could bootstrap the ACLs.
pub fn refuse_consul_server<D: Disk>(disk: &D, path: &Path) -> Result<(), DataDirError> {
    let list = |dir| {
        disk.list(dir).map_err(|source| DataDirError::Io {
            path: path.to_owned(),
            source,
        })
    };
    let (raft, wal) = (list("raft")?, list("raft/wal")?);
    // Consul has two log stores. The names of its segments, unlike ours, have a dash.
    let bolt = raft
        .iter()
        .find(|name| matches!(name.as_str(), "raft.db" | "peers.info"))
        .map(|name| format!("raft/{name}"));
    let file = bolt.or_else(|| {
        wal.iter()
            .find(|name| *name == "wal-meta.db")
            .map(|name| format!("raft/wal/{name}"))
    });
    // Earlier releases started here regardless, and what they stored must keep opening.
    let has_own_log = wal
        .iter()
        .any(|name| name.ends_with(".wal") && !name.contains('-'));
    file.filter(|_| !has_own_log).map_or(Ok(()), |file| {
        Err(DataDirError::Consul {
            path: path.to_owned(),
            file,
        })
    })
}

async fn check_layout<D: Disk>(disk: &D, path: &Path) -> Result<(), DataDirError> {
    let io_error = |source| DataDirError::Io {
        path: path.to_owned(),
        source,
    };
    let Some(found) = read_line(disk, LAYOUT_FILE).map_err(io_error)? else {
        return replace_file(disk, LAYOUT_FILE, LAYOUT.to_string().as_bytes())
            .await
            .map_err(io_error);
    };
    match found.parse::<u32>() {
        Ok(version) if version > LAYOUT => Err(DataDirError::Newer {
            path: path.to_owned(),
            found: version,
        }),
        Ok(_) => Ok(()),
        Err(_) => Err(DataDirError::Corrupt {
            file: path.join(LAYOUT_FILE),
            found,
            rule: "must be a number",
        }),
    }
}

/// The trimmed content of a small text file; `None` if it is missing.
fn read_line<D: Disk>(disk: &D, name: &str) -> io::Result<Option<String>> {
    match disk.read(name) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).trim().to_owned())),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(io::Error::new(e.kind(), format!("cannot read {name}: {e}"))),
    }
}

fn draw_id<R: Runtime>() -> NodeId {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&R::random().to_le_bytes());
    bytes[8..].copy_from_slice(&R::random().to_le_bytes());
    NodeId::from_random(bytes)
}

#[cfg(test)]
mod tests;
