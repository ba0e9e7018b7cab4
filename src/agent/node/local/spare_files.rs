//! Files whose space is reserved, so that a full disk still stores the start of a maintenance.
//!
//! A spare is filled and then renamed. Deleting it instead would hand its space to whoever has filled the disk.

use muster_runtime::{Disk, DiskFile};
use std::io;

const DIRECTORY: &str = "spares";
const SPARES: usize = 16;
/// A block of most file systems.
const SPARE_BYTES: u64 = 4 << 10;

/// Creates the missing spares, as far as there is space.
pub(super) fn replenish<D: Disk>(disk: &D) -> io::Result<()> {
    disk.create_dir(DIRECTORY)?;

    for number in 0..SPARES {
        let path = format!("{DIRECTORY}/{number}");
        let file = match disk.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(&path)?,
            opened => opened?,
        };
        if file.size()? < SPARE_BYTES {
            file.allocate(SPARE_BYTES)?;
        }
    }
    Ok(())
}

/// Durably replaces `path`, which is in `folder`, by a spare with `bytes`.
pub(super) async fn store<D: Disk>(
    disk: &D,
    folder: &str,
    path: &str,
    bytes: &[u8],
) -> io::Result<()> {
    let spares = disk.list(DIRECTORY)?.into_iter();
    let mut paths = spares.map(|name| format!("{DIRECTORY}/{name}"));
    let has_space = |path: &String| {
        disk.open(path)
            .and_then(|it| it.size())
            .is_ok_and(|size| size > 0)
    };
    let spare = paths.find(has_space).ok_or(io::ErrorKind::StorageFull)?;

    let file = disk.open(&spare)?;
    file.write_at(0, bytes)?;
    file.set_size(bytes.len() as u64)?;
    file.sync().await?;

    // If the old name came back, the next use of that spare would overwrite the record.
    disk.rename(&spare, path)?;
    disk.sync_dir(DIRECTORY).await?;
    disk.sync_dir(folder).await
}
