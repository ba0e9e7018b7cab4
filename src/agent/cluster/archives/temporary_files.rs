//! An agent's temporary files. Each is deleted after its last handle is dropped, and leftovers at the next start.
//!
//! Requests hold them, so every call to the disk runs on a blocking thread.

use bytes::Bytes;
use muster_runtime::{Disk, DiskFile, FileHolder, Runtime, timeout};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc};

/// Relative to the data directory.
const DIRECTORY: &str = "archives";
/// Each file may be as large as the state.
pub(super) const MAX_FILES: usize = 4;
/// How long a request waits for one of them.
const PLACE_TIMEOUT: Duration = Duration::from_millis(500);

/// Creates a limited number of temporary files, and deletes the discarded ones.
pub struct TemporaryFiles<D: Disk> {
    disk: D,
    places: Arc<Semaphore>,
    /// It holds at most [`MAX_FILES`].
    discard: mpsc::UnboundedSender<PlacedFile<D>>,
    discarded: Mutex<mpsc::UnboundedReceiver<PlacedFile<D>>>,
}

pub(super) struct TemporaryFile<D: Disk> {
    /// `None` only while it is dropped.
    open: Option<PlacedFile<D>>,
    discard: mpsc::UnboundedSender<PlacedFile<D>>,
}

struct PlacedFile<D: Disk> {
    name: String,
    file: D::File,
    _place: OwnedSemaphorePermit,
}

impl<D: Disk> TemporaryFiles<D> {
    /// Deletes files left by an earlier run.
    pub fn open(disk: D) -> io::Result<TemporaryFiles<D>> {
        disk.create_dir(DIRECTORY)?;
        for name in disk.list(DIRECTORY)? {
            disk.remove(&format!("{DIRECTORY}/{name}"))?;
        }

        let (discard, discarded) = mpsc::unbounded_channel();
        Ok(TemporaryFiles {
            disk,
            places: Arc::new(Semaphore::new(MAX_FILES)),
            discard,
            discarded: Mutex::new(discarded),
        })
    }

    /// Creates a file. Fails with `ResourceBusy` at [`MAX_FILES`].
    pub(super) async fn create<R: Runtime<Disk = D>>(&self) -> io::Result<Arc<TemporaryFile<D>>> {
        // A file whose transfer has just ended may still await its deletion.
        let place = timeout::<R, _>(PLACE_TIMEOUT, self.places.clone().acquire_owned()).await;
        let Ok(Ok(place)) = place else {
            let full = format!(
                "{MAX_FILES} snapshots are being saved or restored, the most this agent does at once"
            );
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, full));
        };

        let name = format!("{DIRECTORY}/{:016x}.tmp", R::random());
        let (disk, discard) = (self.disk.clone(), self.discard.clone());
        let created = R::spawn_blocking(move || {
            let file = disk.create(&name)?;
            let open = Some(PlacedFile {
                name,
                file,
                _place: place,
            });
            Ok(Arc::new(TemporaryFile { open, discard }))
        });
        created.await?
    }

    /// Waits for a file that has no handle left, and deletes it. Cancelling this loses no file.
    pub(super) async fn delete_next<R: Runtime<Disk = D>>(&self) {
        let open = self.discarded.lock().await.recv().await;
        let open = open.expect("a sender is kept");

        let disk = self.disk.clone();
        let deleted = R::spawn_blocking(move || {
            if let Err(error) = disk.remove(&open.name) {
                tracing::warn!(name = open.name, %error, "cannot remove a temporary file");
            }
            drop(open);
        });
        // It fails only if the agent stops.
        let _ = deleted.await;
    }
}

impl<D: Disk> TemporaryFile<D> {
    /// At most `most` bytes from `offset`; empty at the end.
    pub(super) async fn part<R: Runtime>(
        self: &Arc<Self>,
        offset: u64,
        most: usize,
    ) -> io::Result<Bytes> {
        let this = self.clone();
        let read = R::spawn_blocking(move || {
            let left = this.file().size()?.saturating_sub(offset);
            let mut part = vec![0; usize::try_from(left).unwrap_or(most).min(most)];
            this.file().read_at(offset, &mut part)?;
            Ok(part.into())
        });
        read.await?
    }

    pub(super) async fn write_at<R: Runtime>(
        self: &Arc<Self>,
        offset: u64,
        bytes: Bytes,
    ) -> io::Result<()> {
        let this = self.clone();
        R::spawn_blocking(move || this.file().write_at(offset, &bytes)).await?
    }
}

impl<D: Disk> Drop for TemporaryFile<D> {
    fn drop(&mut self) {
        if let Some(open) = self.open.take() {
            // Without a receiver the agent has stopped, and its next start deletes the file.
            let _ = self.discard.send(open);
        }
    }
}

impl<D: Disk> FileHolder for TemporaryFile<D> {
    type File = D::File;

    fn file(&self) -> &D::File {
        &self.open.as_ref().expect("it is not dropped").file
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_FILES, TemporaryFiles};
    use muster_runtime::FileCursor;
    use muster_runtime::tokio::Tokio;
    use muster_runtime::{Disk, Runtime};
    use std::io::{Read, Seek, SeekFrom, Write};

    #[tokio::test]
    async fn a_file_goes_away_with_its_last_holder_and_what_was_left_with_the_next_start() {
        let dir = std::env::temp_dir().join(format!("muster-scratch-{}", std::process::id()));
        let disk = Tokio::disk(&dir).unwrap();
        disk.create_dir("archives").unwrap();
        disk.create("archives/left").unwrap();
        let temp_files = TemporaryFiles::open(disk.clone()).unwrap();
        let mut held = Vec::new();
        for _ in 0..MAX_FILES {
            held.push(temp_files.create::<Tokio>().await.unwrap());
        }
        assert!(
            temp_files
                .create::<Tokio>()
                .await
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
                held[0].part::<Tokio>(3, 9).await.unwrap().to_vec(),
                held[0].part::<Tokio>(9, 9).await.unwrap().to_vec()
            ),
            ("ello", b"lo".to_vec(), Vec::new())
        );
        drop(held);
        for _ in 1..MAX_FILES {
            temp_files.delete_next::<Tokio>().await;
        }
        assert_eq!(
            disk.list("archives").unwrap().len(),
            1,
            "one is held by its reader"
        );
        drop(at);
        temp_files.delete_next::<Tokio>().await;
        assert!(disk.list("archives").unwrap().is_empty());
        std::fs::remove_dir_all(dir).unwrap();
    }
}
