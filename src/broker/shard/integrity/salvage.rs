//! Combines damaged logs.
//!
//! Recovery truncates a log at its first corrupt batch and quarantines the rest. If that happens to every replica, none is
//! complete although each record may have an intact copy. So before the election a replica fetches its corrupt batches from
//! the others (`cluster::repairs`), and appends its quarantined ones again. Both go through a follower's append.
//!
//! The replica that is then elected goes on after the batches that none had intact, and only then begins to lead.
//!
//! A follower also turns to its quarantine when its leader's copy is corrupt. The leader then repairs itself from the follower.

use super::{Repairer, Step};
use crate::batch::Header;
use crate::config::Address;
use crate::io::Pieces;
use crate::log::Continuation;
use crate::mail::{Outbox, ReplicaNews};
use crate::mutation::bug::Bug;
use crate::shard::data::{Activity, Partition, PartitionSlot, Partitions, Turn};
use crate::sorted::SortedMap;
use crate::store::quarantine::{QuarantinedTail, ReadTails};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId};
use std::path::PathBuf;

/// The partitions that have `damaged` entries in quarantine. Each has a claim of [`Activity::Salvage`].
#[derive(Default)]
pub(crate) struct Salvages {
    partitions: SortedMap<PartitionId, Salvage>,
    /// Set only between a continuation and [`Salvages::take_step`].
    step: Option<Step>,
}

#[derive(Clone, Default)]
struct Salvage {
    tails: Vec<QuarantinedTail>,
    /// The leader epoch to which the other fields apply. It has no leader yet, or this replica is about to lead.
    epoch: Option<LeaderEpoch>,
    phase: Phase,
    /// The salvage has come to a batch that is not intact in the quarantine.
    has_lacked_batch: bool,
    /// It has left a gap in the active segment.
    has_skipped: bool,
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

impl Salvage {
    fn rewind(&mut self, may_skip_corrupt: bool) {
        for tail in &mut self.tails {
            tail.rewind(may_skip_corrupt);
        }
    }
}

impl Salvages {
    /// What the start has told this shard, for [`Salvages::inherit`].
    pub(crate) fn found(&self) -> Salvages {
        Salvages {
            partitions: self.partitions.clone(),
            step: None,
        }
    }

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
    pub(crate) fn interrupt(&mut self, id: PartitionId) {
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
    pub(crate) fn is_under_way(&self, id: PartitionId, epoch: LeaderEpoch) -> bool {
        matches!(self.phase(id, epoch), Phase::Reading | Phase::Appending(_))
    }

    /// Whether a replica that an unclean election has chosen still has batches to restore, whatever the leader epoch.
    pub(crate) fn is_unfinished(&self, id: PartitionId) -> bool {
        let salvage = self.partitions.get(&id);
        salvage.is_some_and(|it| it.has_lacked_batch && it.phase != Phase::Done)
    }

    pub(crate) fn is_fetching(&self, id: PartitionId, epoch: LeaderEpoch) -> bool {
        matches!(self.phase(id, epoch), Phase::Fetching(_))
    }

    /// Where the synced, committed records end that the quarantine has after the batch which the log lacks.
    pub(crate) fn synced_end(&self, id: PartitionId, epoch: LeaderEpoch) -> Offset {
        let salvage = self
            .partitions
            .get(&id)
            .filter(|_| self.is_fetching(id, epoch));
        let tails = salvage.into_iter().flat_map(|it| &it.tails);
        tails.map(|it| it.synced_end).max().unwrap_or(Offset(0))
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
            warn!(
                "restored offsets {first} to {last} of {topic}-{index} from the quarantine and other replicas"
            );
        }
    }

    /// The quarantine has batches that recovery has truncated from this partition's log.
    pub(crate) fn add_entry(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        entry: PathBuf,
    ) {
        if !Bug::TailNotSalvaged.is_planted() {
            let salvage = self.get_or_begin(partitions, id);
            salvage.tails.push(QuarantinedTail::new(entry));
            salvage.epoch = None;
        }
    }

    /// Looks in the quarantine for the next batches of a log that is at rest, and is leaderless or about to lead.
    pub(crate) fn resume(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let is_elected = is_elected(partition);
        let (id, epoch, log) = (partition.id, partition.epoch, partition.store.log());
        let (end, last_epoch) = (log.log_end(), log.last_fetched_epoch());
        let Some(salvage) = self.partitions.get_mut(&id).filter(|_| !env.is_stopping()) else {
            return;
        };
        if salvage.epoch.replace(epoch) != Some(epoch) {
            salvage.rewind(is_elected);
            salvage.unlogged_from = end;
        } else if salvage.phase == Phase::Appending(end) {
            error!(
                "failed to restore {}-{} from offset {end}: the rest stays in quarantine",
                partition.topic, id.index
            );
            return self.enter(partition, Phase::Done);
        }
        salvage.phase = Phase::Reading;
        let job = ReadTails {
            tails: salvage.tails.clone(),
            end,
            last_epoch,
            passes_gaps: may_pass_gaps(partition, now),
        };
        env.submit_in(
            partition.log_dir,
            job,
            out,
            move |salvages: &mut Salvages,
                  partitions: &mut Partitions,
                  now,
                  read,
                  out: &mut Outbox| {
                salvages.step = salvages.tails_read(partitions, now, id, (epoch, end), read, out);
            },
        );
    }

    /// What the continuation that has just run leaves to replication.
    pub(crate) fn take_step(&mut self) -> Option<Step> {
        self.step.take()
    }

    fn tails_read(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        (epoch, end): (LeaderEpoch, Offset),
        (tails, continuation): (Vec<QuarantinedTail>, Continuation),
        out: &mut Outbox,
    ) -> Option<Step> {
        let ((slot, partition), salvage) = partitions.find(id).zip(self.partitions.get_mut(&id))?;
        if (partition.epoch, partition.store.log().next_offset()) != (epoch, end)
            || salvage.epoch != Some(epoch)
            || salvage.phase == Phase::Done
        {
            return None;
        }
        salvage.tails = tails;
        let is_elected = is_elected(partition);
        // Recovery takes a gap before the last batch of an active segment for a corrupt base offset.
        if matches!(continuation, Continuation::Later | Continuation::None)
            && std::mem::take(&mut salvage.has_skipped)
            && partition.state.is_serving()
            && partition.store.log().active_segment().size > 0
        {
            partition.store.roll_soon(now, &mut out.operations);
        }
        match continuation {
            Continuation::Batches(batches) => return self.append(partitions, slot, &batches),
            Continuation::Corrected(batch) => {
                let (topic, index) = (&partition.topic, id.index);
                warn!(
                    "corrected a flipped bit in the batch at offset {end} of {topic}-{index}, which no replica has sent"
                );
                return self.append(partitions, slot, &batch);
            }
            Continuation::AfterCorrupt(batches) => {
                let next = Header::find(&batches).map_or(end, |it| it.base_offset);
                error!(
                    "gave up offsets {end} to {} of {}-{}, which are corrupt, and which no replica has sent: consumers skip them",
                    next.plus(-1),
                    partition.topic,
                    id.index
                );
                partition.store.repairs().add_lost_range(end..next);
                salvage.has_skipped = true;
                return self.append(partitions, slot, &batches);
            }
            Continuation::Later if is_elected => self.enter(partition, Phase::Done),
            Continuation::Later => {
                salvage.has_lacked_batch = true;
                self.enter(partition, Phase::Fetching(None));
                partitions.want_repair(id);
            }
            Continuation::None => {
                self.enter(partition, Phase::Done);
                self.forget(partitions, id);
            }
        }
        Some(match is_elected {
            true => Step::TakeRole { slot },
            false => Step::Report { slot, epoch },
        })
    }

    fn append(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        batches: &[u8],
    ) -> Option<Step> {
        let (partition, env) = partitions.slot_with_env(slot);
        if !is_elected(partition) {
            partition.state.set_pending_role(Turn::Report);
        }
        // A log that is being opened again takes its turn afterwards.
        if !partition.state.is_serving() || env.is_stopping() {
            // The cursor may be past a corrupt batch that the log still ends at.
            if is_elected(partition) {
                self.interrupt(partition.id);
            }
            return None;
        }
        self.enter(partition, Phase::Appending(partition.store.log().log_end()));
        Some(Step::Append {
            slot,
            batches: Pieces::from(batches),
        })
    }
}

fn is_elected(partition: &Partition) -> bool {
    matches!(partition.state.pending_role(), Some(Turn::Lead(_)))
}

/// Whether gaps are compaction's, and cannot have held a tombstone or marker that applies to this log's records.
fn may_pass_gaps(partition: &Partition, now: Now) -> bool {
    let config = &partition.config;
    config.cleanup_policy.compact
        && !partition
            .store
            .log()
            .may_be_older_than(config.delete_retention_ms, now.wall)
}

impl Repairer<'_> {
    /// The start has found a `damaged` entry in the quarantine.
    pub(crate) fn note_damaged_entry(&mut self, id: PartitionId, entry: PathBuf) {
        self.service.salvages.add_entry(self.partitions, id, entry);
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
            self.service.salvages.partitions.get_mut(&id),
        ) else {
            return;
        };
        let (partition, env) = self.partitions.slot_with_env(slot);
        let log = partition.store.log();
        let (end, last_epoch) = (log.log_end(), log.last_fetched_epoch());
        let place = (partition.epoch, end);
        if env.is_stopping() || salvage.refused_at.replace(place) == Some(place) {
            return;
        }
        salvage.rewind(false);
        let job = ReadTails {
            tails: salvage.tails.clone(),
            end,
            last_epoch,
            passes_gaps: false,
        };
        let then = move |salvages: &mut Salvages,
                         partitions: &mut Partitions,
                         _: Now,
                         (_, continuation): (Vec<QuarantinedTail>, Continuation),
                         _: &mut Outbox| {
            if let Continuation::Batches(batches) = continuation
                && let Some((slot, partition)) = partitions.find(id)
                && (partition.epoch, partition.store.log().next_offset()) == place
                && partition.state.is_serving()
                && !partition.state.has_pending_role()
                && !partition.leadership.leads()
            {
                warn!(
                    "restoring {}-{} from offset {end} out of the quarantine: the leader's copy is corrupt",
                    partition.topic, id.index
                );
                // The next fetch compares the logs again, and truncates what the leader does not have.
                partition
                    .state
                    .set_pending_role(Turn::Follow(leader, Some(address)));
                partitions
                    .env_mut()
                    .replica_news
                    .push(ReplicaNews::Unfollow(id));
                let batches = Pieces::from(&batches[..]);
                salvages.step = Some(Step::Append { slot, batches });
            }
        };
        env.submit_in(partition.log_dir, job, out, then);
    }

    /// Whether the log waits for batches from another replica.
    pub(crate) fn is_salvage_fetching(&self, id: PartitionId) -> bool {
        let partition = self.partitions.by_id(id);
        partition.is_some_and(|it| self.service.salvages.is_fetching(id, it.epoch))
    }

    /// What to fetch from that replica: the log's last batch, to compare the logs, and then the next.
    pub(crate) fn salvage_offset(&self, id: PartitionId, source: NodeId) -> Option<Offset> {
        let partition = self.partitions.by_id(id)?;
        let Phase::Fetching(matched) = self.service.salvages.phase(id, partition.epoch) else {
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
    ) -> (bool, Option<Step>) {
        let is_wanted = self.salvage_offset(id, source) == Some(offset);
        let Some((slot, partition)) = self.partitions.find(id).filter(|_| is_wanted) else {
            return (false, None);
        };
        let (log, first) = (partition.store.log(), Header::find(records));
        let (end, last_epoch) = (log.log_end(), log.last_fetched_epoch());
        // No batch can be appended in part, so the election must not wait for this log.
        if end == log.local_log_start() && first.is_some_and(|it| it.base_offset < end) {
            warn!(
                "cannot restore {}-{} from offset {end}, which lies within a batch: the rest stays in quarantine",
                partition.topic, id.index
            );
            self.service.salvages.enter(partition, Phase::Done);
            let epoch = partition.epoch;
            return (false, Some(Step::Report { slot, epoch }));
        }
        // The source verifies what it sends, so its gaps are compaction's.
        let passes_gaps = may_pass_gaps(partition, now);
        let reaches =
            |found: Offset, wanted: Offset| found == wanted || passes_gaps && found > wanted;
        let is_match = offset < end
            && first
                .is_some_and(|it| it.leader_epoch == last_epoch && reaches(it.next_offset(), end));
        let salvages = &mut self.service.salvages;
        salvages.enter(partition, Phase::Fetching(is_match.then_some(source)));
        // Only batches that continue the log can belong before the quarantined ones.
        let intact = crate::batch::scan(records).scan(end, |next, (at, header)| {
            let follows = reaches(
                header.base_offset,
                std::mem::replace(next, header.next_offset()),
            );
            let is_possible = (last_epoch..partition.epoch).contains(&header.leader_epoch)
                && first.is_some_and(|first| first.leader_epoch == header.leader_epoch);
            (follows && is_possible && header.crc_holds(&records[at..at + header.size()]))
                .then_some(at + header.size())
        });
        let length = intact.last().filter(|_| offset == end);
        let step =
            length.and_then(|length| salvages.append(self.partitions, slot, &records[..length]));
        (is_match, step)
    }
}
