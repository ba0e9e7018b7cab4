//! An agent's temporary files. Each is deleted when its last handle is dropped, and leftovers at the next start.

use muster_runtime::{Disk, DiskFile, FileHolder, Runtime};
use std::io;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Relative to the data directory.
const DIRECTORY: &str = "archives";
/// Each file may be as large as the state.
pub(super) const MAX_FILES: usize = 4;

pub(crate) struct TemporaryFiles<D: Disk> {
    disk: D,
    places: Arc<Semaphore>,
}

pub(super) struct TemporaryFile<D: Disk> {
    disk: D,
    name: String,
    file: D::File,
    _place: OwnedSemaphorePermit,
}

impl<D: Disk> TemporaryFiles<D> {
    /// Deletes files left by an earlier run.
    pub(crate) fn open(disk: D) -> io::Result<TemporaryFiles<D>> {
        disk.create_dir(DIRECTORY)?;
        for name in disk.list(DIRECTORY)? {
            disk.remove(&format!("{DIRECTORY}/{name}"))?;
        }
        Ok(TemporaryFiles {
            disk,
            places: Arc::new(Semaphore::new(MAX_FILES)),
        })
    }

    /// Creates a file. Fails with `ResourceBusy` at [`MAX_FILES`].
    pub(super) fn create<R: Runtime<Disk = D>>(&self) -> io::Result<Arc<TemporaryFile<D>>> {
        let place = self.places.clone().try_acquire_owned().map_err(|_| {
            let full = format!("{MAX_FILES} snapshots are being saved or restored, the most this agent does at once");
            io::Error::new(io::ErrorKind::ResourceBusy, full)
        })?;
        let name = format!("{DIRECTORY}/{:016x}.tmp", R::random());
        let file = self.disk.create(&name)?;
        Ok(Arc::new(TemporaryFile {
            disk: self.disk.clone(),
            name,
            file,
            _place: place,
        }))
    }
}

impl<D: Disk> TemporaryFile<D> {
    /// At most `most` bytes from `offset`; empty at the end.
    pub(super) fn part(&self, offset: u64, most: usize) -> io::Result<Vec<u8>> {
        let left = self.file.size()?.saturating_sub(offset);
        let mut part = vec![0; usize::try_from(left).unwrap_or(most).min(most)];
        self.file.read_at(offset, &mut part)?;
        Ok(part)
    }

    pub(super) fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, bytes)
    }
}

impl<D: Disk> Drop for TemporaryFile<D> {
    fn drop(&mut self) {
        if let Err(e) = self.disk.remove(&self.name) {
            tracing::warn!(name = self.name, error = %e, "cannot remove a temporary file");
        }
    }
}

impl<D: Disk> FileHolder for TemporaryFile<D> {
    type File = D::File;

    fn file(&self) -> &D::File {
        &self.file
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_FILES, TemporaryFiles};
    use muster_runtime::FileCursor;
    use muster_runtime::tokio::Tokio;
    use muster_runtime::{Disk, Runtime};
    use std::io::{Read, Seek, SeekFrom, Write};

    #[test]
    fn a_file_goes_away_with_its_last_holder_and_what_was_left_with_the_next_start() {
        let dir = std::env::temp_dir().join(format!("muster-scratch-{}", std::process::id()));
        let disk = Tokio::disk(&dir).unwrap();
        disk.create_dir("archives").unwrap();
        disk.create("archives/left").unwrap();
        let temp_files = TemporaryFiles::open(disk.clone()).unwrap();
        let held: Vec<_> = (0..MAX_FILES)
            .map(|_| temp_files.create::<Tokio>().unwrap())
            .collect();
        assert!(
            temp_files
                .create::<Tokio>()
                .err()
                .unwrap()
                .to_string()
                .contains("the most this agent does at once")
        );
        let mut at = FileCursor::start(held[0].clone());
        at.write_all(b"hello").unwrap();
        at.seek(SeekFrom::Start(1)).unwrap();
        let mut text = String::new();
        at.read_to_string(&mut text).unwrap();
        assert_eq!(
            (
                text.as_str(),
                held[0].part(3, 9).unwrap(),
                held[0].part(9, 9).unwrap()
            ),
            ("ello", b"lo".to_vec(), Vec::new())
        );
        drop(held);
        assert_eq!(
            disk.list("archives").unwrap().len(),
            1,
            "one is held by its reader"
        );
        drop(at);
        assert!(disk.list("archives").unwrap().is_empty());
        std::fs::remove_dir_all(dir).unwrap();
    }
}
