//! Linux's own system calls, and its tables in `/proc` (proc(5)).

mod memory;

use super::{PidEntry, System, read_clock};
use muster_model::Instant;
use rustix::fs::{Advice, FallocateFlags, MemfdFlags, fadvise, fallocate, memfd_create};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, socket_with};
use rustix::process::{
    Gid, Pid, PidfdFlags, Signal, Uid, getpid, pidfd_open, pidfd_send_signal, set_child_subreaper,
    set_parent_process_death_signal,
};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, configure_capability_in_ambient_set,
    set_capabilities, set_keep_capabilities, set_thread_groups, set_thread_res_gid,
    set_thread_res_uid,
};
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::fs::File;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) struct Linux;

impl System for Linux {
    fn is_linux(&self) -> bool {
        true
    }

    fn boot_time(&self) -> Instant {
        read_clock(ClockId::Boottime)
    }

    fn boot_timer(&self) -> io::Result<OwnedFd> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        Ok(timerfd_create(TimerfdClockId::Boottime, flags)?)
    }

    fn arm_boot_timer(&self, timer: BorrowedFd<'_>, deadline: Instant) -> io::Result<()> {
        // A deadline of zero would disarm the timer.
        let deadline = Duration::from_nanos(deadline.as_nanos().max(1));
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value: deadline.try_into().map_err(io::Error::other)?,
        };

        timerfd_settime(timer, TimerfdTimerFlags::ABSTIME, &once)?;
        Ok(())
    }

    fn kernel_file(&self, path: &Path) -> Option<String> {
        // The names of processes and mounts need not be UTF-8.
        let bytes = std::fs::read(path).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn memory_limit(&self) -> Option<u64> {
        memory::limit_by(|path| self.kernel_file(path))
    }

    fn allocate(&self, file: &File, size: u64) -> io::Result<()> {
        match rustix::io::retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, size)) {
            Err(rustix::io::Errno::OPNOTSUPP) => Err(io::ErrorKind::Unsupported.into()),
            done => Ok(done?),
        }
    }

    fn evict(&self, file: &File) {
        // The kernel keeps a page, or a larger folio, that the range covers only in part. So the range is the whole
        // file, in which pages that are being written stay anyway.
        let _ = fadvise(file, 0, None, Advice::DontNeed);
    }

    fn anonymous_file(&self, name: &str) -> io::Result<File> {
        Ok(memfd_create(name, MemfdFlags::CLOEXEC)?.into())
    }

    fn socket(&self, family: AddressFamily, kind: SocketType) -> io::Result<OwnedFd> {
        Ok(socket_with(family, kind, SocketFlags::CLOEXEC, None)?)
    }

    fn abstract_socket(&self, name: &str) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }

    fn receive_privately(&self) -> io::Result<RecvFlags> {
        Ok(RecvFlags::CMSG_CLOEXEC)
    }

    fn processes(&self) -> Vec<PidEntry> {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let is_process = |name: &[u8]| name.iter().all(u8::is_ascii_digit);

        entries
            .filter(|entry| is_process(entry.file_name().as_encoded_bytes()))
            .filter_map(|entry| row(&self.kernel_file(&entry.path().join("stat"))?))
            .collect()
    }

    fn own_executable(&self) -> io::Result<PathBuf> {
        Ok("/proc/self/exe".into())
    }

    fn ignores_hangup(&self) -> bool {
        let status = self.kernel_file(Path::new("/proc/self/status"));
        ignores(&status.unwrap_or_default(), Signal::HUP)
    }

    fn adopt_orphans(&self) -> io::Result<()> {
        Ok(set_child_subreaper(Some(getpid()))?)
    }

    fn signal_at_parent_death(&self, signal: Signal) -> io::Result<()> {
        Ok(set_parent_process_death_signal(Some(signal))?)
    }

    fn open_process(&self, id: Pid) -> io::Result<OwnedFd> {
        Ok(pidfd_open(id, PidfdFlags::empty())?)
    }

    fn signal_process(&self, handle: BorrowedFd<'_>, signal: Signal) -> io::Result<()> {
        Ok(pidfd_send_signal(handle, signal)?)
    }

    fn drop_privileges(&self, user: Uid, group: Gid, others: &[Gid]) -> io::Result<()> {
        let kept = capabilities(None)?.permitted & CapabilitySet::NET_BIND_SERVICE;

        set_thread_groups(others)?;
        set_thread_res_gid(group, group, group)?;
        set_keep_capabilities(true)?;
        set_thread_res_uid(user, user, user)?;

        let sets = CapabilitySets {
            effective: kept,
            permitted: kept,
            inheritable: kept,
        };
        set_capabilities(None, sets)?;
        if !kept.is_empty() {
            configure_capability_in_ambient_set(kept, true)?;
        }
        Ok(())
    }
}

/// Parses `/proc/<id>/stat`: PID, name in parentheses (which may contain anything), state, parent and group.
fn row(stat: &str) -> Option<PidEntry> {
    let (id, rest) = stat.split_once(' ')?;
    let mut fields = rest.rsplit_once(')')?.1.split_whitespace().skip(1);
    PidEntry::parse(id, fields.next()?, fields.next()?)
}

/// Whether the process of this `/proc/<id>/status` ignores a signal.
fn ignores(status: &str, signal: Signal) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(0);
    mask >> (signal.as_raw() - 1) & 1 == 1
}

#[cfg(test)]
mod tests {
    use super::{Pid, PidEntry, Signal, ignores, row};

    #[test]
    fn a_process_may_be_named_anything() {
        let expected = PidEntry {
            id: Pid::from_raw(12).unwrap(),
            parent: 7,
            group: Pid::from_raw(5).unwrap(),
        };
        assert_eq!(row("12 (a) S 1 (b) R 7 5 5 0 -1"), Some(expected));
        assert_eq!(
            (row("2 (kthreadd) S 0 0 0 0"), row("12 (a"), row("")),
            (None, None, None)
        );
    }

    #[test]
    fn a_process_that_is_being_reaped_is_skipped() {
        assert_eq!(row("12 (a) X 0 -1 -1 0 -1"), None);
    }

    #[test]
    fn what_nohup_asks_for_is_seen() {
        let status = "Name:\tmuster\nSigBlk:\tffffffffffffffff\nSigIgn:\t0000000000001001\n";
        assert!(ignores(status, Signal::HUP) && ignores(status, Signal::PIPE));
        assert!(!ignores(status, Signal::INT) && !ignores("", Signal::HUP));
    }
}
