//! Installs committed metadata on all shards, one image at a time. Changes that are committed meanwhile are
//! batched into the next image.
//!
//! Shards see this broker's offline replicas without a leader at once, because the controller may be unreachable or
//! unable to write.
//!
//! A shard whose disk hangs acknowledges an image before it has removed all logs that the image takes away, and reports
//! the remaining ones. A new replica with the topic name and partition of one of them is postponed: it is offline, and no
//! shard creates it. Another log directory would not be safe for it: checkpoints know only names, so a start after a crash
//! could apply the old log's entries to the new one.

use super::assignment::ShardAssigner;
use crate::config::BrokerConfig;
use crate::mail::{Ask, Change, Mail, Outbox, Owners, ShardMove, ShardMoveMail, TopicOwners};
use crate::metadata::Image;
use crate::mutation::bug::Bug;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Desk, NodeId, Offset, PartitionId, PartitionIndex, ReturnTo, ShardId, TopicId};
use std::sync::Arc;

/// Where shards acknowledge an image.
const REPLY_TO: ReturnTo = Desk::Cluster.of(ShardId(0));

pub(crate) struct Installer {
    node: NodeId,
    shards: u16,
    pub(crate) assigner: ShardAssigner,
    /// The image that all shards have, as it was committed.
    image: Image,
    /// The offset of its last record; `None` before the first image.
    offset: Option<Offset>,
    in_flight: Option<InFlight>,
    offline: SortedSet<PartitionId>,
    /// Topics with a replica that went offline or came back since the last image was sent.
    stale: SortedSet<TopicId>,
    /// The last offset that shards have applied together with the offline replicas that resulted from it.
    settled: Offset,
    is_stopped: bool,
    /// The sources of the moves between shards. No image is installed until all have ended.
    moving: SortedSet<ShardId>,
    moves_begun: u64,
    /// An image waits for them, so no further one begins.
    awaits_moves: bool,
    /// The installs, on any shard, that have stalled and not ended.
    stalls: usize,
    /// The replicas whose removal was unfinished when those stalled, by topic name.
    being_removed: SortedSet<(Arc<str>, PartitionIndex)>,
    postponed: Arc<SortedSet<PartitionId>>,
}

struct InFlight {
    committed: Image,
    change: Arc<Change>,
    acks_missing: u16,
}

impl Installer {
    /// Starts from the image that the shards were built with.
    pub(super) fn new(config: &BrokerConfig, image: Image, offset: Offset) -> Installer {
        Installer {
            node: config.node_id,
            shards: config.shards,
            assigner: ShardAssigner::new(config),
            image,
            offset: (offset.0 >= 0).then_some(offset),
            in_flight: None,
            offline: SortedSet::new(),
            stale: SortedSet::new(),
            settled: offset,
            is_stopped: false,
            moving: SortedSet::new(),
            moves_begun: 0,
            awaits_moves: false,
            stalls: 0,
            being_removed: SortedSet::new(),
            postponed: Arc::default(),
        }
    }

    pub(super) fn image(&self) -> &Image {
        &self.image
    }

    /// Whether the shards have their first image.
    pub(super) fn has_image(&self) -> bool {
        self.offset.is_some()
    }

    /// The offset up to which clients see the metadata on every connection; `None` before the first image.
    pub(super) fn settled(&self) -> Option<Offset> {
        (self.settled.0 >= 0).then_some(self.settled)
    }

    /// Installs no further image. Returns whether none is in flight, and no partition between two shards.
    pub(super) fn stop(&mut self) -> bool {
        self.is_stopped = true;
        self.in_flight.is_none() && self.moving.is_empty()
    }

    /// See [`ShardAssigner::misplaced`].
    pub(crate) fn misplaced(&self) -> SortedMap<(ShardId, ShardId), Vec<PartitionId>> {
        self.assigner.misplaced(&self.image)
    }

    /// Whether the shards have the image that the tables of the assigner are for, and no other is waiting.
    pub(crate) fn allows_moves(&self) -> bool {
        !self.is_stopped && !self.awaits_moves && self.in_flight.is_none()
    }

    /// Holds images back until [`Installer::end_shard_move`]. Returns the part of the move that can begin now.
    pub(crate) fn begin_shard_move(&mut self, planned: &ShardMove) -> Option<ShardMove> {
        let mut partitions = planned.partitions.to_vec();
        partitions.retain(|id| {
            self.image.has_replica(*id, self.node) && self.assigner.allows(planned, *id)
        });
        let begins =
            self.allows_moves() && !partitions.is_empty() && self.moving.insert(planned.source);
        self.moves_begun += u64::from(begins);
        begins.then(|| planned.only(&partitions))
    }

    /// The number of moves so far, unless one is under way. While it stays the same, every partition stays on its shard.
    pub(super) fn completed_moves(&self) -> Option<u64> {
        self.moving.is_empty().then_some(self.moves_begun)
    }

    /// `moved` has the partitions that have arrived.
    pub(super) fn end_shard_move(&mut self, moved: &ShardMove) {
        self.moving.remove(&moved.source);
        self.awaits_moves &= !self.moving.is_empty();
        self.assigner.reassign(moved);
    }

    /// A shard is about to acknowledge the image in flight, although it has not finished with its logs. Every shard
    /// either finishes or reports, so a replica that none reports is gone when the next image is sent.
    pub(super) fn begin_stall(&mut self, unfinished: &SortedSet<(Arc<str>, PartitionIndex)>) {
        let in_flight = self.in_flight.as_ref().expect("an image is in flight");
        let departed = in_flight.change.departed(&self.image, self.node);
        let remaining = departed.filter(|name| unfinished.contains(name));
        self.being_removed.extend(remaining);
        self.stalls += 1;
    }

    pub(super) fn end_stall(&mut self) {
        self.stalls -= 1;
        if self.stalls == 0 {
            self.being_removed.clear();
            self.stale.extend(self.postponed.iter().map(|id| id.topic));
        }
    }

    fn postponed_in(&self, image: &Image) -> SortedSet<PartitionId> {
        let ids = self.being_removed.iter().filter_map(|(name, index)| {
            let (topic, index) = (image.topic(name)?.id, *index);
            Some(PartitionId { topic, index })
        });
        ids.filter(|id| {
            image.has_replica(*id, self.node) && !Bug::StalledRemovalNotAwaited.is_planted()
        })
        .collect()
    }

    pub(super) fn set_offline(&mut self, id: PartitionId, is_offline: bool) {
        let changed = if is_offline {
            self.offline.insert(id)
        } else {
            self.offline.remove(&id)
        };
        if changed {
            self.stale.insert(id.topic);
        }
    }

    /// Whether [`Installer::install`] would send this image to the shards.
    pub(super) fn wants(&self, image: &Image) -> bool {
        let is_current = self.stale.is_empty() && image.shares_all_with(&self.image);
        !self.is_stopped && self.in_flight.is_none() && !is_current
    }

    /// Sends a committed image to the shards, unless they have it or are installing another.
    pub(super) fn install(&mut self, image: &Image, offset: Offset, out: &mut Outbox) {
        if !self.wants(image) {
            if self.in_flight.is_none() {
                self.settled = offset;
            }
            return;
        }
        if !self.moving.is_empty() {
            if !std::mem::replace(&mut self.awaits_moves, true) {
                for source in self.moving.iter() {
                    out.send_shard_move(*source, ShardMoveMail::Hurry);
                }
            }
            return;
        }
        // Topics of one name share directory paths, so the old one leaves all shards before the new one is created.
        let cleared = self.image.without_topics_replaced_in(image);
        let (committed, offset) = cleared
            .zip(self.offset)
            .unwrap_or_else(|| (image.clone(), offset));
        self.postponed = Arc::new(self.postponed_in(&committed));
        self.offline
            .retain(|id| committed.has_replica(*id, self.node));
        let mut touched = std::mem::take(&mut self.stale);
        touched.extend(committed.topics_changed_since(&self.image));
        let mut shown = committed.clone();
        for offline in [&self.offline, &*self.postponed] {
            if !offline.is_empty() {
                shown = shown.without_leaders(self.node, offline);
            }
        }
        let touched = Vec::from_iter(touched);
        let owners = self
            .assigner
            .update(&self.image, &committed, touched.iter().copied());
        let change = Arc::new(Change {
            touched_by_shard: self.by_shard(&touched, &committed, &owners),
            touched,
            image: Arc::new(shown),
            owners,
            offset,
            postponed: self.postponed.clone(),
        });
        self.in_flight = Some(InFlight {
            committed,
            change: change.clone(),
            acks_missing: self.shards,
        });
        if self.offset.is_some() {
            return self.send(out);
        }
        let (from, ask) = (REPLY_TO, Ask::ForgetStrays(change));
        out.mail.push_back((from.shard, Mail::Ask { from, ask }));
    }

    /// Gives each topic to the shards that have or have had a replica of it, and to all if it loses partitions.
    fn by_shard(&self, touched: &[TopicId], image: &Image, owners: &Owners) -> Vec<Vec<TopicId>> {
        if self.shards == 1 {
            return Vec::new();
        }
        let mut lists = vec![Vec::new(); usize::from(self.shards)];
        for &id in touched {
            let count_before = self
                .image
                .topic_by_id(id)
                .map_or(0, |it| it.partitions.len());
            let topic = image.topic_by_id(id);
            let Some(topic) = topic.filter(|it| it.partitions.len() >= count_before) else {
                lists.iter_mut().for_each(|list| list.push(id));
                continue;
            };
            let (known, of_topic) = (
                owners.of_topic(id),
                TopicOwners::new(owners, id, self.shards),
            );
            for (index, partition) in &topic.partitions {
                let has_had_replica = known.get(index.0 as usize).is_some_and(Option::is_some);
                let list = &mut lists[usize::from(of_topic.get(*index).0)];
                if (has_had_replica || partition.replicas.contains(&self.node))
                    && list.last() != Some(&id)
                {
                    list.push(id);
                }
            }
        }
        lists
    }

    /// Sends the image in flight to all shards.
    pub(super) fn send(&self, out: &mut Outbox) {
        let in_flight = self.in_flight.as_ref().expect("an image is in flight");
        out.broadcast(self.shards, || Mail::Ask {
            from: REPLY_TO,
            ask: Ask::Install(in_flight.change.clone()),
        });
    }

    /// Counts one shard's acknowledgement. After the last one, returns the previous image and the change.
    pub(super) fn acknowledged(&mut self) -> Option<(Image, Arc<Change>)> {
        let done = self.in_flight.take_if(|in_flight| {
            in_flight.acks_missing -= 1;
            in_flight.acks_missing == 0
        })?;
        self.offset = Some(done.change.offset);
        if self.stale.is_empty() {
            self.settled = done.change.offset;
        }
        Some((
            std::mem::replace(&mut self.image, done.committed),
            done.change,
        ))
    }
}
