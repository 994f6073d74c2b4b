//! Long polls, which are woken when their partitions have more to read.

use crate::log::{Isolation, ReadEnd};
use crate::mail::{Ask, Mail, Outbox, ShareAsk};
use crate::shard::data::PartitionSlot;
use crate::shard::data::partition::Partition;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Desk, Few, PartitionId, ReturnTo};

/// A shard's long polls. Each also has a [`Watcher`] at its partitions.
#[derive(Default)]
pub(crate) struct Watches {
    polls: SortedMap<ReturnTo, Watch>,
    /// The partitions whose polls the end of a download will wake.
    pub(crate) downloading: SortedSet<PartitionId>,
}

/// A long poll: woken once, when its partitions here have `bytes` more, which is positive until then.
pub(crate) struct Watch {
    bytes: i64,
    slots: Few<PartitionSlot>,
}

/// A long poll at one of its partitions.
pub(crate) struct Watcher {
    from: ReturnTo,
    isolation: Isolation,
    /// What has been counted.
    seen: ReadEnd,
}

impl Watch {
    pub(crate) fn new(bytes: u64, slots: Few<PartitionSlot>) -> Watch {
        Watch {
            bytes: bytes as i64,
            slots,
        }
    }
}

impl Watches {
    pub(crate) fn add(
        &mut self,
        slots: &mut [Option<Partition>],
        from: ReturnTo,
        watch: Watch,
        isolation: Isolation,
        follows_commits: bool,
    ) {
        for slot in &watch.slots {
            let partition = slots[slot.index()].as_mut().expect("a slot in use");
            let seen = partition.store.log().read_end(isolation);
            partition.watchers.push(Watcher {
                from,
                isolation,
                seen,
            });
            if follows_commits {
                let isolation = Isolation::ReadUncommitted;
                let seen = partition.store.log().read_end(isolation);
                partition.watchers.push(Watcher {
                    from,
                    isolation,
                    seen,
                });
            }
        }
        self.polls.insert(from, watch);
    }

    pub(crate) fn remove(&mut self, slots: &mut [Option<Partition>], from: ReturnTo) {
        let Some(watch) = self.polls.remove(&from) else {
            return;
        };
        for slot in watch.slots {
            if let Some(Some(partition)) = slots.get_mut(slot.index()) {
                partition.watchers.retain(|watcher| watcher.from != from);
            }
        }
    }

    /// Wakes those that have waited for what can be read now.
    #[inline(never)]
    pub(crate) fn wake_satisfied(
        &mut self,
        slots: &mut [Option<Partition>],
        slot: PartitionSlot,
        out: &mut Outbox,
    ) {
        let partition = slots[slot.index()].as_mut();
        let partition = partition.expect("a slot in use");
        let log = partition.store.log();
        let mut satisfied = Vec::new();
        for watcher in &mut partition.watchers {
            let more = log.more_since(&mut watcher.seen, watcher.isolation);
            if more == 0 {
                continue;
            }
            let watch = self.polls.get_mut(&watcher.from);
            let watch = watch.expect("watchers have watches");
            // A fetch that names a partition twice stands here twice.
            if watch.bytes > 0 {
                watch.bytes = watch.bytes.saturating_sub_unsigned(more);
                if watch.bytes <= 0 {
                    satisfied.push(watcher.from);
                }
            }
        }
        for watcher in satisfied {
            self.remove(slots, watcher);
            wake(watcher, out);
        }
    }

    pub(crate) fn wake_all(
        &mut self,
        slots: &mut [Option<Partition>],
        slot: PartitionSlot,
        out: &mut Outbox,
    ) {
        let partition = slots[slot.index()].as_mut().expect("a slot in use");
        for watcher in std::mem::take(&mut partition.watchers) {
            // One that names the partition twice is woken once.
            if self.polls.contains_key(&watcher.from) {
                self.remove(slots, watcher.from);
                wake(watcher.from, out);
            }
        }
    }
}

/// There is more to read, for a request or a share partition.
pub(crate) fn wake(from: ReturnTo, out: &mut Outbox) {
    let mail = match from.desk {
        Desk::Leaders => Mail::Ask {
            from,
            ask: Ask::Share(ShareAsk::Wake),
        },
        _ => Mail::Moved {
            ticket: from.ticket,
        },
    };
    out.mail.push_back((from.shard, mail));
}
