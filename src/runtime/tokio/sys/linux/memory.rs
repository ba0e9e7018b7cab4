//! This process's memory limit: that of its cgroup, or the machine's memory.

use std::path::Path;

pub(super) fn limit_by(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo")).unwrap_or_default();
    let total = meminfo.lines().find_map(|line| {
        let kibibytes = line.strip_prefix("MemTotal:")?.split_whitespace().next()?;
        Some(kibibytes.parse::<u64>().ok()? << 10)
    });
    let mut limits = Vec::from_iter(total);

    for line in read(Path::new("/proc/self/cgroup"))
        .unwrap_or_default()
        .lines()
    {
        let (root, files, group) = match Vec::from_iter(line.splitn(3, ':'))[..] {
            [_, "", group] => ("/sys/fs/cgroup", ["memory.max", "memory.high"], group),
            [_, controllers, group] if controllers.split(',').any(|it| it == "memory") => (
                "/sys/fs/cgroup/memory",
                ["memory.limit_in_bytes", "memory.stat"],
                group,
            ),
            _ => continue,
        };

        // A parent's limit applies too, and a container sees its own group as the root.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let directory = Path::new(root).join(group);
            let texts = files.iter().filter_map(|file| read(&directory.join(file)));
            limits.extend(texts.filter_map(|text| limit_in(&text)));
        }
    }
    limits.into_iter().min()
}

/// A file's only number, or the line of `memory.stat` with the limit of the groups that a container cannot see.
fn limit_in(text: &str) -> Option<u64> {
    let mut lines = text.lines();
    let inherited = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    inherited.unwrap_or(text).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{Path, limit_by};

    #[test]
    fn the_lowest_limit_of_the_machine_and_of_all_enclosing_cgroups_counts() {
        let limit = |groups: &str| {
            let files = [
                ("/proc/meminfo", "MemTotal:  4 kB\nMemFree: 1 kB\n"),
                ("/proc/self/cgroup", groups),
                (
                    "/sys/fs/cgroup/system.slice/muster.service/memory.max",
                    "max\n",
                ),
                ("/sys/fs/cgroup/system.slice/memory.max", "2000\n"),
                ("/sys/fs/cgroup/high.slice/memory.high", "1000\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n"),
                (
                    "/sys/fs/cgroup/memory/task/memory.stat",
                    "rss 1\nhierarchical_memory_limit 500\n",
                ),
            ];
            limit_by(|path| {
                let found = files.iter().find(|(name, _)| Path::new(name) == path);
                found.map(|(_, text)| (*text).to_owned())
            })
        };

        assert_eq!(limit("0::/system.slice/muster.service\n"), Some(2_000));
        assert_eq!(limit("5:cpu:/\n4:memory:/docker/abc\n"), Some(3_000));
        assert_eq!(limit("0::/high.slice/muster.service\n"), Some(1_000));
        assert_eq!(limit("4:memory:/task\n"), Some(500));
        assert_eq!(limit("0::/user.slice\n"), Some(4_096));
    }
}
