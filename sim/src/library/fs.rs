//! The disk of a host.
//!
//! Every change is visible at once, and survives a crash of the process. A power loss keeps, drops or tears what was
//! not synced: a file's content needs [`sync`], and a new, renamed or removed name needs [`sync_dir`].
//!
//! ```no_run
//! use sim::fs;
//!
//! async fn replace(content: &str) -> std::io::Result<()> {
//!     fs::write("state.tmp", content).await?;
//!     fs::sync("state.tmp").await?;
//!     fs::rename("state.tmp", "state").await?;
//!     fs::sync_dir(".").await
//! }
//! ```

use super::context;
use muster_runtime::{Disk, DiskFile};
use sim_world::runtime::KernelWait;
use sim_world::runtime::disk::SimDisk;
use std::io;
use std::path::Path;
use std::time::Duration;

/// The time of one call, so that a crash can come between two.
const LATENCY: Duration = Duration::from_micros(100);

/// The working directory is the root.
fn normalize(path: &str) -> io::Result<String> {
    let parts: Vec<&str> = path
        .split('/')
        .filter(|part| !matches!(*part, "" | "."))
        .collect();
    if parts.contains(&"..") {
        Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "a path must not contain ..",
        ))
    } else {
        Ok(parts.join("/"))
    }
}

/// Runs `operation` on this host's disk, and adds the path to its error.
async fn on_disk<T, F: Future<Output = io::Result<T>>>(
    path: &str,
    operation: impl FnOnce(SimDisk, String) -> F,
) -> io::Result<T> {
    context::me();
    KernelWait::after(LATENCY).await;
    let result =
        async { operation(SimDisk::mount(Path::new("/program"))?, normalize(path)?).await };
    result
        .await
        .map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))
}

/// The content of a file.
pub async fn read(path: &str) -> io::Result<Vec<u8>> {
    on_disk(path, |disk, path| async move { disk.read(&path) }).await
}

/// The content of a file, which must be UTF-8.
pub async fn read_to_string(path: &str) -> io::Result<String> {
    String::from_utf8(read(path).await?)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("{path}: {error}")))
}

/// Creates or truncates a file, and writes `content`.
pub async fn write(path: &str, content: impl AsRef<[u8]>) -> io::Result<()> {
    on_disk(path, |disk, path| async move {
        disk.create(&path)?.write_at(0, content.as_ref())
    })
    .await
}

/// Adds `content` to the end of a file, which is created if it is missing.
pub async fn append(path: &str, content: impl AsRef<[u8]>) -> io::Result<()> {
    on_disk(path, |disk, path| async move {
        let file = disk.open(&path).or_else(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                disk.create(&path)
            } else {
                Err(error)
            }
        })?;
        file.write_at(file.size()?, content.as_ref())
    })
    .await
}

/// Renames a file, replacing any file called `to`.
pub async fn rename(from: &str, to: &str) -> io::Result<()> {
    on_disk(from, |disk, from| async move {
        disk.rename(&from, &normalize(to)?)
    })
    .await
}

/// Removes a file.
pub async fn remove(path: &str) -> io::Result<()> {
    on_disk(path, |disk, path| async move { disk.remove(&path) }).await
}

/// Creates a directory and its parents.
pub async fn create_dir(path: &str) -> io::Result<()> {
    on_disk(path, |disk, path| async move { disk.create_dir(&path) }).await
}

/// The sorted names of the files in a directory. A missing directory is empty.
pub async fn list(path: &str) -> io::Result<Vec<String>> {
    on_disk(path, |disk, path| async move { disk.list(&path) }).await
}

/// Makes the content of a file durable, but not its name.
pub async fn sync(path: &str) -> io::Result<()> {
    on_disk(
        path,
        |disk, path| async move { disk.open(&path)?.sync().await },
    )
    .await
}

/// Makes the names in a directory durable. `"."` is the top one.
pub async fn sync_dir(path: &str) -> io::Result<()> {
    on_disk(path, |disk, path| async move { disk.sync_dir(&path).await }).await
}
