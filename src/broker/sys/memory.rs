//! How much memory this process can have, the page cache of its files included.

use super::cgroup;
use std::fs::read_to_string;

/// The machine's memory, or the lowest limit of the process's control groups if that is less.
pub(crate) fn limit_bytes() -> Option<u64> {
    let meminfo = read_to_string("/proc/meminfo").ok()?;
    let total = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let total_kib: u64 = total.split_whitespace().next()?.parse().ok()?;
    let groups = cgroup::directories("memory").into_iter();
    let limits = groups
        .flat_map(|group| ["memory.max", "memory.limit_in_bytes"].map(|file| group.join(file)))
        .filter_map(|file| read_to_string(file).ok()?.trim().parse::<u64>().ok());
    limits.chain([total_kib * 1024]).min()
}
