//! The resources that a process uses, and the interference of a virtual machine's host.

use crate::Result;
use crate::process::on_cores;
use millstream_client::clock::process_time;
use millstream_client::internal::procfs::{self, CpuTicks};
use nix::unistd::{Pid, getppid};
use serde::Serialize;
use std::fs::{read_dir, read_to_string};
use std::time::Instant;

/// The counters of a process since its start, and its current memory.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Usage {
    /// Of all threads, including io_uring's workers.
    pub cpu_s: f64,
    pub resident_bytes: u64,
    /// The resident memory that is not backed by files.
    pub anonymous_bytes: u64,
    /// 0 unless the caller has filled it in with [`context_switches`], which reads a file per thread.
    pub switches: u64,
}

impl Usage {
    pub fn of(pid: Pid) -> Result<Usage> {
        let cpu = process_time(pid.as_raw()).ok_or_else(|| format!("there is no process {pid}"))?;
        let status = read_to_string(format!("/proc/{pid}/status"))?;
        Ok(Usage {
            cpu_s: cpu.as_secs_f64(),
            resident_bytes: procfs::bytes(&status, "VmRSS:").unwrap_or(0),
            anonymous_bytes: procfs::bytes(&status, "RssAnon:").unwrap_or(0),
            switches: 0,
        })
    }
}

/// Of the threads that are alive.
pub fn context_switches(pid: Pid) -> Result<u64> {
    let keys = ["voluntary_ctxt_switches:", "nonvoluntary_ctxt_switches:"];
    let of_thread = |status: String| keys.map(|key| procfs::number(&status, key).unwrap_or(0));
    Ok(thread_statuses(pid)?.flat_map(of_thread).sum())
}

/// Whether any thread is in uninterruptible sleep.
pub fn waits_for_disk(pid: Pid) -> Result<bool> {
    Ok(thread_statuses(pid)?.any(|status| status.contains("\nState:\tD")))
}

/// Threads that exit meanwhile are left out.
fn thread_statuses(pid: Pid) -> Result<impl Iterator<Item = String>> {
    let threads = read_dir(format!("/proc/{pid}/task"))?.flatten();
    Ok(threads.filter_map(|thread| read_to_string(thread.path().join("status")).ok()))
}

/// The cost of a trivial system call on this core. It is sampled several times, because of interrupts.
pub fn system_call_ns(core: usize) -> Result<[f64; 9]> {
    const CALLS: u32 = 2000;
    let sample = |_| {
        let start = Instant::now();
        for _ in 0..CALLS {
            getppid();
        }
        start.elapsed().as_nanos() as f64 / f64::from(CALLS)
    };
    on_cores(&[core], || std::array::from_fn(sample))
}

/// The steal time of all cores since boot.
pub fn stolen_s() -> Result<f64> {
    let ticks = CpuTicks::parse(&read_to_string("/proc/stat")?);
    Ok(ticks.ok_or("/proc/stat has no steal time")?.steal as f64 / 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_shows_the_work_of_this_process() {
        let before = Usage::of(Pid::this()).unwrap();
        let times = system_call_ns(crate::process::allowed_cores().unwrap()[0]).unwrap();
        assert!(times.iter().all(|ns| *ns > 5.0 && *ns < 1e6), "{times:?}");
        let after = Usage::of(Pid::this()).unwrap();
        assert!(
            after.cpu_s > before.cpu_s
                && after.resident_bytes > 1 << 20
                && after.anonymous_bytes > 0
        );
        assert!(context_switches(Pid::this()).unwrap() > 0);
        assert!(stolen_s().is_ok());
    }
}
