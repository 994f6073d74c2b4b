//! How much memory this process can have, the page cache of its files included.

use super::cgroup;
use millstream_client::internal::procfs;
use std::fs::read_to_string;
use std::path::PathBuf;

/// The machine's memory, or the lowest limit of the process's control groups if that is less.
pub(crate) fn limit_bytes() -> Option<u64> {
    let meminfo = read_to_string("/proc/meminfo").ok()?;
    let total = procfs::bytes(&meminfo, "MemTotal:")?;
    let groups = cgroup::directories("memory").into_iter();
    let limits = groups
        .flat_map(|group| ["memory.max", "memory.limit_in_bytes"].map(|file| group.join(file)))
        .filter_map(|file| read_to_string(file).ok()?.trim().parse::<u64>().ok());
    limits.chain([total]).min()
}

/// The memory that the page cache of this process's files can use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CacheRoom {
    /// Free or cached.
    pub(super) capacity_bytes: u64,
    /// What can be allocated before Linux reclaims.
    pub(super) free_bytes: u64,
}

/// Reads the [`CacheRoom`] of the machine and of the process's control groups.
pub(super) struct CacheRoomProbe {
    groups: Vec<PathBuf>,
    /// About the sum of the zones' high watermarks.
    reserved_bytes: u64,
}

impl CacheRoomProbe {
    pub(super) fn new() -> CacheRoomProbe {
        let min_free = read_to_string("/proc/sys/vm/min_free_kbytes").unwrap_or_default();
        CacheRoomProbe {
            groups: cgroup::directories("memory"),
            reserved_bytes: 2 * procfs::bytes(&min_free, "").unwrap_or(0),
        }
    }

    /// The tightest of the limits.
    pub(super) fn read(&self) -> Option<CacheRoom> {
        let machine = machine_room(&read_to_string("/proc/meminfo").ok()?, self.reserved_bytes)?;
        let groups = self
            .groups
            .iter()
            .filter_map(|group| group_room(&|name| read_to_string(group.join(name)).ok()));
        Some(groups.fold(machine, |a, b| CacheRoom {
            capacity_bytes: a.capacity_bytes.min(b.capacity_bytes),
            free_bytes: a.free_bytes.min(b.free_bytes),
        }))
    }
}

fn machine_room(meminfo: &str, reserved_bytes: u64) -> Option<CacheRoom> {
    let bytes = |name| procfs::bytes(meminfo, name);
    let free_bytes = bytes("MemFree:")?.saturating_sub(reserved_bytes);
    Some(CacheRoom {
        capacity_bytes: free_bytes + bytes("Active(file):")? + bytes("Inactive(file):")?,
        free_bytes,
    })
}

/// `None` if the group has no limit.
fn group_room(read: &dyn Fn(&str) -> Option<String>) -> Option<CacheRoom> {
    // Version 1 writes no limit as a number close to 2^63.
    let number = |name| procfs::number(&read(name)?, "").filter(|bytes| *bytes < 1 << 62);
    let limit = ["memory.max", "memory.high", "memory.limit_in_bytes"]
        .into_iter()
        .filter_map(number)
        .min()?;
    let used = number("memory.current").or_else(|| number("memory.usage_in_bytes"))?;
    let stat = read("memory.stat")?;
    let counter = |name: &str| procfs::number(&stat, name);
    let cached = |name| counter(&format!("total_{name}")).or_else(|| counter(name));
    let free_bytes = limit.saturating_sub(used);
    Some(CacheRoom {
        capacity_bytes: free_bytes + cached("active_file ")? + cached("inactive_file ")?,
        free_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_room_is_read_from_the_machine_and_from_both_cgroup_versions() {
        let room = |capacity_bytes, free_bytes| {
            Some(CacheRoom {
                capacity_bytes,
                free_bytes,
            })
        };
        let meminfo =
            "MemFree: 3 kB\nActive(anon): 50 kB\nActive(file): 2 kB\nInactive(file): 4 kB\n";
        assert_eq!(machine_room(meminfo, 1024), room(8192, 2048));
        let group = |files: &[(&str, &str)]| {
            group_room(&|name| Some(files.iter().find(|file| file.0 == name)?.1.to_owned()))
        };
        let v2 = |high| {
            group(&[
                ("memory.max", "max\n"),
                ("memory.high", high),
                ("memory.current", "900\n"),
                ("memory.stat", "inactive_file 500\nactive_file 20\n"),
            ])
        };
        assert_eq!(
            [v2("1000\n"), v2("800\n"), v2("max\n")],
            [room(620, 100), room(520, 0), None]
        );
        let stat =
            "active_file 1\ninactive_file 1\ntotal_inactive_file 500\ntotal_active_file 20\n";
        let v1 = |limit| {
            group(&[
                ("memory.limit_in_bytes", limit),
                ("memory.usage_in_bytes", "900\n"),
                ("memory.stat", stat),
            ])
        };
        assert_eq!(
            [v1("1000\n"), v1("9223372036854771712\n")],
            [room(620, 100), None]
        );
        assert!(CacheRoomProbe::new().read().is_some());
    }
}
