//! Long waits of requests on one shard, until the next sample of the history takes them.

use crate::types::NodeId;

/// Further waits before a sample are dropped. Overlapping ones share an entry.
const WAITS_MAX: usize = 256;
/// So many of the newest entries are searched for an overlap.
const SEARCHED: usize = 8;

/// What requests have waited for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WaitFor {
    /// A commit that needs only this replica.
    LocalCommit,
    /// A commit that needs followers too, with the slowest of them.
    Replication(Option<NodeId>),
    /// The end of the throttle time of the connection with that id.
    Quota(u64),
    /// Room in the socket of the connection with that id.
    FullSocket(u64),
    /// Records for a response, which are not in the page cache.
    Read,
    /// Room in `queued.max.request.bytes`.
    RequestMemory,
    /// A step of a TLS handshake, in its queue and on its thread.
    Handshake,
    /// The decompression or recompression of a batch, likewise.
    Compression,
    /// A file descriptor for a connection that was refused.
    Descriptors,
}

/// A time in which requests have waited, in microseconds of the monotonic clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Wait {
    pub(crate) what: WaitFor,
    pub(crate) from_us: u64,
    pub(crate) until_us: u64,
}

/// See the module. It records nothing until it has a threshold.
pub(crate) struct Waits {
    pub(crate) threshold_us: u64,
    waits: Vec<Wait>,
}

impl Default for Waits {
    fn default() -> Waits {
        Waits {
            threshold_us: u64::MAX,
            waits: Vec::new(),
        }
    }
}

impl Waits {
    #[inline]
    pub(crate) fn is_long(&self, from_us: u64, until_us: u64) -> bool {
        until_us - from_us >= self.threshold_us
    }

    /// Records a wait if it is long.
    pub(crate) fn record(&mut self, what: WaitFor, from_us: u64, until_us: u64) {
        if !self.is_long(from_us, until_us) {
            return;
        }
        let overlaps =
            |it: &&mut Wait| it.what == what && it.from_us <= until_us && from_us <= it.until_us;
        if let Some(wait) = self.waits.iter_mut().rev().take(SEARCHED).find(overlaps) {
            wait.from_us = wait.from_us.min(from_us);
            wait.until_us = wait.until_us.max(until_us);
        } else if self.waits.len() < WAITS_MAX {
            self.waits.push(Wait {
                what,
                from_us,
                until_us,
            });
        }
    }

    pub(crate) fn take(&mut self) -> Vec<Wait> {
        std::mem::take(&mut self.waits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_waits_are_joined_where_they_overlap_and_are_bounded() {
        let mut waits = Waits::default();
        waits.record(WaitFor::LocalCommit, 0, 1 << 40);
        waits.threshold_us = 10;
        for (from_us, until_us) in [(0, 9), (10, 20), (15, 30), (31, 41)] {
            waits.record(WaitFor::LocalCommit, from_us, until_us);
        }
        waits.record(WaitFor::Quota(1), 31, 41);
        let times = waits.take().into_iter().map(|it| (it.from_us, it.until_us));
        assert_eq!(Vec::from_iter(times), [(10, 30), (31, 41), (31, 41)]);
        (0..1000).for_each(|id| waits.record(WaitFor::Quota(id), 0, 10));
        assert_eq!(waits.take().len(), WAITS_MAX);
    }
}
