//! What Linux counts about the time that a thread, or the whole machine, has lost. A counter that is missing reads as 0.

use super::{cgroup, contention, signals};
use millstream_client::internal::procfs::{self, StealTracker};
use std::fs::{File, read_to_string};
use std::path::{Path, PathBuf};

/// Counters of one thread.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct ThreadUsage {
    /// Time on a CPU. A virtual machine does not count what its host has taken.
    pub(crate) cpu_us: u64,
    /// Time in which it was runnable and waited for a CPU.
    pub(crate) run_delay_us: u64,
    /// How often it has slept or blocked.
    pub(crate) voluntary_switches: u64,
    pub(crate) minor_faults: u64,
    pub(crate) major_faults: u64,
}

impl ThreadUsage {
    pub(crate) fn since(self, earlier: ThreadUsage) -> ThreadUsage {
        ThreadUsage {
            cpu_us: self.cpu_us.saturating_sub(earlier.cpu_us),
            run_delay_us: self.run_delay_us.saturating_sub(earlier.run_delay_us),
            voluntary_switches: (self.voluntary_switches)
                .saturating_sub(earlier.voluntary_switches),
            minor_faults: self.minor_faults.saturating_sub(earlier.minor_faults),
            major_faults: self.major_faults.saturating_sub(earlier.major_faults),
        }
    }
}

/// Reads the counters of the thread that has made it.
pub(crate) struct ThreadMeter {
    schedstat: Option<File>,
}

impl ThreadMeter {
    pub(crate) fn new() -> ThreadMeter {
        ThreadMeter {
            schedstat: File::open(contention::SCHEDSTAT).ok(),
        }
    }

    /// Costs three system calls.
    pub(crate) fn read(&self) -> ThreadUsage {
        // SAFETY: all-zero bytes are valid for both, and each call only fills its own.
        let (cpu, usage) = unsafe {
            let (mut cpu, mut usage): (libc::timespec, libc::rusage) = std::mem::zeroed();
            libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut cpu);
            libc::getrusage(libc::RUSAGE_THREAD, &mut usage);
            (cpu, usage)
        };
        let run_delay_ns = self.schedstat.as_ref().and_then(contention::waited_ns);
        ThreadUsage {
            cpu_us: cpu.tv_sec as u64 * 1_000_000 + cpu.tv_nsec as u64 / 1_000,
            run_delay_us: run_delay_ns.unwrap_or(0) / 1_000,
            voluntary_switches: usage.ru_nvcsw as u64,
            minor_faults: usage.ru_minflt as u64,
            major_faults: usage.ru_majflt as u64,
        }
    }
}

/// What the machine and the process's control groups have lost between two readings.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Losses {
    /// The most that the host has taken from any CPU. Linux reports it in steps of [`Losses::STEAL_STEP_US`].
    pub(crate) steal_us: u64,
    /// Whether the host has ever taken any.
    pub(crate) has_steal: bool,
    pub(crate) throttled_us: u64,
    /// Time in which tasks waited for memory, if any allocation had to reclaim or compact by itself.
    pub(crate) reclaim_us: u64,
    /// Whether the process was continued after a stop.
    pub(crate) was_stopped: bool,
}

impl Losses {
    pub(crate) const STEAL_STEP_US: u64 = procfs::TICK_US;
}

#[derive(Default)]
struct Counters {
    /// Since the previous reading.
    steal_us: u64,
    throttled_us: u64,
    direct_reclaims: u64,
    memory_pressure_us: u64,
}

/// Reads the machine's counters. That takes a while, so no shard does it.
pub(crate) struct MachineUsage {
    proc: PathBuf,
    cpu_stats: Vec<PathBuf>,
    memory_events: Vec<PathBuf>,
    steal: StealTracker,
    last: Counters,
}

impl MachineUsage {
    pub(crate) fn new() -> MachineUsage {
        let (cpu, memory) = (cgroup::directories("cpu"), cgroup::directories("memory"));
        MachineUsage::of(Path::new("/proc"), &cpu, &memory)
    }

    fn of(proc: &Path, cpu_groups: &[PathBuf], memory_groups: &[PathBuf]) -> MachineUsage {
        let existing = |groups: &[PathBuf], names: &[&str]| {
            let paths = groups
                .iter()
                .flat_map(|group| names.iter().map(|name| group.join(name)));
            paths.filter(|path| path.exists()).collect()
        };
        let mut usage = MachineUsage {
            proc: proc.to_owned(),
            cpu_stats: existing(cpu_groups, &["cpu.stat"]),
            memory_events: existing(memory_groups, &["memory.events", "memory.failcnt"]),
            steal: StealTracker::default(),
            last: Counters::default(),
        };
        usage.last = usage.read();
        usage
    }

    /// Since the last call.
    pub(crate) fn take_losses(&mut self) -> Losses {
        let now = self.read();
        let last = std::mem::replace(&mut self.last, now);
        let now = &self.last;
        let pressure_us = (now.memory_pressure_us).saturating_sub(last.memory_pressure_us);
        let has_reclaimed = now.direct_reclaims > last.direct_reclaims;
        Losses {
            steal_us: now.steal_us,
            has_steal: self.steal.has_steal(),
            throttled_us: now.throttled_us.saturating_sub(last.throttled_us),
            reclaim_us: if has_reclaimed { pressure_us } else { 0 },
            was_stopped: signals::take_continued(),
        }
    }

    fn read(&mut self) -> Counters {
        let text = |path: &PathBuf| read_to_string(path).unwrap_or_default();
        let proc = |name| text(&self.proc.join(name));
        let throttled_us = self.cpu_stats.iter().map(text).map(|stat| {
            let us = sum_of(&stat, |key| key == "throttled_usec");
            us.max(sum_of(&stat, |key| key == "throttled_time") / 1_000)
        });
        let limit_hits = self.memory_events.iter().map(text).map(|events| {
            let count = events.trim().parse();
            count.unwrap_or_else(|_| sum_of(&events, |key| matches!(key, "high" | "max")))
        });
        let is_stall = |key: &str| key.starts_with("allocstall") || key == "compact_stall";
        Counters {
            steal_us: self.steal.update(&proc("stat")),
            throttled_us: throttled_us.fold(0, u64::saturating_add),
            direct_reclaims: limit_hits
                .fold(sum_of(&proc("vmstat"), is_stall), u64::saturating_add),
            memory_pressure_us: procfs::pressure_us(&proc("pressure/memory")).unwrap_or(0),
        }
    }
}

/// The sum of the lines `KEY NUMBER` whose key is wanted.
fn sum_of(text: &str, is_wanted: impl Fn(&str) -> bool) -> u64 {
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    let values = pairs.filter(|(key, _)| is_wanted(key));
    let numbers = values.filter_map(|(_, value)| value.parse().ok());
    numbers.fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_are_read_from_the_files_of_both_cgroup_versions() {
        let root = std::env::temp_dir().join(format!("millstream-usage-{}", std::process::id()));
        let groups = ["v1", "v2"].map(|name| root.join(name));
        let write = |steal: u64, throttled: u64, reclaims: u64, pressure: u64| {
            let stat = format!(
                "cpu  1 2 3 4 5 6 7 999 0 0\ncpu0 1 2 3 4 5 6 7 1 0 0\ncpu1 1 2 3 4 5 6 7 {steal} 0 0\nintr 1\n"
            );
            for (name, text) in [
                ("stat", stat),
                ("vmstat", "pgfault 7\nallocstall_normal 2\n".to_owned()),
                (
                    "pressure/memory",
                    format!("some avg10=0.00 total={pressure}\nfull total=1\n"),
                ),
                (
                    "v1/cpu.stat",
                    format!("nr_throttled 9\nthrottled_time {throttled}000\n"),
                ),
                (
                    "v2/cpu.stat",
                    format!("usage_usec 5\nthrottled_usec {throttled}\n"),
                ),
                ("v2/memory.events", format!("low 0\nmax {reclaims}\n")),
            ] {
                std::fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
                std::fs::write(root.join(name), text).unwrap();
            }
        };
        write(10, 100, 1, 50);
        let mut usage = MachineUsage::of(&root, &groups, &groups);
        let mut take = || {
            let it = usage.take_losses();
            (it.steal_us, it.throttled_us, it.reclaim_us)
        };
        write(13, 150, 1, 80);
        assert_eq!(take(), (30_000, 100, 0));
        write(13, 150, 2, 100);
        assert_eq!(take(), (0, 0, 20));
        std::fs::remove_dir_all(&root).unwrap();
        assert_eq!(take(), (0, 0, 0));
    }

    #[test]
    fn a_thread_counts_its_cpu_time_and_its_sleeps() {
        let meter = ThreadMeter::new();
        let before = meter.read();
        std::thread::sleep(std::time::Duration::from_millis(1));
        while meter.read().since(before).cpu_us < 100 {}
        assert!(meter.read().since(before).voluntary_switches >= 1);
    }
}
