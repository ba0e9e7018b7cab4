//! The files in `backup.dir`. Every operation runs off the tasks that serve requests, because the directory may hang.

use muster_runtime::{Disk, DiskFile, FileCursor, Runtime};
use muster_state::State;
use muster_state::archive::{self, ArchiveReader, Meta, Tally};
use muster_state::backup::{BackupFile, encode_context, encode_segment};
use std::io::{self, BufReader};
use std::path::PathBuf;
use std::sync::Arc;

const UNFINISHED: &str = ".tmp";
/// An empty file with this suffix marks a file that `backup.ship_command` has not shipped yet.
const UNSHIPPED: &str = ".unshipped";
const BUFFER: usize = 1 << 20;

type OpenFile<R> = Arc<<<R as Runtime>::Disk as Disk>::File>;

/// The directory, as one server uses it.
#[derive(Clone)]
pub(super) struct BackupDirectory<R: Runtime> {
    disk: R::Disk,
    is_shipped: bool,
}

/// The backup files in the directory, of any cluster and server.
#[derive(Default)]
pub(super) struct BackupListing {
    pub finished: Vec<BackupFile>,
    pub unfinished: Vec<BackupFile>,
    pub unshipped: Vec<BackupFile>,
}

impl<R: Runtime> BackupDirectory<R> {
    /// Opens the directory, and creates it if it is missing.
    pub(super) async fn open(path: PathBuf, is_shipped: bool) -> io::Result<BackupDirectory<R>> {
        let disk = R::spawn_blocking(move || R::disk(&path)).await??;
        Ok(BackupDirectory { disk, is_shipped })
    }

    async fn with_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&R::Disk) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let disk = self.disk.clone();
        R::spawn_blocking(move || work(&disk)).await?
    }

    /// Fails unless files can be created.
    pub(super) async fn probe(&self) -> io::Result<()> {
        let name = format!("probe-{:016x}{UNFINISHED}", R::random());
        self.with_disk(move |disk| {
            disk.create(&name)?;
            disk.remove(&name)
        })
        .await
    }

    pub(super) async fn list(&self) -> io::Result<BackupListing> {
        self.with_disk(|disk| {
            let names = disk.list("")?;
            let with_suffix = |suffix| {
                let stems = names.iter().filter_map(|name| name.strip_suffix(suffix));
                stems.filter_map(BackupFile::parse).collect()
            };

            Ok(BackupListing {
                finished: with_suffix(""),
                unfinished: with_suffix(UNFINISHED),
                unshipped: with_suffix(UNSHIPPED),
            })
        })
        .await
    }

    /// Each of `files` that can be opened, with its size.
    pub(super) async fn sizes(&self, files: Vec<BackupFile>) -> io::Result<Vec<(BackupFile, u64)>> {
        self.with_disk(move |disk| {
            let size_of = |file: BackupFile| {
                let opened = disk.open(&file.to_string());
                Some((file, opened.and_then(|it| it.size()).ok()?))
            };
            Ok(files.into_iter().filter_map(size_of).collect())
        })
        .await
    }

    /// Writes a log file, and returns its size.
    pub(super) async fn write_log(
        &self,
        file: BackupFile,
        records: Arc<Vec<u8>>,
    ) -> io::Result<u64> {
        self.place(file, move |out| {
            out.write_at(0, &encode_segment(&file, &records))
        })
        .await
    }

    /// Writes and verifies an archive of `state`, with its context file.
    pub(super) async fn write_archive(
        &self,
        file: BackupFile,
        term: u64,
        state: State,
    ) -> io::Result<()> {
        let of_context = state.clone();
        let write_context =
            move |out: OpenFile<R>| out.write_at(0, &encode_context(&file, &of_context));
        self.place(file.context(), write_context).await?;

        let meta = Meta::new(state.last_change(), term, file.unix_millis());
        let write = move |out| archive::write(FileCursor::start(out), &state, meta).map(drop);
        let placed = self.place(file, write).await;
        if placed.is_err() {
            let _ = self.remove(vec![file.context()]).await;
        }
        placed.map(drop)
    }

    /// Reads an archive back from the device.
    pub(super) async fn verify(&self, file: BackupFile) -> io::Result<()> {
        self.with_disk(move |disk| verify_archive(Arc::new(disk.open(&file.to_string())?)))
            .await
            .map_err(|error| naming(file, &error))
    }

    /// Creates `file` atomically and durably, and returns its size.
    async fn place(
        &self,
        file: BackupFile,
        write: impl FnOnce(OpenFile<R>) -> io::Result<()> + Send + 'static,
    ) -> io::Result<u64> {
        let is_shipped = self.is_shipped;
        let unfinished = move || format!("{file}{UNFINISHED}");

        let placed = async {
            let written = self.with_disk(move |disk| {
                let out = Arc::new(disk.create(&unfinished())?);
                write(out.clone()).map(|()| out)
            });
            let out = written.await?;
            out.sync().await?;

            let renamed = self.with_disk(move |disk| {
                let size = out.size()?;
                if file.is_archive() {
                    verify_archive(out)?;
                }
                // First, so that a crash leaves no file that is never shipped.
                if is_shipped {
                    disk.create(&format!("{file}{UNSHIPPED}"))?;
                }
                disk.rename(&unfinished(), &file.to_string())?;
                Ok(size)
            });
            let size = renamed.await?;
            self.disk.sync_dir("").await.map(|()| size)
        };

        let placed = placed.await;
        if placed.is_err() {
            let _ = self.remove_unfinished(vec![file]).await;
        }
        placed.map_err(|error| naming(file, &error))
    }

    pub(super) async fn remove(&self, files: Vec<BackupFile>) -> io::Result<()> {
        self.remove_names(files, &["", UNSHIPPED]).await
    }

    pub(super) async fn remove_unfinished(&self, files: Vec<BackupFile>) -> io::Result<()> {
        self.remove_names(files, &[UNFINISHED]).await
    }

    pub(super) async fn mark_shipped(&self, file: BackupFile) -> io::Result<()> {
        self.remove_names(vec![file], &[UNSHIPPED]).await
    }

    async fn remove_names(
        &self,
        files: Vec<BackupFile>,
        suffixes: &'static [&str],
    ) -> io::Result<()> {
        self.with_disk(move |disk| {
            for (file, suffix) in files
                .iter()
                .flat_map(|file| suffixes.iter().map(move |it| (file, it)))
            {
                match disk.remove(&format!("{file}{suffix}")) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        return Err(naming(*file, &error));
                    }
                    Ok(()) | Err(_) => {}
                }
            }
            Ok(())
        })
        .await
    }
}

fn verify_archive<F: DiskFile>(file: Arc<F>) -> io::Result<()> {
    let invalid = |error: &dyn std::fmt::Display| {
        io::Error::new(io::ErrorKind::InvalidData, error.to_string())
    };
    file.evict(file.size()?);

    let input = BufReader::with_capacity(BUFFER, FileCursor::start(file));
    let mut reader = ArchiveReader::open(input).map_err(|error| invalid(&error))?;
    let mut tally = Tally::default();
    while let Some(piece) = reader.piece(BUFFER).map_err(|error| invalid(&error))? {
        tally
            .take(&piece, &mut |_| ())
            .map_err(|error| invalid(&error))?;
    }
    tally.finish().map(drop).map_err(|error| invalid(&error))
}

fn naming(file: BackupFile, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{file}: {error}"))
}
