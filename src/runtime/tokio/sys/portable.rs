//! The variant for macOS. It uses POSIX calls and programs, so that the tests can run it on Linux.

use super::{PidEntry, System, linux_only, read_clock};
use crate::Runtime;
use crate::tokio::Tokio;
use muster_model::Instant;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{AddressFamily, RecvFlags, SocketType};
use rustix::process::{Gid, Pid, Signal, Uid};
use rustix::time::ClockId;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

pub(super) struct Portable;

impl System for Portable {
    fn is_linux(&self) -> bool {
        false
    }

    fn boot_time(&self) -> Instant {
        read_clock(ClockId::Monotonic)
    }

    fn boot_timer(&self) -> io::Result<OwnedFd> {
        Err(linux_only("a timer that counts sleep"))
    }

    fn arm_boot_timer(&self, _timer: BorrowedFd<'_>, _deadline: Instant) -> io::Result<()> {
        Err(linux_only("a timer that counts sleep"))
    }

    fn kernel_file(&self, _path: &Path) -> Option<String> {
        None
    }

    fn memory_limit(&self) -> Option<u64> {
        static MEMORY: OnceLock<Option<u64>> = OnceLock::new();
        let number = |line: &[&str]| output_of(line)?.trim().parse::<u64>().ok();

        *MEMORY.get_or_init(|| {
            number(&["/usr/sbin/sysctl", "-n", "hw.memsize"]).or_else(|| {
                let pages = number(&["/usr/bin/getconf", "_PHYS_PAGES"])?;
                pages.checked_mul(number(&["/usr/bin/getconf", "PAGESIZE"])?)
            })
        })
    }

    fn allocate(&self, _file: &File, _size: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn evict(&self, _file: &File) {}

    fn anonymous_file(&self, name: &str) -> io::Result<File> {
        let path = std::env::temp_dir().join(format!("muster-{name}-{:016x}", Tokio::random()));
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(0o600);

        let file = options.open(&path)?;
        std::fs::remove_file(&path)?;
        Ok(file)
    }

    fn socket(&self, family: AddressFamily, kind: SocketType) -> io::Result<OwnedFd> {
        let socket = rustix::net::socket(family, kind, None)?;
        fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
        Ok(socket)
    }

    fn abstract_socket(&self, _name: &str) -> io::Result<SocketAddr> {
        Err(linux_only("an abstract Unix socket"))
    }

    fn receive_privately(&self) -> io::Result<RecvFlags> {
        Err(linux_only("receiving a file descriptor"))
    }

    fn processes(&self) -> Vec<PidEntry> {
        let table = output_of(&["/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid="]);
        let row = |line: &str| {
            let mut fields = line.split_whitespace();
            PidEntry::parse(fields.next()?, fields.next()?, fields.next()?)
        };

        table.unwrap_or_default().lines().filter_map(row).collect()
    }

    fn own_executable(&self) -> io::Result<PathBuf> {
        std::env::current_exe()
    }

    fn ignores_hangup(&self) -> bool {
        // Asking needs unsafe code. But a child inherits the setting, and survives the signal only with it.
        output_of(&["/bin/sh", "-c", "kill -s HUP $$"]).is_some()
    }

    fn adopt_orphans(&self) -> io::Result<()> {
        Err(linux_only("adopting orphaned processes"))
    }

    fn signal_at_parent_death(&self, _signal: Signal) -> io::Result<()> {
        Err(linux_only("a signal at the parent's death"))
    }

    fn open_process(&self, _id: Pid) -> io::Result<OwnedFd> {
        Err(linux_only("a handle to a process"))
    }

    fn signal_process(&self, _handle: BorrowedFd<'_>, _signal: Signal) -> io::Result<()> {
        Err(linux_only("a handle to a process"))
    }

    fn drop_privileges(&self, _user: Uid, _group: Gid, _others: &[Gid]) -> io::Result<()> {
        Err(linux_only("dropping privileges"))
    }
}

/// What a command prints, if it succeeds.
fn output_of(line: &[&str]) -> Option<String> {
    let (program, arguments) = line.split_first()?;
    let mut command = Command::new(program);
    let output = command.args(arguments).stdin(Stdio::null()).output().ok()?;

    String::from_utf8(output.stdout)
        .ok()
        .filter(|_| output.status.success())
}
