//! This process's limit on file descriptors, and a few spare ones for files that must be opened.

use crate::OpenFiles;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Mutex;

/// Held only to be closed when a file must be opened and no descriptor is free, even system-wide.
static SPARE: Mutex<Vec<File>> = Mutex::new(Vec::new());
const MAX_SPARE: usize = 4;

/// The current limit, which can change while the process runs.
pub(super) fn open_files() -> OpenFiles {
    let limit = getrlimit(Resource::Nofile)
        .current
        .and_then(|limit| usize::try_from(limit).ok());
    limit.map_or(OpenFiles::UNLIMITED, OpenFiles::limited_to)
}

/// A socket's descriptor number.
pub(super) fn number(socket: &impl AsFd) -> usize {
    usize::try_from(socket.as_fd().as_raw_fd()).unwrap_or(0)
}

/// Opens a file, with a spare descriptor if needed. Without one it fails with `StorageFull`, so that callers retry as
/// for a full disk.
pub(super) fn opened<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    loop {
        match open() {
            Err(error)
                if matches!(
                    Errno::from_io_error(&error),
                    Some(Errno::MFILE | Errno::NFILE)
                ) =>
            {
                if spare().pop().is_none() {
                    let advice = "raise the limit of open files (LimitNOFILE of systemd, ulimit -n, sysctl fs.file-max)";
                    return Err(io::Error::new(
                        io::ErrorKind::StorageFull,
                        format!("no file descriptor is free: {error}: {advice}"),
                    ));
                }
            }
            done => {
                let mut spare = spare();
                while spare.len() < MAX_SPARE
                    && let Ok(file) = File::open("/dev/null")
                {
                    spare.push(file);
                }
                return done;
            }
        }
    }
}

fn spare() -> std::sync::MutexGuard<'static, Vec<File>> {
    SPARE
        .lock()
        .expect("nothing panics while it holds the spare descriptors")
}

#[cfg(test)]
mod tests {
    use super::{MAX_SPARE, opened};
    use rustix::io::Errno;
    use std::cell::Cell;
    use std::io;

    #[test]
    fn a_file_gets_a_spare_descriptor_and_without_any_the_disk_counts_as_full() {
        opened(|| Ok(())).unwrap();
        let tries = Cell::new(0);
        let opens_at = |number: usize| {
            tries.set(0);
            let opened = opened(|| {
                tries.set(tries.get() + 1);
                if tries.get() < number {
                    Err(io::Error::from(Errno::MFILE))
                } else {
                    Ok(())
                }
            });
            opened.map_err(|error| error.kind())
        };
        assert_eq!(opens_at(MAX_SPARE), Ok(()));
        assert_eq!(opens_at(usize::MAX), Err(io::ErrorKind::StorageFull));
        let missing = opened(|| Err::<(), _>(io::Error::from(Errno::NOENT))).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }
}
