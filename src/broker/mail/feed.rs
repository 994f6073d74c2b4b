//! The changes of a fetch session's partitions, on their way from the owning shards to the connection.
//!
//! The feed is a queue of its own rather than the shard's mail, for three reasons. An owner publishes before
//! it acknowledges the produce, so a later fetch sees the record without asking any shard. Only the change that
//! completes a waiting request wakes the connection's shard. And the feed has no address unless a request waits, so its
//! connection can move to another shard or close without telling the owners.
//!
//! No wake-up is lost: an owner queues its change and looks for a waiter under the same lock under which a request
//! registers and looks for changes. The lock is held for a few instructions. A wake-up may be spurious.

use super::{ReadResult, Replicas};
use crate::io::{AppendedBytes, FileIdentity};
use crate::limits::SESSION_COPIED_BYTES_MAX;
use crate::log::Isolation;
use crate::mutation::{Mutation, planted};
use crate::replica::LastFetch;
use crate::types::{NodeId, Offset, ReturnTo};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The largest queue whose memory a feed keeps for later changes.
const KEPT_CHANGES_MAX: usize = 256;

/// The parameters that a session's subscriptions depend on. A request with others starts a new feed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct FetchParams {
    pub(crate) isolation: Isolation,
    pub(crate) replicas: Replicas,
    /// The follower and its broker epoch.
    pub(crate) follower: Option<(NodeId, i64)>,
    pub(crate) bytes_max: u64,
    /// A higher high watermark completes the fetch even without records.
    pub(crate) follows_commits: bool,
}

/// The offsets that a fetch response reports for a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogOffsets {
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable: Offset,
    pub(crate) log_start: Offset,
}

impl LogOffsets {
    pub(crate) fn apply_to(self, result: &mut ReadResult) {
        result.high_watermark = self.high_watermark;
        result.last_stable = self.last_stable;
        result.log_start = self.log_start;
    }
}

/// What has happened to a partition since the session last read it.
#[derive(Debug)]
pub(crate) enum PartitionChange {
    /// Its offsets have moved, without new records for this session.
    Offsets(LogOffsets),
    /// It has new records, which the owner has located for the request in that wait.
    Records(ReadResult, WaitId),
    /// It has new records, which continue those of a streaming subscription's last change or read.
    Tail(TailRecords),
    /// It has to be read again.
    Stale,
}

/// The records from one readable end of a log to the next, or as many of them as a fetch may take.
#[derive(Debug)]
pub(crate) struct TailRecords {
    pub(crate) from: Offset,
    pub(crate) to: Offset,
    pub(crate) offsets: LogOffsets,
    /// A session that is not fetched keeps no file open.
    pub(crate) file: FileIdentity,
    pub(crate) position: u64,
    pub(crate) length: u64,
    pub(crate) first_batch: u32,
    pub(crate) base_offset: Offset,
    pub(crate) is_sealed: bool,
}

/// A change in the feed.
#[derive(Debug)]
pub(crate) struct Published {
    /// The session's id for the partition.
    pub(crate) entry: u32,
    pub(crate) change: PartitionChange,
    /// A copy of the partition's newest records.
    pub(crate) appended: Option<Arc<AppendedBytes>>,
}

/// Identifies the time from one [`SessionFeed::wait`] to the next [`SessionFeed::take`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WaitId(u64);

/// See the module. Subscriptions bound the length of the queue.
#[derive(Debug)]
pub(crate) struct SessionFeed {
    pub(crate) params: FetchParams,
    pub(crate) last_fetch: LastFetch,
    queue: Mutex<Queue>,
    /// Odd during a wait. Only the connection's shard writes it.
    phase: AtomicU64,
}

#[derive(Default, Debug)]
struct Queue {
    changes: Vec<Published>,
    /// Bytes of the copies that were offered since the last [`SessionFeed::take`].
    copied: usize,
    /// The request to wake, and the bytes that it lacks.
    waiter: Option<(ReturnTo, u64)>,
}

impl SessionFeed {
    pub(crate) fn new(params: FetchParams) -> SessionFeed {
        SessionFeed {
            params,
            last_fetch: LastFetch::default(),
            queue: Mutex::default(),
            phase: AtomicU64::new(0),
        }
    }

    #[inline]
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the wait, and passes the changes published so far to `apply`, those of each partition in order.
    #[inline]
    pub(crate) fn take(&self, mut apply: impl FnMut(Published)) {
        let ended = self.current_wait();
        if let Some(WaitId(phase)) = ended {
            self.phase.store(phase + 1, Relaxed);
        }
        let mut queue = self.queue();
        (queue.waiter, queue.copied) = (None, 0);
        if queue.changes.is_empty() {
            return;
        }
        let mut changes = std::mem::take(&mut queue.changes);
        drop(queue);
        for mut published in changes.drain(..) {
            // A request since then may have named another offset.
            if matches!(published.change, PartitionChange::Records(_, wait) if Some(wait) != ended)
            {
                published.change = PartitionChange::Stale;
            }
            apply(published);
        }
        if changes.capacity() <= KEPT_CHANGES_MAX {
            let mut queue = self.queue();
            changes.append(&mut queue.changes);
            std::mem::swap(&mut changes, &mut queue.changes);
        }
    }

    /// Whether every change published so far has been taken.
    pub(crate) fn is_drained(&self) -> bool {
        self.queue().changes.is_empty()
    }

    /// Has `request` woken once, after `bytes` more. Returns false if it has to take changes instead of waiting.
    pub(crate) fn wait(&self, request: ReturnTo, bytes: u64) -> bool {
        self.phase.store(self.phase.load(Relaxed) | 1, Relaxed);
        let mut queue = self.queue();
        queue.waiter = (bytes > 0).then_some((request, bytes));
        queue.changes.is_empty() || planted(Mutation::SessionWakeUpLost)
    }

    #[inline]
    pub(crate) fn current_wait(&self) -> Option<WaitId> {
        let phase = self.phase.load(Relaxed);
        (phase % 2 == 1).then_some(WaitId(phase))
    }

    /// Adds a change that counts as `bytes`. Returns the request that it completes.
    #[inline]
    pub(crate) fn publish(
        &self,
        entry: u32,
        change: PartitionChange,
        appended: Option<Arc<AppendedBytes>>,
        bytes: u64,
    ) -> Option<ReturnTo> {
        let mut queue = self.queue();
        let appended = appended.filter(|copy| {
            queue.copied += copy.len();
            queue.copied <= SESSION_COPIED_BYTES_MAX
        });
        queue.changes.push(Published {
            entry,
            change,
            appended,
        });
        let completed = queue.waiter.take_if(|(_, lacking)| {
            *lacking = lacking.saturating_sub(bytes);
            *lacking == 0
        });
        completed.map(|(request, _)| request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ShardId;
    use crate::wire::ErrorCode;
    use std::sync::Barrier;

    const REQUEST: ReturnTo = ReturnTo::request(ShardId(3), 7);

    fn feed() -> SessionFeed {
        SessionFeed::new(FetchParams {
            isolation: Isolation::ReadUncommitted,
            replicas: Replicas::Leader,
            follower: None,
            bytes_max: 1000,
            follows_commits: false,
        })
    }

    #[test]
    fn a_request_is_woken_once_when_its_bytes_are_there() {
        let feed = feed();
        assert!(feed.wait(REQUEST, 100));
        let woken =
            [60, 0, 40, 100].map(|bytes| feed.publish(0, PartitionChange::Stale, None, bytes));
        assert_eq!(woken, [None, None, Some(REQUEST), None]);
    }

    #[test]
    fn records_located_for_an_earlier_wait_are_read_again() {
        let feed = feed();
        feed.wait(REQUEST, 1);
        let earlier = feed.current_wait().unwrap();
        feed.take(|published| panic!("nobody published {published:?}"));
        feed.wait(REQUEST, 1);
        for wait in [earlier, feed.current_wait().unwrap()] {
            feed.publish(
                0,
                PartitionChange::Records(ReadResult::refused(ErrorCode::NONE), wait),
                None,
                1,
            );
        }
        let mut changes = Vec::new();
        feed.take(|published| changes.push(published.change));
        assert!(matches!(
            changes[..],
            [PartitionChange::Stale, PartitionChange::Records(..)]
        ));
    }

    #[test]
    fn a_change_published_during_a_take_is_left_for_the_next() {
        let feed = feed();
        feed.publish(1, PartitionChange::Stale, None, 1);
        let mut entries = Vec::new();
        feed.take(|published| {
            entries.push(published.entry);
            feed.publish(2, PartitionChange::Stale, None, 1);
        });
        assert!(entries == [1] && !feed.is_drained());
        feed.take(|published| entries.push(published.entry));
        assert!(entries == [1, 2] && feed.is_drained());
    }

    #[test]
    fn a_change_that_races_with_a_wait_is_seen_or_wakes_it() {
        let feeds: Vec<_> = (0..2000).map(|_| feed()).collect();
        let barrier = Barrier::new(2);
        let race = |step: fn(&SessionFeed) -> bool| -> Vec<bool> {
            feeds
                .iter()
                .map(|feed| {
                    barrier.wait();
                    step(feed)
                })
                .collect()
        };
        std::thread::scope(|scope| {
            let owner = scope
                .spawn(|| race(|feed| feed.publish(0, PartitionChange::Stale, None, 1).is_some()));
            let waits = race(|feed| feed.wait(REQUEST, 1));
            let woken = owner.join().unwrap();
            assert!(
                waits
                    .into_iter()
                    .zip(woken)
                    .all(|(waits, woken)| woken || !waits)
            );
        });
    }
}
