//! Carries the time that a broker trusts across its restarts (`shard_env/clock.rs` has the rules).
//!
//! The file is one line, which a thread overwrites in place: the kernel's boot id, the monotonic time, the trusted time, and
//! two numbers for each gap. It is not synced, because an older line only makes the next start more careful.

use crate::config::BrokerConfig;
use crate::shard_env::{ExpiryClock, StoredClock};
use crate::sys;
use crate::types::Timestamp;
use crossbeam_channel::{RecvTimeoutError, Sender, bounded};
use std::fmt::Write;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

const FILE_NAME: &str = "millstream.clock";
/// One sector, so that no write is torn.
const FILE_BYTES: usize = 512;
const WRITE_PAUSE: Duration = Duration::from_secs(60);

/// Returns the clock with which each shard begins. The file is kept up to date until the sender is dropped.
pub(super) fn start(config: &BrokerConfig) -> (ExpiryClock, Sender<()>) {
    let path = config.metadata_log_dir.join(FILE_NAME);
    let (running, stopped) = bounded(0);
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let boot_id = boot_id.map_or("unknown".into(), |it| it.trim().to_owned());
    let now = sys::clock();
    let stored = read(&path).and_then(|line| parse(&line, &boot_id, now.monotonic_us));
    let clock = ExpiryClock::start(stored, now, sys::suspended_ms);
    if !config.is_broker() {
        return (clock, running);
    }
    if let (lag_ms @ 1.., _) = clock.lag(now) {
        info!(
            "the clock is {} s later than the last time that this broker has witnessed: for up to an hour, retention \
             does not count that time",
            lag_ms / 1000
        );
    }
    let mut own = clock.clone();
    let mut options = File::options();
    let opened = options
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o640)
        .open(&path);
    let started = opened.and_then(|file| {
        // The open file stays in its directory, whatever is mounted at that path later.
        let mut write = move || write(&file, &mut own, &boot_id);
        let written = write();
        let thread = std::thread::Builder::new().name("clock".into());
        thread.spawn(move || {
            while stopped.recv_timeout(WRITE_PAUSE) == Err(RecvTimeoutError::Timeout) {
                let _ = write();
            }
        })?;
        written
    });
    if let Err(error) = started {
        warn!(
            "failed to write {}, so the next start may not notice a wrong clock: {error}",
            path.display()
        );
    }
    (clock, running)
}

fn read(path: &Path) -> Option<String> {
    let mut bytes = vec![0; FILE_BYTES];
    File::open(path).ok()?.read_exact_at(&mut bytes, 0).ok()?;
    String::from_utf8(bytes).ok()
}

fn write(file: &File, clock: &mut ExpiryClock, boot_id: &str) -> io::Result<()> {
    let now = sys::clock();
    let line = format(&clock.store(now), boot_id, now.monotonic_us);
    file.write_all_at(line.as_bytes(), 0)
}

fn format(stored: &StoredClock, boot_id: &str, monotonic_us: u64) -> String {
    let mut line = format!("{boot_id} {monotonic_us} {}", stored.time.0);
    for (before, left_us) in &stored.gaps {
        let _ = write!(line, " {} {left_us}", before.0);
    }
    format!("{line:width$}\n", width = FILE_BYTES - 1)
}

/// Adds the time that has passed since the line was written, which is known unless the machine has booted since.
fn parse(line: &str, boot_id: &str, monotonic_us: u64) -> Option<StoredClock> {
    let mut words = line.split_ascii_whitespace();
    let is_same_boot = words.next()? == boot_id;
    let passed_us = monotonic_us.saturating_sub(words.next()?.parse().ok()?);
    let passed_ms = if is_same_boot { passed_us / 1000 } else { 0 };
    let time_of = |word: &str| {
        let time: i64 = word.parse().ok()?;
        Some(Timestamp(time.saturating_add_unsigned(passed_ms)))
    };
    let (time, mut gaps) = (time_of(words.next()?)?, Vec::new());
    while let Some(before) = words.next() {
        gaps.push((time_of(before)?, words.next()?.parse().ok()?));
    }
    Some(StoredClock { time, gaps })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_between_two_runs_counts_only_within_one_boot() {
        let stored = |passed_ms: i64| StoredClock {
            time: Timestamp(900 + passed_ms),
            gaps: vec![(Timestamp(100 + passed_ms), 7)],
        };
        let line = format(&stored(0), "a", 1_000);
        assert_eq!(line.len(), FILE_BYTES);
        assert_eq!(parse(&line, "a", 6_000), Some(stored(5)));
        assert_eq!(parse(&line, "b", 6_000), Some(stored(0)));
        assert_eq!(parse("a 1 2 3", "a", 0), None);
    }
}
