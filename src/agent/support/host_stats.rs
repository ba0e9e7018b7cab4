//! Host statistics for `/v1/agent/host`, from `/proc` (proc(5)) and system calls.

use crate::support::hooks::ResourceUsage;
use muster_api::agent::{Cpu, DiskUsage, HostFacts, HostShape, MemoryShape};
use muster_runtime::Runtime;
use muster_runtime::tokio::sys::{require_linux, system};
use muster_runtime::tokio::{Tokio, cpu_time, statvfs_unless_hung};
use std::path::Path;
use std::time::Duration;

/// Statistics of the host and of the disk with `data_dir`. Unreadable values are omitted or zero.
pub fn host_stats(data_dir: &Path) -> HostShape {
    let release = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    let now = Tokio::wall().as_unix_nanos();
    let missing = require_linux("reporting memory and CPUs").err();

    HostShape {
        memory: memory(&table("/proc/meminfo")),
        cpu: cores(&table("/proc/cpuinfo")),
        host: facts(&release, now / 1_000_000_000),
        disk: disk(data_dir),
        collection_time: now,
        errors: missing.map(|error| vec![error.to_string()]),
    }
}

fn table(path: &str) -> String {
    system().kernel_file(Path::new(path)).unwrap_or_default()
}

/// Statistics of this process. Unreadable values are zero.
pub fn resource_usage() -> ResourceUsage {
    ResourceUsage {
        cpu: cpu_time(),
        ..footprint(&table("/proc/self/status"))
    }
}

fn footprint(table: &str) -> ResourceUsage {
    ResourceUsage {
        resident: kibibytes(table, "VmRSS"),
        mapped: kibibytes(table, "VmSize"),
        threads: number(table, "Threads"),
        cpu: Duration::ZERO,
    }
}

/// The number after `name:`.
fn number(table: &str, name: &str) -> u64 {
    let line = table
        .lines()
        .find(|line| line.split(':').next() == Some(name));
    line.and_then(|line| line.split_whitespace().nth(1))
        .and_then(|number| number.parse().ok())
        .unwrap_or(0)
}

/// The same, converted from KiB to bytes.
fn kibibytes(table: &str, name: &str) -> u64 {
    number(table, name).saturating_mul(1024)
}

fn memory(table: &str) -> MemoryShape {
    let of = |name| kibibytes(table, name);
    let (total, available, free) = (of("MemTotal"), of("MemAvailable"), of("MemFree"));
    let used = total.saturating_sub(available);
    MemoryShape {
        total,
        available,
        used,
        used_percent: percent(used, total),
        free,
    }
}

fn cores(table: &str) -> Vec<Cpu> {
    let of = |block: &str, name: &str| {
        let value = block
            .lines()
            .filter_map(|line| line.split_once(':'))
            .find(|(key, _)| key.trim() == name);
        value
            .map(|(_, value)| value.trim().to_owned())
            .unwrap_or_default()
    };
    let blocks = table
        .split("\n\n")
        .filter(|block| block.contains("processor"));
    let core = |block: &str| Cpu {
        cpu: of(block, "processor").parse().unwrap_or(0),
        vendor_id: of(block, "vendor_id"),
        model_name: of(block, "model name"),
        cores: 1,
        mhz: of(block, "cpu MHz").parse().unwrap_or(0.0),
    };
    blocks.map(core).collect()
}

fn facts(release: &str, now: u64) -> HostFacts {
    let name = rustix::system::uname();
    let uptime = Tokio::boot_time().as_nanos() / 1_000_000_000;
    let platform = release
        .lines()
        .find_map(|line| line.strip_prefix("ID="))
        .unwrap_or("")
        .trim_matches('"');
    let text = |text: &std::ffi::CStr| text.to_string_lossy().into_owned();
    HostFacts {
        hostname: text(name.nodename()),
        uptime,
        boot_time: now.saturating_sub(uptime),
        procs: tasks(&table("/proc/loadavg")).unwrap_or(0),
        os: std::env::consts::OS.to_owned(),
        platform: platform.to_owned(),
        kernel_version: text(name.release()),
        kernel_arch: text(name.machine()),
    }
}

/// The number of processes and threads: the 270 of `0.10 0.20 0.30 1/270 4711`.
fn tasks(loadavg: &str) -> Option<u64> {
    let (_, rest) = loadavg.split_once('/')?;
    rest.split_whitespace().next()?.parse().ok()
}

fn disk(path: &Path) -> Option<DiskUsage> {
    let stat = statvfs_unless_hung(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    let (total, free) = (bytes(stat.f_blocks), bytes(stat.f_bavail));
    let used = total.saturating_sub(bytes(stat.f_bfree));
    Some(DiskUsage {
        path: path.display().to_string(),
        total,
        free,
        used,
        used_percent: percent(used, used + free),
    })
}

fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        0.0
    } else {
        part as f64 * 100.0 / whole as f64
    }
}

#[cfg(test)]
mod tests {
    use super::{cores, footprint, host_stats, memory, resource_usage};
    use crate::support::hooks::ResourceUsage;

    #[test]
    fn memory_is_told_in_bytes() {
        let table =
            "MemTotal:        1000 kB\nMemFree:          100 kB\nMemAvailable:     250 kB\n";
        let reported = memory(table);
        assert_eq!(
            (
                reported.total,
                reported.free,
                reported.available,
                reported.used
            ),
            (1_024_000, 102_400, 256_000, 768_000)
        );
        assert_eq!(reported.used_percent, 75.0);
    }

    #[test]
    fn each_core_has_a_row() {
        let table = "processor\t: 0\nvendor_id\t: A\ncpu MHz\t\t: 2000.5\n\nprocessor\t: 1\nvendor_id\t: A\n\n";
        let reported = cores(table);
        assert_eq!(
            (reported.len(), reported[1].cpu, reported[0].mhz),
            (2, 1, 2000.5)
        );
    }

    #[test]
    fn what_the_process_takes_is_told_in_bytes() {
        let table = "Name:\tmuster\nVmSize:\t   200 kB\nVmRSS:\t    10 kB\nThreads:\t5\n";
        assert_eq!(
            footprint(table),
            ResourceUsage {
                resident: 10_240,
                mapped: 204_800,
                threads: 5,
                ..ResourceUsage::default()
            }
        );
        assert!(resource_usage().resident > 0);
    }

    #[test]
    fn this_machine_has_memory_a_core_and_a_disk() {
        let host = host_stats(&std::env::temp_dir());
        assert!(
            host.memory.total > 0
                && !host.cpu.is_empty()
                && host.host.procs > 0
                && host.disk.is_some_and(|disk| disk.total > 0)
        );
    }
}
