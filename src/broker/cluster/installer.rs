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

mod planning;

use super::INSTALLER_TOKEN;
use super::assignment::ShardAssigner;
use super::directories::Places;
use crate::config::BrokerConfig;
use crate::io::Outcome;
use crate::job::JobOutput;
use crate::mail::{Ask, Change, Mail, Outbox, ShardMove, ShardMoveMail};
use crate::metadata::Image;
use crate::metadata_job::MetadataJob;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Desk, NodeId, Offset, PartitionId, PartitionIndex, ReturnTo, ShardId, TopicId};
use planning::{Plan, Planning};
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
    /// A job works out what the next image changes.
    is_planning: bool,
    in_flight: Option<InFlight>,
    offline: Arc<SortedSet<PartitionId>>,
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
    repeated: Places,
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
            is_planning: false,
            in_flight: None,
            offline: Arc::default(),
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

    fn is_installing(&self) -> bool {
        self.is_planning || self.in_flight.is_some()
    }

    /// See [`ShardAssigner::misplaced`].
    pub(crate) fn misplaced(&self) -> SortedMap<(ShardId, ShardId), Vec<PartitionId>> {
        self.assigner.misplaced(&self.image)
    }

    /// Whether the shards have the image that the tables of the assigner are for, and no other is waiting.
    pub(crate) fn allows_moves(&self) -> bool {
        !self.is_stopped && !self.awaits_moves && !self.is_installing()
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
        self.release_postponed();
    }

    /// Has the next image create the postponed replicas, once no removal is unfinished.
    fn release_postponed(&mut self) {
        if self.stalls == 0 {
            self.being_removed.clear();
            self.stale.extend(self.postponed.iter().map(|id| id.topic));
        }
    }

    pub(super) fn set_offline(&mut self, id: PartitionId, is_offline: bool) {
        let offline = Arc::make_mut(&mut self.offline);
        let changed = if is_offline {
            offline.insert(id)
        } else {
            offline.remove(&id)
        };
        if changed {
            self.stale.insert(id.topic);
        }
    }

    /// Whether [`Installer::install`] would take this image.
    pub(super) fn wants(&self, image: &Image) -> bool {
        let is_current = self.stale.is_empty() && image.shares_all_with(&self.image);
        !self.is_stopped && !self.is_installing() && !is_current
    }

    /// Has a job plan the install of a committed image, unless the shards have it or are installing another.
    pub(super) fn install(&mut self, image: &Image, offset: Offset, out: &mut Outbox) {
        if !self.wants(image) {
            if !self.is_installing() {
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
        let planning = Planning {
            node: self.node,
            shards: self.shards,
            assigner: self.assigner.clone(),
            before: (self.image.clone(), self.offset),
            image: (image.clone(), offset),
            offline: self.offline.clone(),
            stale: std::mem::take(&mut self.stale),
            being_removed: self.being_removed.clone(),
        };
        self.is_planning = true;
        MetadataJob::new(move || planning.run()).submit_as(INSTALLER_TOKEN, out);
    }

    /// Handles the completion under [`INSTALLER_TOKEN`].
    pub(super) fn on_planned(&mut self, outcome: Outcome<JobOutput>, out: &mut Outbox) {
        let plan: Plan = MetadataJob::result(outcome);
        self.is_planning = false;
        if self.is_stopped {
            return;
        }
        // The load may have changed the active shards meanwhile.
        let active = std::mem::replace(&mut self.assigner, plan.assigner).active();
        self.assigner.activate(active);
        for id in &plan.unassigned {
            Arc::make_mut(&mut self.offline).remove(id);
        }
        let change = plan.change;
        self.postponed = change.postponed.clone();
        self.release_postponed();
        self.in_flight = Some(InFlight {
            committed: plan.committed,
            change: change.clone(),
            repeated: plan.repeated,
            acks_missing: self.shards,
        });
        if self.offset.is_some() {
            return self.send(out);
        }
        let (from, ask) = (REPLY_TO, Ask::ForgetStrays(change));
        out.mail.push_back((from.shard, Mail::Ask { from, ask }));
    }

    /// Sends the image in flight to all shards.
    pub(super) fn send(&self, out: &mut Outbox) {
        let in_flight = self.in_flight.as_ref().expect("an image is in flight");
        out.broadcast(self.shards, || Mail::Ask {
            from: REPLY_TO,
            ask: Ask::Install(in_flight.change.clone()),
        });
    }

    /// Counts one shard's acknowledgement. After the last one, returns the previous image, and the directories of replicas
    /// that the controller has to be told again.
    pub(super) fn acknowledged(&mut self) -> Option<(Image, Places)> {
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
            done.repeated,
        ))
    }
}
