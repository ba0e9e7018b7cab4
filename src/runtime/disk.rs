//! The disk interface: files written in place, with explicit durability.

use bytes::Bytes;
use std::future::Future;
use std::io;

/// A directory on a disk. Names are relative, with `/` as separator.
///
/// Writes are visible to reads at once, and durable only after a sync: [`DiskFile::sync`] for a file's contents and
/// length, [`Disk::sync_dir`] for creations, renames and deletions.
pub trait Disk: Clone + Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;

    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Creates or truncates a file, for reading and writing.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// The whole content of a file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;
    /// The sorted names of the files directly in `dir` (`""` is the root). A missing directory is empty.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    /// Creates a directory and its parents. An existing one is no error.
    fn create_dir(&self, dir: &str) -> io::Result<()>;
    /// Renames a file, replacing any file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the entries of directory `dir` durable.
    fn sync_dir(&self, dir: &str) -> impl Future<Output = io::Result<()>> + Send;
    /// Locks the directory until this value and its clones are dropped, or the process ends. Fails with `AddrInUse` if
    /// another process holds the lock.
    fn lock(&self) -> io::Result<()>;
    /// The free space available to this process.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Lets all users read a file. A new file is for its owner alone.
    fn make_public(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }
    /// From now on, keeps new files usable for the owner of their directory, who may be another user.
    fn share_with_owner(&self) {}
    /// A syncer for a task that syncs continuously.
    fn syncer(&self) -> impl FileSyncer<Self::File> {
        PlainSyncer
    }
}

/// Syncs one file at a time, and may keep state between calls to be faster.
pub trait FileSyncer<F>: Send {
    /// The same as [`DiskFile::sync`].
    fn sync(&mut self, file: &F) -> impl Future<Output = io::Result<()>> + Send;

    /// Writes each of `writes` at its offset, in order, and then syncs. The calling task may block meanwhile.
    ///
    /// After a successful sync it writes the `note` at the start of that other file, and ignores a failure.
    fn write_and_sync(
        &mut self,
        file: &F,
        writes: Vec<(u64, Bytes)>,
        note: Option<(&F, Bytes)>,
    ) -> impl Future<Output = io::Result<()>> + Send
    where
        F: DiskFile,
    {
        async move {
            for (offset, bytes) in writes {
                file.write_at(offset, &bytes)?;
            }
            self.sync(file).await?;

            if let Some((other, bytes)) = note {
                _ = other.write_at(0, &bytes);
            }
            Ok(())
        }
    }
}

struct PlainSyncer;

impl<F: DiskFile> FileSyncer<F> for PlainSyncer {
    async fn sync(&mut self, file: &F) -> io::Result<()> {
        file.sync().await
    }
}

/// An open file. Offsets and lengths are bytes.
pub trait DiskFile: Send + Sync + 'static {
    /// The file's length.
    fn size(&self) -> io::Result<u64>;
    /// Fills `buf` from `offset`; `UnexpectedEof` if the file ends before that.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`, growing the file as needed. Not durable yet.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Sets the file's length to `size` and reserves the space, so that writes within it do not fail on a full disk.
    /// New bytes read as zeros.
    fn allocate(&self, size: u64) -> io::Result<()>;
    /// Truncates or extends the file to `size` bytes.
    fn set_size(&self, size: u64) -> io::Result<()>;
    /// Drops at least the first `_length` bytes from the page cache, so that reads reach the device. Default: nothing.
    fn evict(&self, _length: u64) {}

    /// Makes all earlier writes durable (fdatasync). After an error the contents are unknown, so do not retry.
    fn sync(&self) -> impl Future<Output = io::Result<()>> + Send;
}

/// Whether an error is a full disk (ENOSPC) or an exhausted quota (EDQUOT). It is transient, and nothing is corrupt.
/// Any write or sync may return it.
pub fn is_no_room(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Whether a read failed because of the medium, as at a bad sector, and not for lack of a permission or a resource.
pub fn is_media_error(error: &io::Error) -> bool {
    use rustix::io::Errno;

    match Errno::from_io_error(error) {
        #[cfg(target_os = "linux")]
        Some(Errno::UCLEAN) => true,
        Some(errno) => [Errno::IO, Errno::BADMSG, Errno::NODATA].contains(&errno),
        None => {
            matches!(
                error.kind(),
                io::ErrorKind::Other | io::ErrorKind::UnexpectedEof
            ) || error.kind() == Errno::IO.kind()
        }
    }
}

/// Replaces `name` atomically and durably: writes a temporary file, syncs it, renames it and syncs the directory.
pub async fn replace_file<D: Disk>(disk: &D, name: &str, bytes: &[u8]) -> io::Result<()> {
    let beside = format!("{name}.tmp");
    let written = async {
        let file = disk.create(&beside)?;
        file.write_at(0, bytes)?;
        file.sync().await?;
        drop(file);
        disk.rename(&beside, name)
    };
    if let Err(error) = written.await {
        // On a full disk the partial file would use up the remaining space. If it cannot be removed, the next attempt
        // overwrites it.
        let _ = disk.remove(&beside);
        return Err(error);
    }
    let dir = name.rsplit_once('/').map_or("", |(dir, _)| dir);
    disk.sync_dir(dir).await
}
