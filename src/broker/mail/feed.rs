//! The changes of a fetch session's partitions, on their way from the owning shards to the connection.
//!
//! The feed is a lock-free queue of its own rather than the shard's mail, for three reasons. An owner publishes before
//! it acknowledges the produce, so a later fetch sees the record without asking any shard. Only the change that
//! completes a waiting request wakes the connection's shard. And the feed has no address unless a request waits, so its
//! connection can move to another shard or close without telling the owners.
//!
//! No wake-up is lost: an owner queues its change and then looks for a waiter, a request registers and then looks for
//! changes, and each has a fence between its two steps. A wake-up may be spurious.

use super::{ReadResult, Replicas};
use crate::io::AppendedBytes;
use crate::limits::SESSION_COPIED_BYTES_MAX;
use crate::log::Isolation;
use crate::mutation::{Mutation, planted};
use crate::replica::LastFetch;
use crate::types::{NodeId, Offset, ReturnTo, ShardId};
use crossbeam_channel::{Receiver, Sender};
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize, fence};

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
    /// It has to be read again.
    Stale,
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
    sender: Sender<Published>,
    receiver: Receiver<Published>,
    /// Bytes of the copies that were offered since the last [`SessionFeed::take`].
    copied: AtomicUsize,
    /// Odd during a wait. Only the connection's shard writes it.
    phase: AtomicU64,
    /// The bytes that the waiting request lacks; 0 if there is none to wake.
    lacking: AtomicU64,
    waiter_shard: AtomicU16,
    waiter_ticket: AtomicU64,
}

impl SessionFeed {
    pub(crate) fn new(params: FetchParams) -> SessionFeed {
        let (sender, receiver) = crossbeam_channel::unbounded();
        SessionFeed {
            params,
            last_fetch: LastFetch::default(),
            sender,
            receiver,
            copied: AtomicUsize::new(0),
            phase: AtomicU64::new(0),
            lacking: AtomicU64::new(0),
            waiter_shard: AtomicU16::new(0),
            waiter_ticket: AtomicU64::new(0),
        }
    }

    /// Ends the wait, and takes the changes published so far, those of each partition in order.
    pub(crate) fn take(&self) -> impl Iterator<Item = Published> {
        let ended = self.current_wait();
        if let Some(WaitId(phase)) = ended {
            self.lacking.store(0, Relaxed);
            self.phase.store(phase + 1, Relaxed);
        }
        self.copied.store(0, Relaxed);
        let changes = self.receiver.try_iter().take(self.receiver.len());
        changes.map(move |mut published| {
            // A request since then may have named another offset.
            if matches!(published.change, PartitionChange::Records(_, wait) if Some(wait) != ended)
            {
                published.change = PartitionChange::Stale;
            }
            published
        })
    }

    /// Has `request` woken once, after `bytes` more. Returns false if it has to take changes instead of waiting.
    pub(crate) fn wait(&self, request: ReturnTo, bytes: u64) -> bool {
        self.waiter_shard.store(request.shard.0, Relaxed);
        self.waiter_ticket.store(request.ticket, Relaxed);
        self.phase.store(self.phase.load(Relaxed) | 1, Relaxed);
        self.lacking.store(bytes, Release);
        fence(SeqCst);
        self.receiver.is_empty() || planted(Mutation::SessionWakeUpLost)
    }

    pub(crate) fn current_wait(&self) -> Option<WaitId> {
        let phase = self.phase.load(Relaxed);
        (phase % 2 == 1).then_some(WaitId(phase))
    }

    /// Adds a change that counts as `bytes`. Returns the request that it completes.
    pub(crate) fn publish(
        &self,
        entry: u32,
        change: PartitionChange,
        appended: Option<Arc<AppendedBytes>>,
        bytes: u64,
    ) -> Option<ReturnTo> {
        let appended = appended.filter(|copy| {
            self.copied.fetch_add(copy.len(), Relaxed) + copy.len() <= SESSION_COPIED_BYTES_MAX
        });
        let published = Published {
            entry,
            change,
            appended,
        };
        self.sender
            .send(published)
            .expect("the feed holds the receiver");
        fence(SeqCst);
        let count =
            |lacking: u64| (lacking > 0 && bytes > 0).then(|| lacking.saturating_sub(bytes));
        let lacked = self.lacking.fetch_update(AcqRel, Acquire, count).ok()?;
        let shard = ShardId(self.waiter_shard.load(Relaxed));
        (lacked <= bytes).then(|| ReturnTo::request(shard, self.waiter_ticket.load(Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
        assert_eq!(feed.take().count(), 0);
        feed.wait(REQUEST, 1);
        for wait in [earlier, feed.current_wait().unwrap()] {
            feed.publish(
                0,
                PartitionChange::Records(ReadResult::refused(ErrorCode::NONE), wait),
                None,
                1,
            );
        }
        let changes: Vec<_> = feed.take().map(|it| it.change).collect();
        assert!(matches!(
            changes[..],
            [PartitionChange::Stale, PartitionChange::Records(..)]
        ));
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
