//! File descriptors of this process: how many there may be, and a few that are kept for files that must be opened.

use crate::runtime::OpenFiles;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Mutex;

/// Open for nothing but to be closed when a file is needed: when the whole machine has run out, others have all that is
/// free.
static SPARE: Mutex<Vec<File>> = Mutex::new(Vec::new());
const MAX_SPARE: usize = 4;

/// The limit as it stands; it can be changed while the process runs.
pub(super) fn open_files() -> OpenFiles {
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
    limit.map_or(OpenFiles::UNLIMITED, OpenFiles::limited_to)
}

/// The number of a socket.
pub(super) fn number(socket: &impl AsFd) -> usize {
    usize::try_from(socket.as_fd().as_raw_fd()).unwrap_or(0)
}

/// Opens a file, if need be with a spare descriptor. Without any it is as if the disk were full (`StorageFull`): it
/// passes, and whoever waits for room waits for this, too.
pub(super) fn opened<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    loop {
        match open() {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {
                if spare().pop().is_none() {
                    let advice = "raise the limit of open files (LimitNOFILE of systemd, ulimit -n, sysctl fs.file-max)";
                    return Err(io::Error::new(io::ErrorKind::StorageFull, format!("no file descriptor is free: {error}: {advice}")));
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
    SPARE.lock().expect("nothing panics while it holds the spare descriptors")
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
                if tries.get() < number { Err(io::Error::from(Errno::MFILE)) } else { Ok(()) }
            });
            opened.map_err(|error| error.kind())
        };
        assert_eq!(opens_at(MAX_SPARE), Ok(()));
        assert_eq!(opens_at(usize::MAX), Err(io::ErrorKind::StorageFull));
        let missing = opened(|| Err::<(), _>(io::Error::from(Errno::NOENT))).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }
}
