//! The protocol of KIP-848. The coordinator assigns, and one heartbeat joins, subscribes, acknowledges and leaves.

use super::{CoordinatorChannel, Member, Rebalance, SubscribedTopics};
use crate::admin_client::{Part, group_by};
use crate::clock::MILLISECOND_NS;
use crate::{Response, Result};
use millstream_formats::sorted::SortedSet;
use millstream_formats::wire::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ConsumerGroupTopicPartitions,
    ErrorCode,
};
use std::time::Duration;

pub(super) const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

#[derive(Default)]
pub(super) struct ConsumerProtocol {
    owned: SortedSet<Part>,
    /// Whether the coordinator has yet to confirm the subscription, and `owned`.
    sends_topics: bool,
    sends_owned: bool,
    /// Whether the last heartbeat was sent after their last change, and whether it leaves.
    has_sent_changes: bool,
    has_sent_leave: bool,
}

impl ConsumerProtocol {
    pub(super) fn resubscribe(
        &mut self,
        member: &mut Member,
        before: &SubscribedTopics,
    ) -> Rebalance {
        (self.owned).retain(|(name, _)| before.get(name) == member.topics.get(name));
        self.sends_topics = true;
        self.report_owned(member);
        Rebalance::Assigned(self.owned.clone())
    }

    pub(super) fn acknowledge(&mut self, member: &mut Member, owned: &SortedSet<Part>) {
        if self.owned != *owned {
            self.owned.clone_from(owned);
            self.report_owned(member);
        }
    }

    fn report_owned(&mut self, member: &mut Member) {
        (self.sends_owned, self.has_sent_changes, member.due_ns) = (true, false, 0);
    }

    pub(super) fn send<C: CoordinatorChannel>(&mut self, member: &Member, channel: C) -> C::Output {
        (self.has_sent_changes, self.has_sent_leave) = (true, member.is_leaving);
        let joins = member.epoch == JOIN_EPOCH;
        let includes = |has_changed: bool| !member.is_leaving && (joins || has_changed);
        let names = || member.topics.keys().map(Into::into).collect();
        let owned = || {
            let owned = self.owned.iter();
            let owned = owned.filter_map(|(name, index)| Some((*member.topics.get(name)?, *index)));
            let topic = |(topic_id, partitions)| ConsumerGroupTopicPartitions {
                topic_id,
                partitions,
            };
            group_by(owned).into_iter().map(topic).collect()
        };
        channel.send(Duration::ZERO, |_| ConsumerGroupHeartbeatRequest {
            group_id: member.group_id.as_str().into(),
            member_id: member.id.as_str().into(),
            member_epoch: if member.is_leaving {
                LEAVE_EPOCH
            } else {
                member.epoch
            },
            rebalance_timeout_ms: if joins {
                member.rebalance_timeout_ms
            } else {
                -1
            },
            subscribed_topic_names: includes(self.sends_topics).then(names),
            topic_partitions: includes(self.sends_owned).then(owned),
            ..Default::default()
        })
    }

    pub(super) fn handle_response(
        &mut self,
        member: &mut Member,
        now_ns: u64,
        response: Response<'_>,
    ) -> Result<Option<Rebalance>> {
        let body: ConsumerGroupHeartbeatResponse = response.body()?;
        member.check(
            "send a heartbeat to",
            body.error_code,
            body.error_message.as_deref(),
        )?;
        member.epoch = if self.has_sent_leave {
            JOIN_EPOCH
        } else {
            body.member_epoch
        };
        if self.has_sent_changes {
            (self.sends_topics, self.sends_owned) = (false, false);
            let interval_ms = u64::try_from(body.heartbeat_interval_ms).unwrap_or(0);
            member.due_ns = now_ns + interval_ms * MILLISECOND_NS;
        }
        let Some(assignment) = body.assignment else {
            return Ok(None);
        };
        let mut assigned = SortedSet::new();
        for topic in assignment.topic_partitions {
            if let Some((name, _)) = member.topics.iter().find(|(_, id)| **id == topic.topic_id) {
                assigned.extend(topic.partitions.iter().map(|index| (name.clone(), *index)));
            }
        }
        Ok(Some(Rebalance::Assigned(assigned)))
    }

    /// A fenced member joins again under the same id.
    pub(super) fn handle_error(member: &mut Member, code: ErrorCode) -> Option<Rebalance> {
        if !matches!(
            code,
            ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID
        ) {
            return None;
        }
        (member.epoch, member.due_ns) = (JOIN_EPOCH, 0);
        Some(Rebalance::Lost)
    }
}
