//! Watches whether allocating blocks in a log directory waits for the disk.
//!
//! A file system that allocates may have to read its bitmaps, and keeps the file locked meanwhile. On a congested disk,
//! appends then wait for hundreds of milliseconds, whether fallocate(2) or writeback does the allocation. On such a disk, logs
//! allocate only spare segments (`store::preallocation`), and unallocated bytes are not written back early.
//!
//! Only the I/O of others postpones writeback. Catching up would otherwise congest the disk, and postpone it again.

use super::Spawner;
use crate::io::{Disk, Volume};
use crate::sys::{Files, monotonic_us, pressure};
use std::collections::VecDeque;
use std::io::Result;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A disk is congested if it was nearly always busy for so long, and its requests took so long on average.
const WINDOW_US: u64 = 2_000_000;
const BUSY_PERCENT_MIN: u64 = 90;
const REQUEST_MS_MIN: u64 = 20;
/// It counts as congested for so long afterwards.
const CONGESTED_US: u64 = 3_000_000;
/// An allocation that takes so long shows the same where the device is unknown. It is remembered for so long, which
/// has to outlast the blocks that it has allocated.
const SLOW_ALLOCATION_US: u64 = 200_000;
const SLOW_ALLOCATION_MEMORY_US: u64 = 300_000_000;
const SECTOR_BYTES: u64 = 512;

#[derive(Default)]
pub(super) struct Congestion {
    pub(super) volume: Arc<Volume>,
    is_congested_by_others: AtomicBool,
    /// Bytes whose writeback this process has started.
    paced_bytes: AtomicU64,
    /// When the last slow allocation is forgotten.
    slow_until_us: AtomicU64,
}

/// A block device's counters, with those of the pacer.
#[derive(Clone, Copy, Default)]
struct Sample {
    at_us: u64,
    requests: u64,
    request_ms: u64,
    busy_ms: u64,
    bytes: u64,
    paced_bytes: u64,
}

impl Congestion {
    pub(super) fn start(directory: &Path, threads: &Spawner) -> Result<Arc<Congestion>> {
        let congestion = Arc::new(Congestion::default());
        let (shared, directory) = (congestion.clone(), directory.to_owned());
        threads.spawn("congestion", move |stopped| {
            let (mut device, mut was_slow) = (Device::default(), false);
            while stopped.sleep(device.interval()) {
                let is_slow = shared.update(&mut device, &directory);
                let directory = directory.display();
                match (std::mem::replace(&mut was_slow, is_slow), is_slow) {
                    (false, true) => info!(%directory, "the disk is congested, so busy partitions roll to spare segments"),
                    (true, false) => info!(%directory, "the disk is no longer congested"),
                    _ => {}
                }
            }
        })?;
        Ok(congestion)
    }

    /// Whether the writeback of unallocated bytes should wait. It does not once dirty pages pile up.
    pub(super) fn postpones_writeback(&self) -> bool {
        self.is_congested_by_others.load(Relaxed) && !pressure::pressure()
    }

    pub(super) fn count_paced(&self, bytes: u64) {
        self.paced_bytes.fetch_add(bytes, Relaxed);
    }

    /// Takes note of an allocation in a segment that has just ended.
    pub(super) fn allocated(&self, began_us: u64) {
        let now_us = monotonic_us();
        if now_us >= began_us + SLOW_ALLOCATION_US {
            self.slow_until_us
                .store(now_us + SLOW_ALLOCATION_MEMORY_US, Relaxed);
            self.volume.set_allocation_slow(true);
        }
    }

    /// Returns whether allocations are slow.
    fn update(&self, device: &mut Device, directory: &Path) -> bool {
        let now_us = monotonic_us();
        let sample = device.read(directory).map(|sample| Sample {
            at_us: now_us,
            paced_bytes: self.paced_bytes.load(Relaxed),
            ..sample
        });
        let is_congested = sample.is_some_and(|sample| device.add(sample));
        let is_slow = is_congested || now_us < self.slow_until_us.load(Relaxed);
        if (is_slow || self.volume.has_grants())
            && let Ok(space) = Files.space(directory)
        {
            self.volume.set_space(space);
        }
        self.is_congested_by_others.store(is_congested, Relaxed);
        self.volume.set_allocation_slow(is_slow);
        is_slow
    }
}

/// The recent samples of a log directory's device.
#[derive(Default)]
struct Device {
    /// Its statistics in sysfs, once the directory exists.
    statistics: Option<PathBuf>,
    /// The first is the newest one that lies a whole window back.
    samples: VecDeque<Sample>,
    congested_until_us: u64,
}

impl Device {
    fn read(&mut self, directory: &Path) -> Option<Sample> {
        if self.statistics.is_none() {
            let number = directory.metadata().ok()?.dev();
            let (major, minor) = (libc::major(number), libc::minor(number));
            let device = PathBuf::from(format!("/sys/dev/block/{major}:{minor}"));
            // A partition shares its queue with the rest of the disk.
            self.statistics = Some(match device.join("partition").exists() {
                true => device.join("../stat"),
                false => device.join("stat"),
            });
        }
        parse(&std::fs::read_to_string(self.statistics.as_ref()?).ok()?)
    }

    /// Returns whether others congest the device.
    fn add(&mut self, sample: Sample) -> bool {
        let is_old = |it: &Sample| it.at_us + WINDOW_US <= sample.at_us;
        while self.samples.get(1).is_some_and(is_old) {
            self.samples.pop_front();
        }
        if (self.samples.front()).is_some_and(|first| is_old(first) && is_congested(first, &sample))
        {
            self.congested_until_us = sample.at_us + CONGESTED_US;
        }
        self.samples.push_back(sample);
        sample.at_us < self.congested_until_us
    }

    fn interval(&self) -> Duration {
        let mut latest = self.samples.iter().rev().map(|sample| sample.busy_ms);
        match (latest.next(), latest.next()) {
            (Some(last), Some(before)) if last > before + REQUEST_MS_MIN => BUSY_INTERVAL,
            _ => IDLE_INTERVAL,
        }
    }
}

/// Reads the format of Linux's `Documentation/block/stat.rst`.
fn parse(statistics: &str) -> Option<Sample> {
    let fields = statistics
        .split_ascii_whitespace()
        .map(|it| it.parse().ok());
    let fields: Vec<u64> = fields.take(10).collect::<Option<_>>()?;
    let [
        reads,
        _,
        read_sectors,
        read_ms,
        writes,
        _,
        written_sectors,
        write_ms,
        _,
        busy_ms,
    ] = fields[..]
    else {
        return None;
    };
    Some(Sample {
        requests: reads.wrapping_add(writes),
        request_ms: read_ms.wrapping_add(write_ms),
        busy_ms,
        bytes: (read_sectors.wrapping_add(written_sectors)).wrapping_mul(SECTOR_BYTES),
        ..Sample::default()
    })
}

/// Whether the device was congested between two samples, and at least a quarter of its bytes were not paced.
fn is_congested(first: &Sample, last: &Sample) -> bool {
    // A counter that has wrapped around spoils one window.
    let grown = |counter: fn(&Sample) -> u64| counter(last).saturating_sub(counter(first));
    let bytes = grown(|it| it.bytes);
    grown(|it| it.busy_ms) >= grown(|it| it.at_us) / 1000 * BUSY_PERCENT_MIN / 100
        && grown(|it| it.request_ms) / REQUEST_MS_MIN >= grown(|it| it.requests)
        && grown(|it| it.paced_bytes) < bytes / 4 * 3
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts, one a second, on a device that serves 100 requests of 1 MB in each of these seconds.
    fn verdicts(seconds: &[(u64, u64, u64)]) -> Vec<bool> {
        let (mut device, mut sample) = (Device::default(), Sample::default());
        device.add(sample);
        let verdict = |&(busy_ms, request_ms, paced_percent): &(u64, u64, u64)| {
            sample.at_us += 1_000_000;
            sample.requests += 100;
            sample.request_ms += 100 * request_ms;
            sample.busy_ms += busy_ms;
            sample.bytes += 100_000_000;
            sample.paced_bytes += paced_percent * 1_000_000;
            device.add(sample)
        };
        seconds.iter().map(verdict).collect()
    }

    #[test]
    fn only_a_lasting_queue_of_other_writers_is_congestion() {
        let (saturated, calm) = ((1000, 200, 50), (300, 2, 100));
        assert_eq!(
            verdicts(&[saturated, calm, saturated, saturated, calm, calm, calm]),
            [false, false, false, true, true, true, false]
        );
        let (own, quick) = ((1000, 200, 90), (1000, 5, 0));
        assert_eq!(verdicts(&[own; 4]), [false; 4]);
        assert_eq!(verdicts(&[quick; 4]), [false; 4]);
    }

    #[test]
    fn statistics_add_reads_and_writes() {
        let sample = parse("  1 9 10 100  2 9 20 200  9 777 9999 0 0 0 0\n").unwrap();
        assert_eq!(
            [
                sample.requests,
                sample.request_ms,
                sample.busy_ms,
                sample.bytes
            ],
            [3, 300, 777, 30 * 512]
        );
        assert!(parse("1 2 3 4").is_none());
    }
}
