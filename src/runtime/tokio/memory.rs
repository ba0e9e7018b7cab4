//! This process's memory limit: that of its cgroup, or the machine's memory.

use std::path::Path;

pub(super) fn limit() -> Option<u64> {
    limit_by(|path| std::fs::read_to_string(path).ok())
}

fn limit_by(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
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
        let (root, file, group) = match Vec::from_iter(line.splitn(3, ':'))[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, controllers, group] if controllers.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group)
            }
            _ => continue,
        };

        // A parent's limit applies too, and a container sees its own group as the root.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let text = read(&Path::new(root).join(group).join(file));
            limits.extend(text.and_then(|text| text.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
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
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n"),
            ];
            limit_by(|path| {
                let found = files.iter().find(|(name, _)| Path::new(name) == path);
                found.map(|(_, text)| (*text).to_owned())
            })
        };

        assert_eq!(limit("0::/system.slice/muster.service\n"), Some(2_000));
        assert_eq!(limit("5:cpu:/\n4:memory:/docker/abc\n"), Some(3_000));
        assert_eq!(limit("0::/user.slice\n"), Some(4_096));
    }
}
