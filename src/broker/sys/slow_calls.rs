//! Calls on files that have taken long, for the stall accounting.

use super::monotonic_us;
use crate::io::File;

/// A shorter call is ordinary work.
const SLOW_US: u64 = 500;
/// Further calls are dropped until the list is taken.
const CALLS_MAX: usize = 64;

/// A slow system call, or a slow write on the ring. Times are microseconds of the monotonic clock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SlowCall {
    pub(crate) name: &'static str,
    pub(crate) file: Option<String>,
    pub(crate) from_us: u64,
    pub(crate) until_us: u64,
    /// Whether the shard's thread was in it all the time.
    pub(crate) is_inline: bool,
}

/// See the module. It records nothing until it is enabled.
#[derive(Default)]
pub(super) struct SlowCalls {
    pub(super) is_enabled: bool,
    pub(super) calls: Vec<SlowCall>,
}

impl SlowCalls {
    /// The monotonic time, or 0 without reading the clock while recording is disabled.
    #[inline]
    pub(super) fn now_us(&self) -> u64 {
        if self.is_enabled { monotonic_us() } else { 0 }
    }

    /// Notes a call that the shard's thread has made.
    #[inline]
    pub(super) fn inline(&mut self, name: &'static str, file: &File, from_us: u64, until_us: u64) {
        if until_us - from_us >= SLOW_US {
            self.record(name, file, (from_us, until_us), true);
        }
    }

    /// Notes a write that the back end has performed.
    #[inline]
    pub(super) fn write(&mut self, file: &File, from_us: u64, until_us: u64) {
        if until_us - from_us >= SLOW_US {
            self.record("write", file, (from_us, until_us), false);
        }
    }

    #[cold]
    fn record(&mut self, name: &'static str, file: &File, times: (u64, u64), is_inline: bool) {
        if !self.is_enabled || self.calls.len() == CALLS_MAX {
            return;
        }
        // Writes of one round end together, and one file stands for all of them.
        if let Some(last) = self.calls.last_mut()
            && !is_inline
            && !last.is_inline
            && times.0 <= last.until_us
        {
            (last.from_us, last.until_us) = (last.from_us.min(times.0), times.1);
            return;
        }
        let path = std::fs::read_link(super::files::proc_link(file));
        self.calls.push(SlowCall {
            name,
            file: path.ok().map(|path| path.display().to_string()),
            from_us: times.0,
            until_us: times.1,
            is_inline,
        });
    }
}
