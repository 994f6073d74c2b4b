//! Which shards a request concerns, and which one owns most of a connection's records.

use super::request::Context;
use crate::limits;
use crate::mail::TopicOwners;
use crate::types::{Few, Now, PartitionId, ShardId};
use smallvec::SmallVec;

/// Traffic is evaluated when it spans this much time...
const WINDOW_US: u64 = 500_000;
/// ...and this many appends and reads.
const WINDOW_TRANSFERS: u64 = 8;

/// A window of one connection's traffic. It stays empty on a broker with one shard.
#[derive(Default, Debug)]
pub(crate) struct Affinity {
    since_us: u64,
    transfers: u64,
    bytes: u64,
    /// Boyer-Moore majority vote by bytes: `candidate` had at least `lead` of them.
    candidate: u16,
    lead: u64,
}

impl Affinity {
    #[inline]
    pub(super) fn record(&mut self, now: Now, shard: ShardId, bytes: u64) {
        if self.transfers == 0 {
            self.since_us = now.monotonic_us;
        }
        self.transfers += 1;
        self.bytes += bytes;
        if shard.0 == self.candidate {
            self.lead += bytes;
        } else if bytes > self.lead {
            (self.candidate, self.lead) = (shard.0, bytes - self.lead);
        } else {
            self.lead -= bytes;
        }
    }

    #[inline]
    pub(crate) fn is_due(&self, now: Now) -> bool {
        self.transfers >= WINDOW_TRANSFERS && now.monotonic_us >= self.since_us + WINDOW_US
    }

    /// A shard that owns more than half of the bytes. One with more than three quarters is always found.
    pub(crate) fn main_shard(&self) -> Option<ShardId> {
        (self.lead > self.bytes / 2).then_some(ShardId(self.candidate))
    }

    /// The thousandths of a core that the traffic of a window that is due is expected to take.
    pub(crate) fn expected_permille(&self, now: Now) -> f64 {
        let ns = self.transfers as f64 * limits::REQUEST_COST_NS
            + self.bytes as f64 * limits::REQUEST_BYTE_COST_NS;
        ns / (now.monotonic_us - self.since_us) as f64
    }
}

impl Context<'_> {
    /// Counts records that the connection sends to or receives from a partition. Returns the partition's owner.
    #[inline]
    pub(super) fn record_transfer(&mut self, partition: PartitionId, bytes: u64) -> ShardId {
        self.session.activity.last_partition = Some(partition);
        if self.shards == 1 {
            return ShardId(0);
        }
        let owner = self.owner(partition);
        self.session.affinity.record(self.now, owner, bytes);
        owner
    }
}

/// Groups the parts of a request by the shard that owns them, in the order of their first appearance.
#[inline]
pub(super) fn by_owner<T>(
    context: &Context<'_>,
    parts: impl IntoIterator<Item = (PartitionId, T)>,
) -> Few<(ShardId, Few<T>)> {
    group_by_owner(context, parts, |part| part)
}

/// [`by_owner`] for large parts, which `build` makes in order and in their places.
#[inline(always)]
pub(super) fn group_by_owner<S, T>(
    context: &Context<'_>,
    parts: impl IntoIterator<Item = (PartitionId, S)>,
    mut build: impl FnMut(S) -> T,
) -> Few<(ShardId, Few<T>)> {
    let mut parts = parts.into_iter();
    let (least, most) = parts.size_hint();
    let count = most.unwrap_or(least);
    let Some((first, part)) = parts.next() else {
        return Few::new();
    };
    if context.shards == 1 {
        let mut group = Few::from_buf([build(part)]);
        if let Some((_, second)) = parts.next() {
            group.reserve_exact(count.saturating_sub(1));
            group.push(build(second));
            group.extend(parts.map(|(_, part)| build(part)));
        }
        return Few::from_buf([(ShardId(0), group)]);
    }
    let mut topic = first.topic;
    let mut owners = TopicOwners::new(context.owners, topic, context.shards);
    let mut groups = Few::from_buf([(owners.get(first.index), Few::from_buf([build(part)]))]);
    let shards = usize::from(context.shards);
    // By shard, the index of its group. A request of one part does without.
    let mut places: SmallVec<[Option<u16>; 64]> = SmallVec::new();
    for (partition, part) in parts {
        if places.is_empty() {
            places.resize(shards, None);
            places[usize::from(groups[0].0.0)] = Some(0);
            groups.reserve_exact(count.min(shards).saturating_sub(1));
        }
        if partition.topic != topic {
            topic = partition.topic;
            owners = TopicOwners::new(context.owners, topic, context.shards);
        }
        let owner = owners.get(partition.index);
        let place = &mut places[usize::from(owner.0)];
        if let Some(index) = *place {
            let group = &mut groups[usize::from(index)].1;
            if group.len() == 1 {
                group.reserve_exact(count.div_ceil(shards));
            }
            group.push(build(part));
        } else {
            *place = Some(groups.len() as u16);
            groups.push((owner, Few::from_buf([build(part)])));
        }
    }
    groups
}
