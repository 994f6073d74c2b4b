//! `acks=1` on replicated partitions: a produce is answered before its commit only while its topic is announced
//! (`cluster::acks_announcer`). Otherwise it is *held*: it waits for the announcement or for the high watermark, whichever
//! comes first. `acks=0` has no answer, but announces its topic too.
//!
//! Without a valid [`Lease`], the leader may have been replaced. A produce that is not held is then answered once all in-sync
//! replicas have it, because only they can have been elected.

use crate::mail::{AcksMail, Lease, Outbox, Review};
use crate::shard::data::partitions::{PartitionSlot, Partitions, occupied};
use crate::shard::data::{Leadership, Partition};
use crate::sorted::SortedSet;
use crate::types::{Now, Offset, ShardId, TopicId};
use std::sync::Arc;

/// The state of one partition.
pub(crate) struct LeaderAcks {
    is_held: bool,
    /// It has asked to step aside, so it is held whatever is announced.
    is_stepping_aside: bool,
    /// The end of the newest batch with `acks=1` since the last review, or of an earlier one that was not committed then.
    appended_end: Option<Offset>,
    /// While it is held: no record from here on has been acknowledged before its commit.
    acknowledged_end: Offset,
}

impl LeaderAcks {
    pub(crate) fn new() -> LeaderAcks {
        LeaderAcks {
            is_held: false,
            is_stepping_aside: false,
            appended_end: None,
            acknowledged_end: Offset(0),
        }
    }

    #[inline(always)]
    pub(crate) fn is_held(&self) -> bool {
        self.is_held
    }

    /// Notes a batch with `acks=1`.
    #[inline(always)]
    pub(super) fn on_append(&mut self, last: Offset) {
        self.appended_end = self.appended_end.max(Some(last.plus(1)));
    }
}

impl Partition {
    /// The offset before which `acks=1` is answered.
    #[inline(always)]
    pub(super) fn answered_end(&self, now: Now, announced: &AnnouncedTopics) -> Offset {
        match &self.leadership {
            _ if self.leader_acks.is_held => self.store.log().high_watermark(),
            Leadership::Leading(leadership) if !announced.lease.is_valid(now) => {
                leadership.replicated_end()
            }
            _ => self.store.log().replica_end(),
        }
    }

    /// Whether an election could truncate records that this leader has acknowledged.
    pub(crate) fn has_uncommitted_acks(&self) -> bool {
        self.leadership.waits_for_others()
            && self.store.log().high_watermark() < self.acknowledged_end()
    }

    fn acknowledged_end(&self) -> Offset {
        let acks = &self.leader_acks;
        let end = match acks.is_held {
            true => acks.acknowledged_end,
            false => acks.appended_end.unwrap_or(Offset(0)),
        };
        end.min(self.store.log().replica_end())
    }
}

/// The topics of a shard.
#[derive(Default)]
pub(in crate::shard::data) struct AnnouncedTopics {
    /// `None` on a shard without a controller, which holds nothing.
    permitted: Option<Arc<SortedSet<TopicId>>>,
    requested: SortedSet<TopicId>,
    lease: Lease,
}

impl AnnouncedTopics {
    fn permits(&self, topic: TopicId) -> bool {
        (self.permitted.as_ref()).is_none_or(|topics| topics.contains(&topic))
    }

    /// Has the topic announced, unless that is done or under way.
    #[cold]
    pub(super) fn request(&mut self, topic: TopicId, shard: ShardId, out: &mut Outbox) {
        if !self.permits(topic) && self.requested.insert(topic) {
            let mail = AcksMail::Request(topic).sent_by(shard);
            out.mail.push_back((ShardId(0), mail));
        }
    }
}

impl Partitions {
    /// Handles a message of the announcer.
    pub(crate) fn on_acks_mail(&mut self, now: Now, mail: AcksMail, out: &mut Outbox) {
        match mail {
            AcksMail::Permit(topics) => {
                (self.announced.requested).retain(|topic| !topics.contains(topic));
                self.permit_leader_acks(now, topics, out);
            }
            AcksMail::Lease(lease) => {
                self.announced.lease = lease;
                self.release_leader_acks(now, out);
            }
            AcksMail::Review(kind) => {
                let needed = self.review_announced_topics(kind);
                let reviewed = AcksMail::Reviewed(needed.iter().copied().collect());
                let mut permitted = needed;
                permitted.retain(|topic| kind == Review::Idle && self.announced.permits(*topic));
                self.permit_leader_acks(now, Arc::new(permitted), out);
                out.mail
                    .push_back((ShardId(0), reviewed.sent_by(self.env.id)));
            }
            // The worker routes them to the cluster; a shard that runs without one sends none.
            AcksMail::Request(_) | AcksMail::Reviewed(_) => {}
        }
    }

    /// The topics that the shard still needs.
    fn review_announced_topics(&mut self, kind: Review) -> SortedSet<TopicId> {
        let mut needed = SortedSet::new();
        for partition in self.slots.iter_mut().flatten() {
            let is_uncommitted = partition.has_uncommitted_acks();
            let is_needed = match kind {
                Review::Idle => is_uncommitted || partition.leader_acks.appended_end.is_some(),
                Review::Handover | Review::Departure => is_uncommitted,
                Review::Shutdown => {
                    let end = partition.acknowledged_end();
                    is_uncommitted
                        && matches!(&partition.leadership, Leadership::Leading(it) if it.has_follower_before(end))
                }
            };
            if is_needed {
                needed.insert(partition.id.topic);
            }
            let high_watermark = partition.store.log().high_watermark();
            let leads = partition.leadership.waits_for_others();
            (partition.leader_acks.appended_end).take_if(|end| !leads || *end <= high_watermark);
        }
        needed
    }

    fn permit_leader_acks(&mut self, now: Now, topics: Arc<SortedSet<TopicId>>, out: &mut Outbox) {
        self.announced.permitted = Some(topics);
        self.release_leader_acks(now, out);
    }

    /// Answers the produces that no longer have to wait.
    fn release_leader_acks(&mut self, now: Now, out: &mut Outbox) {
        for slot in self.all_slots() {
            if self.get(slot).is_some() && self.update_leader_acks(slot, out) {
                self.commit(now, slot, out);
            }
        }
    }

    /// Holds a partition's `acks=1` while its leader steps aside, or ends that.
    pub(crate) fn hold_leader_acks(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        is_stepping_aside: bool,
        out: &mut Outbox,
    ) {
        self.slot(slot).leader_acks.is_stepping_aside = is_stepping_aside;
        if self.update_leader_acks(slot, out) {
            self.commit(now, slot, out);
        }
    }

    /// Applies the permissions to a partition whose role or shard may have changed. Returns whether held produces can be
    /// answered by the next commit.
    pub(crate) fn update_leader_acks(&mut self, slot: PartitionSlot, out: &mut Outbox) -> bool {
        let partition = occupied(&mut self.slots, slot);
        let topic = partition.id.topic;
        let is_held = partition.leadership.waits_for_others()
            && (partition.leader_acks.is_stepping_aside || !self.announced.permits(topic));
        partition.leader_acks.acknowledged_end = partition.acknowledged_end();
        partition.leader_acks.is_held = is_held;
        let is_awaited = partition.waiters.has_leader_acks();
        if is_held && is_awaited {
            self.announced.request(topic, self.env.id, out);
        }
        !is_held && is_awaited
    }
}
