//! How much memory this process can have, the page cache of its files included.

use std::fs::read_to_string;
use std::path::Path;

/// The machine's memory, or the lowest limit of the process's control groups if that is less.
pub(crate) fn limit_bytes() -> Option<u64> {
    let meminfo = read_to_string("/proc/meminfo").ok()?;
    let total = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let total_kib: u64 = total.split_whitespace().next()?.parse().ok()?;
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = groups.lines().flat_map(|line| {
        let (root, path, file) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", path] => ("/sys/fs/cgroup", path, "memory.max"),
            [_, "memory", path] => ("/sys/fs/cgroup/memory", path, "memory.limit_in_bytes"),
            _ => return Vec::new(),
        };
        let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
        ancestors
            .filter_map(|group| read_to_string(Path::new(root).join(group).join(file)).ok())
            .filter_map(|limit| limit.trim().parse::<u64>().ok())
            .collect()
    });
    limits.chain([total_kib * 1024]).min()
}
