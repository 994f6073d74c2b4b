//! Works out what an image changes for the shards. That takes time for every changed topic, so it is done off the shard.

use crate::cluster::assignment::ShardAssigner;
use crate::cluster::directories::{self, Places};
use crate::mail::{Change, Owners, TopicOwners};
use crate::metadata::Image;
use crate::mutation::bug::Bug;
use crate::sorted::SortedSet;
use crate::types::{NodeId, Offset, PartitionId, PartitionIndex, TopicId};
use std::sync::Arc;

/// The installer's state when it got the image.
pub(super) struct Planning {
    pub(super) node: NodeId,
    pub(super) shards: u16,
    pub(super) assigner: ShardAssigner,
    /// What the shards have. Without an offset, it is no image yet.
    pub(super) before: (Image, Option<Offset>),
    pub(super) image: (Image, Offset),
    pub(super) offline: Arc<SortedSet<PartitionId>>,
    pub(super) stale: SortedSet<TopicId>,
    pub(super) being_removed: SortedSet<(Arc<str>, PartitionIndex)>,
}

pub(super) struct Plan {
    pub(super) assigner: ShardAssigner,
    pub(super) committed: Image,
    pub(super) change: Arc<Change>,
    /// The offline replicas that this broker no longer has.
    pub(super) unassigned: Vec<PartitionId>,
    /// See [`directories::to_repeat`].
    pub(super) repeated: Places,
}

impl Planning {
    pub(super) fn run(mut self) -> Plan {
        let ((before, offset_before), (image, offset)) = (&self.before, &self.image);
        // Topics of one name share directory paths, so the old one leaves all shards before the new one is created.
        let (committed, offset) = (before.without_topics_replaced_in(image))
            .zip(*offset_before)
            .unwrap_or_else(|| (image.clone(), *offset));
        let postponed = self.postponed_in(&committed);
        let (offline, unassigned): (Vec<_>, Vec<_>) =
            (self.offline.iter()).partition(|id| committed.has_replica(**id, self.node));
        let mut shown = committed.clone();
        for offline in [&SortedSet::from_iter(offline), &postponed] {
            if !offline.is_empty() {
                shown = shown.without_leaders(self.node, offline);
            }
        }
        let mut touched = std::mem::take(&mut self.stale);
        touched.extend(committed.topics_changed_since(before));
        let touched = Vec::from_iter(touched);
        let owners = (self.assigner).update(before, &committed, touched.iter().copied());
        let is_departing = |id: &TopicId| {
            before.topic_by_id(*id).is_some_and(|topic| {
                let own = topic
                    .partitions
                    .iter()
                    .filter(|(_, it)| it.replicas.contains(&self.node));
                let mut own = own.map(|(index, _)| PartitionId::new(*id, index.0));
                committed.topic_by_id(*id).is_none()
                    || own.any(|id| !committed.has_replica(id, self.node))
            })
        };
        let change = Change {
            touched_by_shard: self.by_shard(&touched, &committed, &owners),
            departing: touched.iter().copied().filter(is_departing).collect(),
            has_new_topics: touched.iter().any(|id| before.topic_by_id(*id).is_none()),
            touched,
            image: Arc::new(shown),
            owners,
            offset,
            postponed: Arc::new(postponed),
        };
        Plan {
            repeated: directories::to_repeat(self.node, before, &committed, &change.touched),
            assigner: self.assigner,
            committed,
            change: Arc::new(change),
            unassigned,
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

    /// Gives each topic to the shards that have or have had a replica of it, and to all if it loses partitions.
    fn by_shard(&self, touched: &[TopicId], image: &Image, owners: &Owners) -> Vec<Vec<TopicId>> {
        if self.shards == 1 {
            return Vec::new();
        }
        let mut lists = vec![Vec::new(); usize::from(self.shards)];
        for &id in touched {
            let count_before = (self.before.0)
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
}
