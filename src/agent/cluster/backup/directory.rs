//! The files in `backup.dir`. Every operation runs off the tasks that serve requests, because the directory may hang.

use muster_backup::{BackupListing, BackupSurvey, DAMAGED, UNFINISHED, UNSHIPPED};
use muster_config::BackupSettings;
use muster_runtime::{Disk, DiskFile, FileCursor, Runtime, is_media_error};
use muster_state::State;
use muster_state::archive::{self, ArchiveReader, Meta, Tally};
use muster_state::backup::{BackupFile, ChainName, encode_context, encode_segment, verify_segment};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;

const BUFFER: usize = 1 << 20;

type FileSizes = BTreeMap<BackupFile, u64>;
type OpenFile<R> = Arc<<<R as Runtime>::Disk as Disk>::File>;

/// The directory, as one server uses it.
#[derive(Clone)]
pub(super) struct BackupDirectory<R: Runtime> {
    disk: R::Disk,
    settings: BackupSettings,
}

impl<R: Runtime> BackupDirectory<R> {
    /// Opens the directory, and creates it if it is missing.
    pub(super) async fn open(settings: &BackupSettings) -> io::Result<BackupDirectory<R>> {
        if let Some(fault) = settings.fault() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, fault));
        }

        let path = settings.dir.clone();
        let disk = R::spawn_blocking(move || R::disk(&path)).await??;
        Ok(BackupDirectory {
            disk,
            settings: settings.clone(),
        })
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

    /// Surveys the directory for the server of `own`, and returns the files' sizes too. It reads the size of `watched`,
    /// and of those that are not `known`.
    pub(super) async fn survey(
        &self,
        own: ChainName,
        known: Arc<FileSizes>,
        watched: Option<BackupFile>,
    ) -> io::Result<(BackupSurvey, FileSizes)> {
        let settings = self.settings.clone();

        self.with_disk(move |disk| {
            let listing = BackupListing::of(&disk.list("")?, own);
            let with_size = |file: &BackupFile| {
                let known = known.get(file).copied().filter(|_| watched != Some(*file));
                Some((*file, known.or_else(|| size_of(disk, *file))?))
            };

            let sizes = listing.finished.iter().filter_map(with_size).collect();
            Ok((BackupSurvey::of(&listing, &sizes, own, &settings), sizes))
        })
        .await
    }

    /// `None` if it cannot be opened.
    pub(super) async fn size(&self, file: BackupFile) -> io::Result<Option<u64>> {
        self.with_disk(move |disk| Ok(size_of(disk, file))).await
    }

    pub(super) async fn write_log(
        &self,
        file: BackupFile,
        records: Arc<Vec<u8>>,
    ) -> io::Result<()> {
        let write = move |out: OpenFile<R>| out.write_at(0, &encode_segment(&file, &records));
        self.place(file, write).await.map(drop)
    }

    /// Writes and verifies an archive of `state`, with its context file. Returns its size.
    pub(super) async fn write_archive(
        &self,
        file: BackupFile,
        term: u64,
        state: State,
    ) -> io::Result<u64> {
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
        placed
    }

    /// Reads `files` back from the device, and marks those that are damaged. Returns these with their damage.
    pub(super) async fn mark_damaged(
        &self,
        files: Vec<BackupFile>,
    ) -> io::Result<Vec<(BackupFile, String)>> {
        self.with_disk(move |disk| {
            let mut damaged = Vec::new();
            for file in files {
                // One failure may be a network file system's.
                match verify_file(disk, file).or_else(|_| verify_file(disk, file)) {
                    Ok(()) => {}
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    // A file that is marked is never shipped, so a lack of memory or of a permission must not count.
                    Err(error) if !is_damage(&error) => return Err(naming(file, &error)),
                    Err(error) => {
                        disk.create(&format!("{file}{DAMAGED}"))?;
                        damaged.push((file, error.to_string()));
                    }
                }
            }
            Ok(damaged)
        })
        .await
    }

    /// Creates `file` atomically and durably, and returns its size.
    async fn place(
        &self,
        file: BackupFile,
        write: impl FnOnce(OpenFile<R>) -> io::Result<()> + Send + 'static,
    ) -> io::Result<u64> {
        let is_shipped = self.settings.ship_command.is_some();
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
                let marker = format!("{file}{UNSHIPPED}");
                if is_shipped {
                    disk.create(&marker)?;
                }

                let renamed = disk.rename(&unfinished(), &file.to_string());
                if renamed.is_err()
                    && is_shipped
                    && disk
                        .open(&file.to_string())
                        .is_err_and(|it| it.kind() == io::ErrorKind::NotFound)
                {
                    // If this fails too, the marker stays, and marks nothing.
                    let _ = disk.remove(&marker);
                }
                renamed.map(|()| size)
            });
            let size = renamed.await?;
            self.disk.sync_dir("").await.map(|()| size)
        };

        let placed = placed.await;
        if placed.is_err() {
            let _ = self.remove_names(vec![file], &[UNFINISHED]).await;
        }
        placed.map_err(|error| naming(file, &error))
    }

    pub(super) async fn remove(&self, files: Vec<BackupFile>) -> io::Result<()> {
        self.remove_names(files, &["", UNSHIPPED, DAMAGED]).await
    }

    /// Removes the files that the server of `own` has not finished.
    pub(super) async fn remove_left_overs(&self, own: ChainName) -> io::Result<()> {
        let list = move |disk: &R::Disk| Ok(BackupListing::of(&disk.list("")?, own));
        let mut files = Vec::from_iter(self.with_disk(list).await?.unfinished);
        files.retain(|file| file.chain.server == own.server);
        self.remove_names(files, &[UNFINISHED]).await
    }

    pub(super) async fn mark_unshipped(&self, files: Vec<BackupFile>) -> io::Result<()> {
        let names = files.iter().map(|file| format!("{file}{UNSHIPPED}"));
        self.create_empty(names.collect()).await
    }

    pub(super) async fn set_mark(&self, name: String) -> io::Result<()> {
        self.create_empty(vec![name]).await
    }

    pub(super) async fn clear_mark(&self, name: String) -> io::Result<()> {
        self.with_disk(move |disk| disk.remove(&name)).await?;
        self.disk.sync_dir("").await
    }

    async fn create_empty(&self, names: Vec<String>) -> io::Result<()> {
        self.with_disk(move |disk| {
            names
                .iter()
                .try_for_each(|name| disk.create(name).map(drop))
        })
        .await?;
        self.disk.sync_dir("").await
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

fn size_of(disk: &impl Disk, file: BackupFile) -> Option<u64> {
    disk.open(&file.to_string()).and_then(|it| it.size()).ok()
}

fn verify_file(disk: &impl Disk, file: BackupFile) -> io::Result<()> {
    let opened = Arc::new(disk.open(&file.to_string())?);
    if file.is_archive() {
        return verify_archive(opened);
    }

    opened.evict(opened.size()?);
    let mut bytes = Vec::new();
    FileCursor::start(opened).read_to_end(&mut bytes)?;
    verify_segment(&file, &bytes)
        .map_err(|damage| io::Error::new(io::ErrorKind::InvalidData, damage))
}

fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData || is_media_error(error)
}

/// The error is that of the disk if a read has failed, and otherwise `InvalidData`.
fn verify_archive<F: DiskFile>(file: Arc<F>) -> io::Result<()> {
    file.evict(file.size()?);

    let mut input = FailureKeeper {
        input: FileCursor::start(file),
        failure: None,
    };
    let parsed = parse_archive(BufReader::with_capacity(BUFFER, &mut input));
    input.failure.map_or(parsed, Err)
}

fn parse_archive(input: impl BufRead) -> io::Result<()> {
    let invalid = |error: &dyn std::fmt::Display| {
        io::Error::new(io::ErrorKind::InvalidData, error.to_string())
    };

    let mut reader = ArchiveReader::open(input).map_err(|error| invalid(&error))?;
    let mut tally = Tally::default();
    while let Some(piece) = reader.piece(BUFFER).map_err(|error| invalid(&error))? {
        tally
            .take(&piece, &mut |_| ())
            .map_err(|error| invalid(&error))?;
    }
    tally.finish().map(drop).map_err(|error| invalid(&error))
}

/// Keeps the error of a read, which a parser would report as malformed content.
struct FailureKeeper<I> {
    input: I,
    failure: Option<io::Error>,
}

impl<I: Read> Read for FailureKeeper<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer).map_err(|error| {
            let kind = error.kind();
            self.failure = Some(error);
            kind.into()
        })
    }
}

fn naming(file: BackupFile, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{file}: {error}"))
}
