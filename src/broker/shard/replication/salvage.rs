//! Combines damaged logs.
//!
//! Recovery truncates a log at its first corrupt batch and quarantines the rest. If that happens to every replica, none is
//! complete although each record may have an intact copy. So before the election a replica fetches its corrupt batches from
//! the others (`cluster::repairs`), and appends its quarantined ones again. Both go through a follower's append.
//!
//! A follower also turns to its quarantine when its leader's copy is corrupt. The leader then repairs itself from the follower.

use super::following::position;
use crate::batch::Header;
use crate::config::Address;
use crate::io::Pieces;
use crate::log::Continuation;
use crate::mail::{Outbox, ReplicaNews};
use crate::mutation::bug::Bug;
use crate::shard::Shard;
use crate::shard::data::{Activity, Partition, Partitions, Turn};
use crate::sorted::SortedMap;
use crate::store::quarantine::{QuarantinedTail, ReadTails};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId};
use std::path::PathBuf;

/// The partitions that have `damaged` entries in quarantine. Each has a claim of [`Activity::Salvage`].
#[derive(Clone, Default)]
pub(crate) struct Salvages {
    partitions: SortedMap<PartitionId, Salvage>,
}

#[derive(Clone, Default)]
struct Salvage {
    tails: Vec<QuarantinedTail>,
    /// The leaderless epoch to which the other fields apply.
    epoch: Option<LeaderEpoch>,
    phase: Phase,
    /// Where the log ended before the batches that have not been logged yet.
    unlogged_from: Offset,
    /// The leader epoch and the log end offset at which the leader last had corrupt records.
    refused_at: Option<(LeaderEpoch, Offset)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Reading,
    /// The log ended at that offset before the append.
    Appending(Offset),
    /// The next batch has to come from another replica. That one has just shown that it has this log's last batch.
    Fetching(Option<NodeId>),
    Done,
}

impl Salvages {
    /// Takes over what the start has told another shard.
    pub(crate) fn inherit(&mut self, partitions: &mut Partitions, found: Salvages) {
        for (id, salvage) in found.partitions {
            *self.get_or_begin(partitions, id) = salvage;
        }
    }

    fn get_or_begin(&mut self, partitions: &mut Partitions, id: PartitionId) -> &mut Salvage {
        self.partitions.entry(id).or_insert_with(|| {
            partitions.claim(id, Activity::Salvage);
            Salvage::default()
        })
    }

    pub(crate) fn forget(&mut self, partitions: &mut Partitions, id: PartitionId) {
        if self.partitions.remove(&id).is_some() {
            partitions.release(id, Activity::Salvage);
        }
    }

    /// The partition has a leader.
    pub(super) fn interrupt(&mut self, id: PartitionId) {
        if let Some(salvage) = self.partitions.get_mut(&id) {
            salvage.epoch = None;
        }
    }

    fn phase(&self, id: PartitionId, epoch: LeaderEpoch) -> Phase {
        match self.partitions.get(&id) {
            Some(salvage) if salvage.epoch == Some(epoch) => salvage.phase,
            Some(_) => Phase::Reading,
            None => Phase::Done,
        }
    }

    /// Whether the log may grow without another replica's help.
    pub(super) fn is_under_way(&self, id: PartitionId, epoch: LeaderEpoch) -> bool {
        matches!(self.phase(id, epoch), Phase::Reading | Phase::Appending(_))
    }

    pub(super) fn is_fetching(&self, id: PartitionId, epoch: LeaderEpoch) -> bool {
        matches!(self.phase(id, epoch), Phase::Fetching(_))
    }

    fn enter(&mut self, partition: &Partition, phase: Phase) {
        let Some(salvage) = self.partitions.get_mut(&partition.id) else {
            return;
        };
        salvage.phase = phase;
        let (first, end) = (salvage.unlogged_from, partition.store.log().log_end());
        if matches!(phase, Phase::Fetching(_) | Phase::Done) && first < end {
            salvage.unlogged_from = end;
            let (topic, index, last) = (&partition.topic, partition.id.index, end.0 - 1);
            tracing::warn!(
                "restored offsets {first} to {last} of {topic}-{index} from the quarantine and other replicas"
            );
        }
    }
}

impl Shard {
    pub(crate) fn note_damaged_entry(&mut self, id: PartitionId, entry: PathBuf) {
        if !Bug::TailNotSalvaged.is_planted() {
            let salvage = self
                .replication
                .salvages
                .get_or_begin(&mut self.partitions, id);
            salvage.tails.push(QuarantinedTail::new(entry));
            salvage.epoch = None;
        }
    }

    /// Looks in the quarantine for the next batches of a leaderless log that is at rest.
    pub(super) fn continue_salvage(&mut self, slot: u32, out: &mut Outbox) {
        let (partition, env) = self.partitions.slot_with_env(slot);
        let (id, epoch, log) = (
            partition.id,
            partition.epoch,
            position(partition.store.log()),
        );
        let salvages = &mut self.replication.salvages;
        let Some(salvage) = salvages
            .partitions
            .get_mut(&id)
            .filter(|_| !env.is_stopping())
        else {
            return;
        };
        if salvage.epoch.replace(epoch) != Some(epoch) {
            salvage.tails.iter_mut().for_each(QuarantinedTail::rewind);
            salvage.unlogged_from = log.end;
        } else if salvage.phase == Phase::Appending(log.end) {
            tracing::error!(
                "failed to restore {}-{} from offset {}: the rest stays in quarantine",
                partition.topic,
                id.index,
                log.end
            );
            return salvages.enter(partition, Phase::Done);
        }
        salvage.phase = Phase::Reading;
        let job = ReadTails {
            tails: salvage.tails.clone(),
            end: log.end,
            last_epoch: log.last_epoch,
        };
        env.submit_in(
            partition.log_dir,
            job,
            out,
            move |shard: &mut Shard, _: &mut (), now, read, out: &mut Outbox| {
                shard.tails_read(now, id, (epoch, log.end), read, out);
            },
        );
    }

    fn tails_read(
        &mut self,
        now: Now,
        id: PartitionId,
        (epoch, end): (LeaderEpoch, Offset),
        (tails, continuation): (Vec<QuarantinedTail>, Continuation),
        out: &mut Outbox,
    ) {
        let salvages = &mut self.replication.salvages;
        let (Some((slot, partition)), Some(salvage)) =
            (self.partitions.find(id), salvages.partitions.get_mut(&id))
        else {
            return;
        };
        if (partition.epoch, partition.store.log().next_offset()) != (epoch, end)
            || salvage.epoch != Some(epoch)
        {
            return;
        }
        salvage.tails = tails;
        match continuation {
            Continuation::Batches(batches) => {
                return self.append_salvaged(now, slot, Pieces::from(&batches[..]), out);
            }
            Continuation::Later => {
                salvages.enter(partition, Phase::Fetching(None));
                self.partitions.want_repair(id);
            }
            Continuation::None => {
                salvages.enter(partition, Phase::Done);
                salvages.forget(&mut self.partitions, id);
            }
        }
        self.report_log(slot, epoch, None, out);
    }

    fn append_salvaged(&mut self, now: Now, slot: u32, batches: Pieces, out: &mut Outbox) {
        let is_stopping = self.partitions.env().is_stopping();
        let partition = self.partitions.slot(slot);
        partition.state.set_pending_role(Turn::Report);
        // A log that is being opened again takes its turn afterwards.
        if partition.state.is_serving() && !is_stopping {
            let (id, end) = (partition.id, partition.store.log().log_end());
            self.replication
                .salvages
                .enter(partition, Phase::Appending(end));
            self.append_fetched(now, id, batches);
            self.take_turn_if_due(now, slot, out);
        }
    }

    /// The leader cannot send the records at this follower's log end offset, because they are corrupt.
    pub(crate) fn salvage_for_leader(
        &mut self,
        id: PartitionId,
        leader: NodeId,
        address: Address,
        out: &mut Outbox,
    ) {
        let (Some(slot), Some(salvage)) = (
            self.partitions.slot_of(id),
            self.replication.salvages.partitions.get_mut(&id),
        ) else {
            return;
        };
        let (partition, env) = self.partitions.slot_with_env(slot);
        let log = position(partition.store.log());
        let place = (partition.epoch, log.end);
        if env.is_stopping() || salvage.refused_at.replace(place) == Some(place) {
            return;
        }
        salvage.tails.iter_mut().for_each(QuarantinedTail::rewind);
        let job = ReadTails {
            tails: salvage.tails.clone(),
            end: log.end,
            last_epoch: log.last_epoch,
        };
        env.submit_in(partition.log_dir, job, out, move |shard: &mut Shard, _: &mut (), now, (_, continuation), out: &mut Outbox| {
            if let Continuation::Batches(batches) = continuation
                && let Some((slot, partition)) = shard.partitions.find(id)
                && (partition.epoch, partition.store.log().next_offset()) == place
                && partition.state.is_serving()
                && !partition.state.has_pending_role()
                && !partition.leadership.leads()
            {
                tracing::warn!("restoring {}-{} from offset {} out of the quarantine: the leader's copy is corrupt", partition.topic, id.index, log.end);
                // The next fetch compares the logs again, and truncates what the leader does not have.
                partition.state.set_pending_role(Turn::Follow(leader, Some(address)));
                shard.partitions.env_mut().replica_news.push(ReplicaNews::Unfollow(id));
                shard.append_fetched(now, id, Pieces::from(&batches[..]));
                shard.take_turn_if_due(now, slot, out);
            }
        });
    }

    /// Whether the log waits for batches from another replica.
    pub(crate) fn is_salvage_fetching(&self, id: PartitionId) -> bool {
        self.partitions
            .by_id(id)
            .is_some_and(|it| self.replication.salvages.is_fetching(id, it.epoch))
    }

    /// What to fetch from that replica: the log's last batch, to compare the logs, and then the next.
    pub(crate) fn salvage_offset(&self, id: PartitionId, source: NodeId) -> Option<Offset> {
        let partition = self.partitions.by_id(id)?;
        let Phase::Fetching(matched) = self.replication.salvages.phase(id, partition.epoch) else {
            return None;
        };
        let log = partition.store.log();
        Some(
            Offset(log.log_end().0 - i64::from(matched != Some(source))).max(log.local_log_start()),
        )
    }

    /// Takes a replica's records from that offset on. Returns whether it is to be asked again at once.
    pub(crate) fn salvage_fetched(
        &mut self,
        now: Now,
        id: PartitionId,
        (source, offset): (NodeId, Offset),
        records: &[u8],
        out: &mut Outbox,
    ) -> bool {
        let is_wanted = self.salvage_offset(id, source) == Some(offset);
        let Some((slot, partition)) = self.partitions.find(id).filter(|_| is_wanted) else {
            return false;
        };
        let (log, first) = (position(partition.store.log()), Header::find(records));
        let is_match = offset < log.end
            && first
                .is_some_and(|it| (it.next_offset(), it.leader_epoch) == (log.end, log.last_epoch));
        self.replication
            .salvages
            .enter(partition, Phase::Fetching(is_match.then_some(source)));
        // Only batches that continue the log without a gap can belong before the quarantined ones.
        let intact = crate::batch::scan(records).scan(log.end, |next, (at, header)| {
            let follows = std::mem::replace(next, header.next_offset()) == header.base_offset;
            let is_possible = (log.last_epoch..partition.epoch).contains(&header.leader_epoch)
                && first.is_some_and(|first| first.leader_epoch == header.leader_epoch);
            (follows && is_possible && header.crc_holds(&records[at..at + header.size()]))
                .then_some(at + header.size())
        });
        if let Some(length) = intact.last().filter(|_| offset == log.end) {
            self.append_salvaged(now, slot, Pieces::from(&records[..length]), out);
        }
        is_match
    }
}
