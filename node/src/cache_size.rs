//! The size of the read cache, unless `block_cache` sets it.
//!
//! Most of the memory is left to the kernel, whose page cache holds the compressed tables, and to other nodes on the same
//! machine.

use std::fs;
use std::path::Path;

/// The cache is this part of the memory.
const DIVISOR: u64 = 16;
const MIN_BYTES: u64 = 64 << 20;

/// In bytes.
pub fn automatic() -> u64 {
    of_machine(|path| fs::read_to_string(path).ok())
}

/// `read` returns the text of a file.
fn of_machine(read: impl Fn(&Path) -> Option<String>) -> u64 {
    let memory = installed(&read).into_iter().chain(cgroup_limit(&read)).min();
    (memory.unwrap_or(0) / DIVISOR).max(MIN_BYTES)
}

fn installed(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let table = read(Path::new("/proc/meminfo"))?;
    let total = table.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    Some(total.trim().parse::<u64>().ok()? << 10)
}

/// The lowest limit of this process's control group and of the groups above it (cgroups(7)).
fn cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit_of = |line: &str| {
        let (group, root, file) = match line.strip_prefix("0::/") {
            Some(group) => (group, "/sys/fs/cgroup", "memory.max"),
            None => (line.split_once(":memory:/")?.1, "/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        };
        let limit = |group| read(&Path::new(root).join(group).join(file))?.trim().parse().ok();
        Path::new(group).ancestors().filter_map(limit).min()
    };
    read(Path::new("/proc/self/cgroup"))?.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mebibytes(files: &[(&str, &str)]) -> u64 {
        of_machine(|path| files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| text.to_string()))
            >> 20
    }

    #[test]
    fn the_cache_is_a_share_of_the_memory_that_the_process_may_use() {
        let machine = ("/proc/meminfo", "MemTotal:       16777216 kB\nMemFree: 1 kB\n");
        assert_eq!((mebibytes(&[]), mebibytes(&[machine])), (64, 1024));
        let (group, unlimited) =
            (("/proc/self/cgroup", "0::/pod/node\n"), ("/sys/fs/cgroup/pod/node/memory.max", "max\n"));
        assert_eq!(mebibytes(&[machine, group, unlimited]), 1024);
        assert_eq!(mebibytes(&[machine, group, unlimited, ("/sys/fs/cgroup/pod/memory.max", "2147483648\n")]), 128);
        let version_1 = ("/proc/self/cgroup", "4:memory:/docker/1\n");
        assert_eq!(
            mebibytes(&[machine, version_1, ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "4294967296\n")]),
            256
        );
    }
}
