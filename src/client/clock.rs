//! The clocks of the drivers and of the load generators.

use nix::time::ClockId;
use nix::unistd::Pid;
use std::time::Duration;

/// Nanoseconds in a millisecond.
pub const MILLISECOND_NS: u64 = 1_000_000;
/// Nanoseconds in a second.
pub const SECOND_NS: u64 = 1_000_000_000;

/// `CLOCK_MONOTONIC` in nanoseconds. All processes of a machine share it.
pub fn now_ns() -> u64 {
    nanoseconds(read(ClockId::CLOCK_MONOTONIC))
}

/// Milliseconds since 1970.
pub fn wall_ms() -> i64 {
    read(ClockId::CLOCK_REALTIME).as_millis() as i64
}

/// CPU time of the calling thread.
pub fn thread_time() -> Duration {
    read(ClockId::CLOCK_THREAD_CPUTIME_ID)
}

/// CPU time of all threads of a process, if it exists.
pub fn process_time(pid: i32) -> Option<Duration> {
    let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(pid)).ok()?;
    clock.now().ok().map(Duration::from)
}

/// A duration in nanoseconds, capped so that adding it to [`now_ns`] cannot overflow.
pub fn nanoseconds(duration: Duration) -> u64 {
    duration.as_nanos().min(1 << 62) as u64
}

fn read(clock: ClockId) -> Duration {
    clock.now().expect("Linux has this clock").into()
}
