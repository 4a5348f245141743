//! Detects how much memory this process may use, for when `memory_limit` is not set.

use std::fs;
use std::path::Path;

/// Where each version of cgroups is mounted, and its files with limits (cgroups(7)). Above `memory.high` the kernel does not
/// kill a process, but slows it down until it is useless.
const VERSION_1: (&str, &[&str]) = ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"]);
const VERSION_2: (&str, &[&str]) = ("/sys/fs/cgroup", &["memory.max", "memory.high"]);

/// The memory limit in bytes, or `None` if the system does not report one.
pub fn of_this_process() -> Option<u64> {
    of_machine(|path| fs::read_to_string(path).ok())
}

/// `read` returns the text of a file.
fn of_machine(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    installed(&read).into_iter().chain(cgroup_limit(&read)).min()
}

fn installed(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let table = read(Path::new("/proc/meminfo"))?;
    let total = table.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    Some(total.trim().parse::<u64>().ok()? << 10)
}

/// The lowest limit of this process's cgroup and of the groups above it. In a container, the root of the mount is the
/// container's own group, and the directories in the reported path do not exist.
fn cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, files) = match controllers {
            "" => VERSION_2,
            _ => controllers.split(',').any(|name| name == "memory").then_some(VERSION_1)?,
        };
        let groups = Path::new(group).ancestors().map(|group| Path::new(root).join(group));
        let paths = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
        paths.filter_map(|path| read(&path)?.trim().parse().ok()).min()
    };
    read(Path::new("/proc/self/cgroup"))?.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:       16777216 kB\nMemFree: 1 kB\n");

    fn mebibytes(files: &[(&str, &str)]) -> Option<u64> {
        let read =
            |path: &Path| files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| text.to_string());
        of_machine(read).map(|bytes| bytes >> 20)
    }

    #[test]
    fn the_limit_is_the_lowest_of_the_machine_the_cgroup_and_its_parents() {
        assert_eq!((mebibytes(&[]), mebibytes(&[MACHINE])), (None, Some(16_384)));
        let group = ("/proc/self/cgroup", "0::/pod/node\n");
        let unlimited = ("/sys/fs/cgroup/pod/node/memory.max", "max\n");
        let parent = ("/sys/fs/cgroup/pod/memory.max", "2147483648\n");
        let throttled = ("/sys/fs/cgroup/pod/node/memory.high", "1073741824\n");
        assert_eq!(mebibytes(&[MACHINE, group, unlimited]), Some(16_384));
        assert_eq!(mebibytes(&[MACHINE, group, unlimited, parent]), Some(2048));
        assert_eq!(mebibytes(&[MACHINE, group, unlimited, parent, throttled]), Some(1024));
    }

    #[test]
    fn version_1_has_the_limit_of_a_container_at_the_root_of_its_mount() {
        let file = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        for groups in ["5:cpu:/docker/1\n4:memory:/docker/1\n0::/\n", "4:hugetlb,memory:/docker/1\n"] {
            let groups = ("/proc/self/cgroup", groups);
            assert_eq!(mebibytes(&[MACHINE, groups, (file, "268435456\n")]), Some(256));
            assert_eq!(mebibytes(&[MACHINE, groups, (file, "9223372036854771712\n")]), Some(16_384));
        }
    }
}
