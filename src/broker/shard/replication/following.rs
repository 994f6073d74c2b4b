//! A replica that follows another broker: what it has fetched goes into its log, and the fetcher hears how far that is.

use super::{Follower, ReplicaView, Replicator, Symptom};
use crate::io::Pieces;
use crate::log::{Cut, Misplaced};
use crate::mail::{Outbox, ReplicaNews};
use crate::metrics::Replicated;
use crate::mutation::bug::Bug;
use crate::replica::{EpochEnd, Marks, Position};
use crate::shard::data::{Leadership, PartitionSlot, Partitions};
use crate::shard::integrity::Step;
use crate::shard::upkeep::checkpoint_log_start;
use crate::store::{FetchFault, Origin};
use crate::types::{LeaderEpoch, Now, Offset, PartitionId};
use std::ops::Range;

/// A follower's log has gone on. Its leader is asked for more when nothing is on its way into it, nor onto the
/// disk where `flush.messages` demands that: the next fetch confirms these records. A pushed replica confirms each
/// advance of its end offset instead, after that sync.
pub(crate) fn follower_appended(partitions: &mut Partitions, slot: PartitionSlot) {
    let log = partitions.slot(slot).store.log();
    let confirmed = match Bug::PushConfirmedBeforeSync.is_planted() {
        true => log.log_end(),
        false => log.replica_end(),
    };
    if partitions.pushed.confirm(slot, confirmed) {
        return;
    }
    let partition = partitions.slot(slot);
    let log = partition.store.log();
    let follows = matches!(partition.leadership, Leadership::Following { .. });
    if follows
        && log.staged() == 0
        && log.replica_end() == log.log_end()
        && !partition.state.has_pending_role()
    {
        let Position {
            end, last_epoch, ..
        } = position(log);
        let id = partition.id;
        partitions.pushed.forget(id);
        partitions
            .env_mut()
            .replica_news
            .push(ReplicaNews::Appended {
                id,
                end,
                last_epoch,
            });
    }
}

/// What was fetched is not in the log.
pub(crate) fn follower_failed(partitions: &mut Partitions, slot: PartitionSlot) {
    // Earlier pushed records may still wait for their sync, so the replica cannot fetch from its log end yet.
    if partitions.pushed.get(slot).is_some() {
        return Follower { partitions }.return_to_fetch(slot);
    }
    let partition = partitions.slot(slot);
    let log = partition.store.log();
    // The same holds for the part of a response that was appended. The end of its sync has the next fetch sent.
    let awaits_sync = log.replica_end() < log.log_end() && !partition.store.is_offline();
    if !partition.leadership.leads() && !awaits_sync {
        let id = partition.id;
        partitions.env_mut().fail_fetch(id);
    }
}

/// A log that was cut is there again.
pub(crate) fn follower_moved(partitions: &mut Partitions, slot: PartitionSlot) {
    let partition = partitions.slot(slot);
    let position = position(partition.store.log());
    let id = partition.id;
    partitions.pushed.forget(id);
    partitions
        .env_mut()
        .replica_news
        .push(ReplicaNews::Moved { id, position });
}

impl Follower<'_> {
    /// Precedes [`Follower::append_fetched`] for the partitions of a response.
    pub(crate) fn prefetch_appends(&self, ids: impl ExactSizeIterator<Item = PartitionId>) {
        self.partitions.prefetch_appends(ids);
    }

    /// Appends what was fetched from the leader of that epoch.
    pub(crate) fn append_fetched(&mut self, now: Now, id: PartitionId, records: Pieces) {
        let crc = self.partitions.crc;
        let is_stopping = self.partitions.env().is_stopping();
        let serving = self.partitions.serving(id).ok();
        // A log that is closed, or about to be, takes nothing more.
        let Some((slot, partition)) = serving.filter(|_| !is_stopping) else {
            return self.partitions.env_mut().fail_fetch(id);
        };
        let epoch = partition.epoch;
        let origin = partition
            .mirror()
            .map_or(Origin::Cluster, |_| Origin::MirrorViaLeader);
        match partition
            .store
            .append_fetched_from(origin, records, epoch, crc, now)
        {
            Ok(fetched) => {
                let is_throttled = partition.config.fetched_throttled.contains(id.index);
                partition.work.add_fetched(fetched.bytes);
                self.partitions.note_staged(slot, fetched.bytes);
                let moves_here = self.partitions.env().image.partition(id.topic, id.index);
                let moves_here = moves_here.is_some_and(|(_, it)| {
                    it.adding.contains(&self.partitions.env().config.node_id)
                });
                self.partitions.metrics_mut().replicated(Replicated {
                    bytes: fetched.bytes,
                    bytes_for_moves: if moves_here { fetched.bytes } else { 0 },
                    bytes_throttled: if is_throttled { fetched.bytes } else { 0 },
                });
                follower_appended(self.partitions, slot);
            }
            Err(FetchFault::Misplaced(Misplaced { first, last, next }))
                if (Offset(0)..next).contains(&first) && last >= next =>
            {
                self.partitions
                    .env_mut()
                    .replica_news
                    .push(ReplicaNews::BeginsEarlier(id, first));
            }
            Err(fault) => {
                let directory = partition.store.directory().display();
                error!(%directory, "what the leader sent is not appended: {fault}");
                self.partitions.env_mut().fail_fetch(id);
            }
        }
    }

    /// The leader's marks hold for this follower, too.
    pub(crate) fn on_leader_marks(
        &mut self,
        now: Now,
        id: PartitionId,
        marks: Marks,
        out: &mut Outbox,
    ) {
        let Ok((slot, partition)) = self.partitions.serving(id) else {
            return;
        };
        if let Leadership::Following { high_watermark } = &mut partition.leadership {
            *high_watermark = marks.high_watermark;
            self.partitions.commit(now, slot, out);
        }
        let partition = self.partitions.slot(slot);
        let store = &mut partition.store;
        if marks.log_start > store.agreed_start().offset()
            && store.delete_before(marks.log_start, &mut out.operations) == Ok(true)
        {
            checkpoint_log_start(self.partitions, slot, out);
        }
    }
}

impl ReplicaView<'_> {
    /// Whether this broker fetches only so much a second of that partition and others.
    pub(crate) fn is_fetched_throttled(&self, id: PartitionId) -> bool {
        let partition = self.partitions.by_id(id);
        partition.is_some_and(|it| it.config.fetched_throttled.contains(id.index))
    }

    /// Bytes that the shard's followers have appended since the start.
    pub(crate) fn bytes_fetched(&self) -> u64 {
        self.partitions.metrics().all_replicated().bytes
    }

    /// The same for one of them.
    pub(crate) fn bytes_fetched_of(&self, id: PartitionId) -> u64 {
        (self.partitions.by_id(id)).map_or(0, |it| it.work.fetched_bytes)
    }

    /// Bytes of throttled partitions that were fetched since the start.
    pub(crate) fn bytes_fetched_throttled(&self) -> u64 {
        self.partitions.metrics().all_replicated().bytes_throttled
    }

    /// Where the records of that epoch, or of the next older one, end in the log here.
    pub(crate) fn epoch_end_here(&self, id: PartitionId, epoch: LeaderEpoch) -> EpochEnd {
        let log = self
            .partitions
            .by_id(id)
            .map(|partition| partition.store.log());
        let found = log.map(|log| log.epochs().end_offset_for(epoch, log.log_end()));
        let (epoch, end) = found.unwrap_or((LeaderEpoch::UNKNOWN, Offset::UNKNOWN));
        EpochEnd { epoch, end }
    }

    /// Where the log here stands.
    pub(crate) fn position_here(&self, id: PartitionId) -> Option<Position> {
        self.partitions.by_id(id).map(|it| position(it.store.log()))
    }

    /// The committed offsets that a truncation would remove, if no operator has given them up (`controller::uncompared`).
    pub(crate) fn protected_offsets(&self, id: PartitionId, from: Offset) -> Option<Range<Offset>> {
        let env = self.partitions.env();
        let (_, assigned) = env.newest_image.partition(id.topic, id.index)?;
        let log = self.partitions.by_id(id)?.store.log();
        let offsets = from.max(log.log_start())..log.high_watermark();
        (assigned.is_uncompared(env.config.node_id) && !offsets.is_empty()).then_some(offsets)
    }

    /// The highest log start offset that a follower may report. DeleteRecords waits for it, so it is not above unexpired
    /// records that the follower would restore, now or after a crash.
    pub(crate) fn durable_log_start(&self, id: PartitionId) -> Option<Offset> {
        let store = &self.partitions.by_id(id)?.store;
        let durable = store.durably_deleted_end();
        let in_doubt = store.agreed_start().unexpired_in_doubt();
        Some(in_doubt.map_or(durable, |offsets| offsets.start.min(durable)))
    }

    /// Whether only the leader's announcement or a copy, and no pending write, can raise [`ReplicaView::durable_log_start`].
    pub(crate) fn is_log_start_settled(&self, id: PartitionId) -> bool {
        self.partitions.by_id(id).is_some_and(|it| {
            let in_doubt = it.store.agreed_start().unexpired_in_doubt();
            in_doubt.is_some_and(|offsets| offsets.start <= it.store.durably_deleted_end())
        })
    }
}

impl Replicator<'_> {
    /// Does what a repair needs of the replica's role.
    pub(crate) fn continue_repair(&mut self, now: Now, step: Option<Step>, out: &mut Outbox) {
        match step {
            None => {}
            Some(Step::Report { slot, epoch }) => self.report_log(slot, epoch, None, out),
            Some(Step::Append { slot, batches }) => {
                let id = self.partitions.slot(slot).id;
                let partitions = &mut *self.partitions;
                Follower { partitions }.append_fetched(now, id, batches);
                self.take_turn_if_due(now, slot, out);
            }
            Some(Step::TakeRole { slot }) => self.take_turn_if_due(now, slot, out),
            Some(Step::SearchRemote { id }) => {
                let copier = &mut self.tiers.copier;
                copier.on_segments_changed(self.partitions, now, id);
            }
            Some(Step::Reopen { id, end }) => {
                // Behind the end nothing is cut, not even an epoch without records.
                let _ = self.truncate_log(id, Cut::From(end.plus(1)), out);
            }
            Some(Step::HandOver { slot }) => {
                let health = &mut self.service.health;
                health.on_symptom(self.partitions, now, slot, Symptom::Corrupt, out);
            }
        }
    }
}

/// Where a log stands, as a follower tells its leader.
pub(crate) fn position(log: &crate::log::Log) -> Position {
    Position {
        end: log.log_end(),
        last_epoch: log.last_fetched_epoch(),
        log_start: log.log_start(),
        high_watermark: log.high_watermark(),
    }
}
