//! Parsers for the files of proc(5) and of control groups. Callers read the files; malformed text never panics.

use std::path::{Path, PathBuf};

/// The unit of `/proc/stat`.
pub const TICK_US: u64 = 10_000;

/// The rest of the first line that starts with `key`. A key that is a prefix of another must include its separator.
pub fn value<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key))?;
    Some(rest.trim_matches([' ', '\t', ':']))
}

/// The number that starts a [`value`].
pub fn number(text: &str, key: &str) -> Option<u64> {
    value(text, key)?.split_whitespace().next()?.parse().ok()
}

/// A size from `meminfo` or a process's `status`, which count in KiB.
pub fn bytes(text: &str, key: &str) -> Option<u64> {
    Some(number(text, key)?.saturating_mul(1024))
}

/// Whether a process ignores SIGHUP, as it does under nohup(1).
pub fn ignores_hangup(status: &str) -> bool {
    let mask = value(status, "SigIgn:").and_then(|mask| u64::from_str_radix(mask, 16).ok());
    mask.is_some_and(|mask| mask & 1 != 0)
}

/// CPU time since boot.
#[derive(Clone, Copy)]
pub struct CpuTicks {
    /// Includes interrupts and steal time.
    pub busy: u64,
    /// Includes I/O wait.
    pub idle: u64,
    /// Taken by a hypervisor.
    pub steal: u64,
}

impl CpuTicks {
    /// Parses the first line of `/proc/stat`, which sums all CPUs, or the line of one CPU.
    pub fn parse(stat: &str) -> Option<CpuTicks> {
        let columns = stat.split_whitespace().skip(1);
        let ticks: Vec<u64> = columns.map_while(|it| it.parse().ok()).collect();
        // Later columns count guests' time again.
        let [user, nice, system, idle, iowait, irq, softirq, steal] = *ticks.first_chunk()?;
        let running = [user, nice, system, irq, softirq];
        Some(CpuTicks {
            busy: running.into_iter().fold(steal, u64::saturating_add),
            idle: idle.saturating_add(iowait),
            steal,
        })
    }
}

/// Tracks the steal time of each CPU across readings of `/proc/stat`.
#[derive(Default)]
pub struct StealTracker(Vec<u64>);

impl StealTracker {
    /// Returns the most microseconds that any CPU has lost since the previous reading.
    pub fn update(&mut self, stat: &str) -> u64 {
        let cpus = stat.lines().skip(1).take_while(|it| it.starts_with("cpu"));
        let ticks = cpus.filter_map(CpuTicks::parse).map(|cpu| cpu.steal);
        let before = std::mem::replace(&mut self.0, ticks.collect());
        let lost = std::iter::zip(&self.0, before).map(|(now, before)| now.saturating_sub(before));
        lost.max().unwrap_or(0).saturating_mul(TICK_US)
    }

    /// Whether any CPU has lost time since boot.
    pub fn has_steal(&self) -> bool {
        self.0.iter().any(|ticks| *ticks > 0)
    }
}

/// How long a thread has been runnable without a CPU.
pub fn run_delay_ns(schedstat: &[u8]) -> Option<u64> {
    let field = schedstat.split(|&byte| byte == b' ').nth(1)?;
    str::from_utf8(field).ok()?.parse().ok()
}

/// How long at least one task has been stalled, from a file in `/proc/pressure`.
pub fn pressure_us(text: &str) -> Option<u64> {
    text.lines().next()?.rsplit_once("total=")?.1.parse().ok()
}

/// The major and minor version of a release such as `6.1.0-18-amd64`.
pub fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|symbol: char| !symbol.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// The directories of a process's control groups for `controller` and of their ancestors, from its `cgroup` file.
pub fn cgroup_directories(groups: &str, controller: &str) -> Vec<PathBuf> {
    let mut directories = Vec::new();
    for line in groups.lines() {
        let (mount, path) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", path] => ("", path),
            [_, names, path] if names.split(',').any(|name| name == controller) => {
                (controller, path)
            }
            _ => continue,
        };
        let root = Path::new("/sys/fs/cgroup").join(mount);
        let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
        directories.extend(ancestors.map(|group| root.join(group)));
    }
    directories
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_at_the_start_of_a_line() {
        let text = "SwapCached: 4 kB\nCached:\t  3 kB\nmodel name\t: A B\nSigIgn:\t0a01\n";
        assert_eq!(bytes(text, "Cached:"), Some(3072));
        assert_eq!(value(text, "model name"), Some("A B"));
        assert_eq!(number(text, "model name").or(number(text, "Dirty:")), None);
        assert_eq!(bytes(&u64::MAX.to_string(), ""), Some(u64::MAX));
        assert!(ignores_hangup(text) && !ignores_hangup("SigIgn:\t0a02"));
    }

    #[test]
    fn steal_time_is_read_in_total_and_by_cpu() {
        let stat = |steal| format!("cpu  1 2 3 4 5 6 7 712 9\ncpu0 1 2 3 4 5 6 7 {steal}\nintr 5");
        let total = CpuTicks::parse(&stat(300)).unwrap();
        assert_eq!((total.busy, total.idle, total.steal), (731, 9, 712));
        assert!(CpuTicks::parse("cpu  1 2 3\ncpu0 1 2 3 4 5 6 7 8").is_none());
        let mut tracker = StealTracker::default();
        let readings = [3, 5, 0].map(|steal| (tracker.update(&stat(steal)), tracker.has_steal()));
        assert_eq!(readings, [(0, true), (20_000, true), (0, false)]);
    }

    #[test]
    fn single_values_are_parsed_unless_malformed() {
        assert_eq!(run_delay_ns(b"10 20 3\n"), Some(20));
        assert_eq!(pressure_us("some avg10=0.1 total=7\nfull total=1"), Some(7));
        assert_eq!(run_delay_ns(b"10 \xff").or(pressure_us("some")), None);
        assert_eq!(["6.12-rc1", "6"].map(kernel_version), [Some((6, 12)), None]);
    }
}
