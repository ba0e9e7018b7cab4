//! One `syncfs` in place of an `fdatasync` for each of many small files.
//!
//! It also writes what other programs have left in the page cache, so it is used only while that is little.

use rustix::fs::{fstatfs, syncfs};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

/// A disk that writes 100 MB/s needs a third of a second for this much.
const MAX_DIRTY_KIB: u64 = 32 << 10;
/// Earlier kernels do not report a failed writeback to `syncfs`.
const MIN_KERNEL: (u32, u32) = (5, 8);
/// ext4, XFS and Btrfs (statfs(2)). Others may return before the data is durable, as FUSE does.
const FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

/// Whether it has made all `files` durable. An error may concern another file, so it is left to their own syncs, which
/// still report theirs.
pub(super) fn try_sync(files: &[Arc<File>], meminfo: &str) -> bool {
    let Some(first) = files.first() else {
        return true;
    };

    let kernel = rustix::system::uname();
    let is_cheap = dirty_kib(meminfo).is_some_and(|dirty| dirty <= MAX_DIRTY_KIB);
    if !is_cheap || !reports_errors(&kernel.release().to_string_lossy()) {
        return false;
    }

    let device_of = |file: &File| file.metadata().ok().map(|it| it.dev());
    let device = device_of(first);
    let is_one_device = device.is_some() && files.iter().all(|file| device_of(file) == device);
    let is_trusted = fstatfs(first).is_ok_and(|it| FILE_SYSTEMS.contains(&(it.f_type as u32)));

    is_one_device && is_trusted && syncfs(first).is_ok()
}

/// The host's pages that are yet to be written, or are being written.
fn dirty_kib(meminfo: &str) -> Option<u64> {
    let value_of = |name: &str| {
        let rest = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        rest.split_whitespace().next()?.parse::<u64>().ok()
    };
    value_of("Dirty:")?.checked_add(value_of("Writeback:")?)
}

fn reports_errors(release: &str) -> bool {
    let mut numbers = release.split(['.', '-']).map(|part| part.parse().ok());
    let version = numbers.next().flatten().zip(numbers.next().flatten());
    version.is_some_and(|version| version >= MIN_KERNEL)
}

#[cfg(test)]
mod tests {
    use super::{Arc, File, dirty_kib, reports_errors, try_sync};

    const QUIET: &str = "MemFree: 9 kB\nDirty:   120 kB\nWritebackTmp: 7 kB\nWriteback:  3 kB\n";

    #[test]
    fn a_host_with_many_dirty_pages_gets_no_syncfs() {
        let program = Arc::new(File::open("/proc/self/exe").unwrap());
        let files = [program.clone(), program];

        assert_eq!(dirty_kib(QUIET), Some(123));
        assert!(!try_sync(&files, "Dirty: 30000 kB\nWriteback: 30000 kB\n"));
        assert!(!try_sync(&files, ""));
    }

    #[test]
    fn an_unknown_file_system_gets_no_syncfs() {
        let file = Arc::new(File::open("/proc/meminfo").unwrap());
        assert!(!try_sync(&[file.clone(), file], QUIET));
    }

    #[test]
    fn only_kernels_that_report_errors_count() {
        for release in ["5.8.0", "5.10.0-28-amd64", "6.1-rc1"] {
            assert!(reports_errors(release), "{release}");
        }
        for release in ["5.4.0-150-generic", "4.18.0-513.el8.x86_64", ""] {
            assert!(!reports_errors(release), "{release}");
        }
    }
}
