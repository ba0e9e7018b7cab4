//! What differs between operating systems.
//!
//! [`System`] has a Linux variant, and a portable one that needs only POSIX. Both are compiled on Linux, where a test
//! build selects the portable one with `MUSTER_TEST_PORTABLE`.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, feature = "testing", not(target_os = "linux")))]
mod portable;
#[cfg(test)]
mod tests;

use muster_model::Instant;
use rustix::net::{AddressFamily, RecvFlags, SocketType};
use rustix::process::{Gid, Pid, Signal, Uid};
use std::fs::File;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The variant that this process runs on.
#[inline]
pub fn system() -> &'static dyn System {
    #[cfg(all(target_os = "linux", any(test, feature = "testing")))]
    {
        static IS_PORTABLE: std::sync::LazyLock<bool> =
            std::sync::LazyLock::new(|| std::env::var_os("MUSTER_TEST_PORTABLE").is_some());
        if *IS_PORTABLE {
            return &portable::Portable;
        }
    }

    #[cfg(target_os = "linux")]
    return &linux::Linux;
    #[cfg(not(target_os = "linux"))]
    return &portable::Portable;
}

/// Refuses `what` on other systems, before it has done anything.
pub fn require_linux(what: &str) -> io::Result<()> {
    if system().is_linux() {
        Ok(())
    } else {
        Err(linux_only(what))
    }
}

fn linux_only(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        format!("{what} works only on Linux: run it on a Linux host or in a container"),
    )
}

/// A row of the process table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PidEntry {
    /// The process ID.
    pub id: Pid,
    /// The parent's process ID, or 0.
    pub parent: i32,
    /// The ID of its process group.
    pub group: Pid,
}

impl PidEntry {
    fn parse(id: &str, parent: &str, group: &str) -> Option<PidEntry> {
        // A kernel thread has the group 0, and a process that is being reaped -1.
        let pid = |text: &str| Pid::from_raw(text.parse().ok().filter(|id| *id > 0)?);

        Some(PidEntry {
            id: pid(id)?,
            parent: parent.parse().ok()?,
            group: pid(group)?,
        })
    }
}

/// The operating system's services beyond the standard library. What a variant lacks fails with `Unsupported`.
pub trait System: Sync {
    /// Whether this is the variant with all features.
    fn is_linux(&self) -> bool;

    /// The time since boot, which all processes share. Only Linux promises that it includes sleep.
    fn boot_time(&self) -> Instant;
    /// A non-blocking, disarmed timer on the clock of [`boot_time`](System::boot_time).
    fn boot_timer(&self) -> io::Result<OwnedFd>;
    /// Makes such a timer readable at `deadline`, and clears earlier expirations.
    fn arm_boot_timer(&self, timer: BorrowedFd<'_>, deadline: Instant) -> io::Result<()>;

    /// The text of a file in `/proc` or `/sys`.
    fn kernel_file(&self, path: &Path) -> Option<String>;
    /// The bytes of memory that this process may use.
    fn memory_limit(&self) -> Option<u64>;

    /// Reserves the first `size` bytes of a file without writing them.
    fn allocate(&self, file: &File, size: u64) -> io::Result<()>;
    /// Drops a file from the page cache, if possible.
    fn evict(&self, file: &File);
    /// An empty file without a path, which no other user can open. On Linux it stays in memory.
    fn anonymous_file(&self, name: &str) -> io::Result<File>;

    /// A socket that child processes do not inherit.
    fn socket(&self, family: AddressFamily, kind: SocketType) -> io::Result<OwnedFd>;
    /// The address of a Unix socket in the abstract namespace.
    fn abstract_socket(&self, name: &str) -> io::Result<SocketAddr>;
    /// The flags of `recvmsg` that keep child processes from inheriting a received descriptor.
    fn receive_privately(&self) -> io::Result<RecvFlags>;

    /// All processes. One that starts or exits meanwhile may be missed.
    fn processes(&self) -> Vec<PidEntry>;
    /// A path that runs this program. On Linux it does so even after the file has been replaced.
    fn own_executable(&self) -> io::Result<PathBuf>;
    /// Whether this process ignores SIGHUP, as under nohup(1).
    fn ignores_hangup(&self) -> bool;
    /// Makes this process the parent of its descendants whose own parent exits.
    fn adopt_orphans(&self) -> io::Result<()>;
    /// Asks for `signal` when the parent dies. The request survives exec.
    fn signal_at_parent_death(&self, signal: Signal) -> io::Result<()>;
    /// A handle to a process, by which no signal reaches a later process with its ID.
    fn open_process(&self, id: Pid) -> io::Result<OwnedFd>;
    /// Signals the process of such a handle.
    fn signal_process(&self, handle: BorrowedFd<'_>, signal: Signal) -> io::Result<()>;
    /// Gives the calling thread this user and these groups. It keeps only the capability to bind low ports.
    fn drop_privileges(&self, user: Uid, group: Gid, others: &[Gid]) -> io::Result<()>;
}

fn read_clock(clock: rustix::time::ClockId) -> Instant {
    let time = std::time::Duration::try_from(rustix::time::clock_gettime(clock));
    Instant::from_nanos(time.map_or(0, |time| time.as_nanos() as u64))
}
