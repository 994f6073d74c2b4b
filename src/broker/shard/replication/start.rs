//! A replica whose log starts after its agreed start (`log/agreed_start.rs`) gets the records in between back, or learns that
//! they are gone. A leader asks all other replicas, and a follower its leader. `cluster::starts` sends the requests.

use super::{ReplicaView, Replicator};
use crate::config::RetentionClock;
use crate::log::{Cut, NoSource, ReplicaRole, StartCause};
use crate::mail::{Outbox, ReplicaNews};
use crate::metadata::NO_LEADER;
use crate::replica::{StartFinding, StartInquiry, StartQuery};
use crate::shard::data::{PartitionSlot, Partitions};
use crate::shard::upkeep::applied_retention_rules;
use crate::store::Extension;
use crate::store::quarantine::Swap;
use crate::tiers::RemoteSegments;
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, Timestamp};
use millstream_remote::SegmentState;
use std::ops::Range;

/// What an inquiry is about. Its finding is void once that has changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct StartTicket {
    epoch: LeaderEpoch,
    offsets: Range<Offset>,
    is_tiered: bool,
}

/// A partition that has to be reviewed again.
#[derive(Default)]
pub(crate) struct StartReview {
    pub(crate) is_leader: bool,
    /// What to ask these running replicas now.
    pub(crate) inquiries: Vec<(NodeId, StartTicket, StartInquiry)>,
}

impl ReplicaView<'_> {
    /// All partitions whose start is in doubt.
    pub(crate) fn doubted_starts(&self) -> impl Iterator<Item = PartitionId> {
        let partitions = self.partitions.iter().map(|(_, partition)| partition);
        partitions
            .filter(|it| it.store.agreed_start().in_doubt().is_some())
            .map(|it| it.id)
    }
}

impl Replicator<'_> {
    /// Has a partition reviewed soon, if its start is in doubt.
    pub(crate) fn want_start_review(&mut self, id: PartitionId) {
        if self
            .partitions
            .by_id(id)
            .is_some_and(|it| it.store.agreed_start().in_doubt().is_some())
        {
            self.service.doubted_starts.push(id);
            let news = &mut self.partitions.env_mut().replica_news;
            news.push(ReplicaNews::LeaderRequests);
        }
    }

    #[inline]
    pub(crate) fn pop_start_review(&mut self) -> Option<PartitionId> {
        self.service.doubted_starts.pop()
    }

    /// Returns nothing if no answer is outstanding.
    pub(crate) fn review_start(
        &mut self,
        now: Now,
        id: PartitionId,
        out: &mut Outbox,
    ) -> Option<StartReview> {
        let slot = self.partitions.slot_of(id)?;
        let (partition, env) = self.partitions.slot_with_env(slot);
        let offsets = partition.store.agreed_start().in_doubt()?;
        let image = env.newest_image.clone();
        let (_, assigned) = image.partition(id.topic, id.index)?;
        if env.is_stopping() || partition.store.is_offline() || assigned.leader == NO_LEADER {
            return None;
        }
        let (me, start) = (env.config.node_id, partition.store.agreed_start());
        let (is_leader, cause) = (start.role() == ReplicaRole::Leader, start.cause());
        let mut review = StartReview {
            is_leader,
            inquiries: Vec::new(),
        };
        if !partition.state.is_serving() || partition.state.has_pending_role() {
            return Some(review);
        }

        let log = partition.store.log();
        let rules = applied_retention_rules(partition, env.config.retention_clock);
        let ages_by_records = matches!(env.config.retention_clock, RetentionClock::Records);
        // No other replica can check the log's size, or when this one has appended a record.
        let is_past_retention = rules.is_some_and(|rules| {
            u64::try_from(rules.bytes).is_ok_and(|bytes| log.size() >= bytes)
                || !ages_by_records && cause == Some(StartCause::Retention)
        });
        let is_tiered = log.is_tiered();
        let others = assigned
            .replicas
            .iter()
            .copied()
            .filter(|node| *node != me && !is_past_retention);
        let sources: Vec<(NodeId, bool)> = others
            .filter(|node| is_leader || *node == assigned.leader)
            .map(|node| {
                (
                    node,
                    image.broker(node).is_some_and(|broker| !broker.fenced),
                )
            })
            .collect();
        let unanswered = partition
            .store
            .update_agreed_start(&mut out.operations, |start| {
                start.review(now.monotonic_us, &sources)
            });
        let (epoch, wall) = (partition.epoch, env.expiry_time(now).wall);
        let remote = env.remote_segments(id).filter(|_| is_tiered);
        let inquiry = StartInquiry {
            query: StartQuery::LogStart,
            offsets: offsets.clone(),
            expired_before: rules
                .filter(|rules| ages_by_records && (0..wall.0).contains(&rules.ms))
                .map(|rules| Timestamp(wall.0 - rules.ms)),
            remote_start: remote.and_then(|remote| remote_start(remote, offsets.end)),
            needs_local: is_leader && cause == Some(StartCause::TieringEnded),
        };
        if !is_tiered || remote.is_some_and(|remote| remote.is_current_in(epoch)) {
            let ticket = StartTicket {
                epoch,
                offsets,
                is_tiered,
            };
            let running = unanswered.iter().filter(|(_, is_running)| *is_running);
            review.inquiries = running
                .map(|(node, _)| (*node, ticket.clone(), inquiry.clone()))
                .collect();
        }
        self.partitions.wake_readers(slot, out);
        (!unanswered.is_empty()).then_some(review)
    }

    pub(crate) fn on_start_finding(
        &mut self,
        id: PartitionId,
        ticket: &StartTicket,
        (source, finding): (NodeId, StartFinding),
        out: &mut Outbox,
    ) {
        let is_stopping = self.partitions.env().is_stopping();
        let Ok((_, partition)) = self.partitions.serving(id) else {
            return;
        };
        let (start, log) = (partition.store.agreed_start(), partition.store.log());
        if is_stopping
            || partition.state.has_pending_role()
            || (partition.epoch, log.is_tiered()) != (ticket.epoch, ticket.is_tiered)
            || start.in_doubt().as_ref() != Some(&ticket.offsets)
        {
            return;
        }
        let found = match finding {
            StartFinding::Deleted => Err(NoSource::Deleted),
            StartFinding::Expired => Err(NoSource::Expired),
            StartFinding::Lacks => Err(NoSource::Lacks),
            StartFinding::Refuses => Err(NoSource::Refuses),
            StartFinding::Remote(start) => Ok((start, None)),
            // Local segments cannot precede records that are only remote.
            StartFinding::Local { .. } if log.local_log_start() > log.log_start() => {
                Err(NoSource::Refuses)
            }
            StartFinding::Local { start, first_batch } => Ok((start, Some(first_batch))),
        };
        let (log_start, first_batch) = match found {
            Ok(found) => found,
            Err(answer) => {
                return partition
                    .store
                    .update_agreed_start(&mut out.operations, |start| {
                        start.note_answer(source, answer)
                    });
            }
        };
        let mut epochs = start.history(log);
        epochs.cut_before(log_start);
        let extension = Extension {
            log_start,
            first_batch,
            epochs,
            is_tiered: log.is_tiered(),
        };
        // After the end nothing is truncated, not even an epoch without records.
        let (cut, topic) = (
            Cut::From(log.next_offset().plus(1)),
            partition.topic.clone(),
        );
        // If the log is busy, the next review asks again.
        if self
            .begin_truncation(id, cut, Some(Swap::Extend(Box::new(extension))), out)
            .is_err()
        {
            return;
        }
        warn!(
            "restoring offsets {log_start} to {} of {topic}-{}: this replica starts after them, but broker {source} has them \
             and nothing has deleted them",
            ticket.offsets.end.0 - 1,
            id.index
        );
        // This stays only if the log fails to take the earlier start, and keeps it from being reopened again and again.
        if let Some((_, partition)) = self.partitions.find(id) {
            partition
                .store
                .update_agreed_start(&mut out.operations, |start| {
                    start.note_answer(source, NoSource::Refuses)
                });
        }
    }
}

/// Begins a leader epoch for the partition's agreed start.
pub(super) fn set_role(
    partitions: &mut Partitions,
    slot: PartitionSlot,
    role: ReplicaRole,
    out: &mut Outbox,
) {
    let store = &mut partitions.slot(slot).store;
    store.update_agreed_start(&mut out.operations, |start| start.set_role(role));
}

/// The offset from which finished segments reach `end` without a gap.
fn remote_start(remote: &RemoteSegments, end: Offset) -> Option<Offset> {
    let before = remote.iter().take_while(|it| it.start_offset < end);
    let mut run: Option<Range<Offset>> = None;
    for segment in before.filter(|it| it.state == SegmentState::CopyFinished) {
        let (first, next) = (segment.start_offset, segment.end_offset.plus(1));
        run = Some(match run {
            Some(run) if first <= run.end => run.start..run.end.max(next),
            _ => first..next,
        });
    }
    run.filter(|run| run.end >= end).map(|run| run.start)
}
