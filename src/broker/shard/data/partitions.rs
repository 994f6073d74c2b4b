//! A shard's partitions by slot, and the state that their produces, fetches, journals and push links share.

use super::activities::Claims;
use super::fetch::{Subscriptions, Watches};
use super::flush::Flushes;
use super::journal::{Journals, Staging};
use super::leader_channel::LeaderChannel;
use super::open_segments::OpenSegments;
use super::partition::Partition;
use super::produce::{AnnouncedTopics, FirstSequences, SchemaIds, Switches, Traces, Verifications};
use super::producer_expiry::ProducerExpiry;
use super::push::{PushLinks, PushedReplicas};
use super::replica_timers::ReplicaTimers;
use super::responses::Responses;
use super::roster::Roster;
use super::spares::SpareHolders;
use super::turnover::{Turnover, TurnoverSubscribers};
use super::writers::Writers;
use crate::cost::count_step;
use crate::io::{Crc32c, File, Outcome, RetainedBuffers};
use crate::job::JobOutput;
use crate::limits::COPIED_APPEND_BYTES_MAX;
use crate::limits::SENDFILE_BYTES_MIN;
use crate::mail::{Outbox, PartitionRange};
use crate::metrics::Logs;
use crate::shard_env::ShardEnv;
use crate::sorted::SortedSet;
use crate::store::{Event, is_of_the_disk};
use crate::types::{LeaderEpoch, Now, PartitionId, PartitionIndex, Prefetch, TopicId};
use crate::wire::ErrorCode;
use millstream_formats::internal::extend_crc32c;
use std::io;
use std::sync::Arc;

/// A partition's index in its shard's table. It means nothing on another shard, and is reused once the partition has left.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct PartitionSlot(pub(crate) u32);

impl PartitionSlot {
    #[inline(always)]
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

pub(super) type Slots = [Option<Partition>];

/// [`Partitions::slot`] for a caller that borrows other fields too.
#[inline(always)]
pub(super) fn occupied(slots: &mut Slots, slot: PartitionSlot) -> &mut Partition {
    slots[slot.index()].as_mut().expect("a slot in use")
}

pub(crate) struct Partitions {
    pub(super) env: ShardEnv,
    pub(super) roster: Roster,
    pub(super) slots: Vec<Option<Partition>>,
    free_slots: Vec<PartitionSlot>,
    pub(super) claims: Claims,
    /// Partitions for which a job has ended in the running continuation.
    pub(super) woken: Vec<PartitionSlot>,
    /// Partitions whose store has something to begin at the end of the round.
    pub(super) to_drive: Vec<PartitionSlot>,
    pub(crate) writers: Writers,
    pub(crate) spare_holders: SpareHolders,
    pub(crate) open_segments: OpenSegments,
    /// Bytes that were given to stores since that was last begun.
    pub(super) gathered_bytes: u64,
    pub(crate) flushes: Flushes,
    pub(crate) journals: Journals,
    pub(crate) staging: Staging,
    /// Partitions by when a produce has waited for followers too long.
    pub(super) late_acks: SortedSet<(u64, PartitionSlot)>,
    pub(super) producer_expiry: ProducerExpiry,
    pub(super) responses: Responses,
    pub(crate) traces: Traces,
    pub(crate) verifications: Verifications,
    pub(crate) schema_ids: SchemaIds,
    pub(crate) switches: Switches,
    pub(super) leader_channel: LeaderChannel,
    pub(super) watches: Watches,
    pub(super) subscriptions: Subscriptions,
    /// Push replication as a leader, and as a follower.
    pub(crate) push_links: PushLinks,
    pub(crate) pushed: PushedReplicas,
    pub(super) replica_timers: ReplicaTimers,
    pub(super) announced: AnnouncedTopics,
    /// Partitions that have a new corrupt range, or still have one after a repair.
    pub(super) wanted_repairs: Vec<PartitionId>,
    pub(super) metrics: Logs,
    turnover: TurnoverSubscribers,
    pub(super) prefetch: Prefetch,
    /// For batches and journal pages, most of which are small.
    pub(crate) crc: Crc32c,
    retained: RetainedBuffers,
}

impl Partitions {
    pub(crate) fn new(env: ShardEnv) -> Partitions {
        Partitions {
            roster: Roster::new(),
            journals: Journals::new(&env),
            staging: Staging::off(),
            env,
            slots: Vec::new(),
            free_slots: Vec::new(),
            claims: Claims::default(),
            woken: Vec::new(),
            to_drive: Vec::new(),
            writers: Writers::default(),
            spare_holders: SpareHolders::default(),
            open_segments: OpenSegments::default(),
            gathered_bytes: 0,
            flushes: Flushes::default(),
            late_acks: SortedSet::new(),
            producer_expiry: ProducerExpiry::default(),
            responses: Responses::default(),
            traces: Traces::default(),
            verifications: Verifications::default(),
            schema_ids: SchemaIds::default(),
            switches: Switches::default(),
            leader_channel: LeaderChannel::default(),
            watches: Watches::default(),
            subscriptions: Subscriptions::default(),
            push_links: PushLinks::default(),
            pushed: PushedReplicas::default(),
            replica_timers: ReplicaTimers::default(),
            announced: AnnouncedTopics::default(),
            wanted_repairs: Vec::new(),
            metrics: Logs::default(),
            turnover: TurnoverSubscribers::default(),
            prefetch: |_, _| {},
            crc: extend_crc32c,
            retained: RetainedBuffers::default(),
        }
    }

    pub(crate) fn prefetch_with(&mut self, prefetch: Prefetch) {
        self.prefetch = prefetch;
    }

    pub(crate) fn set_crc(&mut self, crc: Crc32c) {
        self.crc = crc;
    }

    pub(crate) fn env(&self) -> &ShardEnv {
        &self.env
    }

    pub(crate) fn env_mut(&mut self) -> &mut ShardEnv {
        &mut self.env
    }

    pub(crate) fn metrics(&self) -> &Logs {
        &self.metrics
    }

    pub(crate) fn metrics_mut(&mut self) -> &mut Logs {
        &mut self.metrics
    }

    pub(crate) fn replica_timers(&self) -> &ReplicaTimers {
        &self.replica_timers
    }

    pub(crate) fn replica_timers_mut(&mut self) -> &mut ReplicaTimers {
        &mut self.replica_timers
    }

    pub(crate) fn leader_channel(&self) -> &LeaderChannel {
        &self.leader_channel
    }

    pub(crate) fn leader_channel_with_env(&mut self) -> (&mut LeaderChannel, &mut ShardEnv) {
        (&mut self.leader_channel, &mut self.env)
    }

    pub(crate) fn leader_channel_mut(&mut self) -> &mut LeaderChannel {
        &mut self.leader_channel
    }

    /// Puts a partition into a free slot, which `build` is told.
    pub(crate) fn insert(
        &mut self,
        build: impl FnOnce(PartitionSlot) -> Partition,
    ) -> PartitionSlot {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            PartitionSlot(self.slots.len() as u32 - 1)
        });
        let mut partition = build(slot);
        self.claims.apply(partition.id, &mut partition.state);
        self.roster.insert(partition.id, slot);
        self.turnover.notify([partition.id].into_iter());
        self.slots[slot.index()] = Some(partition);
        slot
    }

    /// Puts a partition that comes from another shard into a free slot.
    pub(crate) fn attach(
        &mut self,
        mut partition: Partition,
        first_sequences: FirstSequences,
    ) -> PartitionSlot {
        (partition.is_to_drive, partition.acks_due_us) = (false, None);
        let (flush_due_us, holds_spares) = (partition.flush_due_us, partition.store.holds_spares());
        let slot = self.insert(|slot| {
            partition.store.set_slot(slot.0);
            partition
        });
        if let Some(due_us) = flush_due_us {
            self.flushes.due.insert((due_us, slot));
        }
        if holds_spares {
            self.spare_holders.insert(slot);
        }
        for base in Vec::from_iter(self.slot(slot).store.open_segments()) {
            self.count_open_segment(slot, base);
        }
        self.verifications.restore(first_sequences);
        slot
    }

    /// No request finds the partition any more. It keeps its slot.
    pub(crate) fn unlist(&mut self, id: PartitionId) {
        self.roster.remove_one(id);
        self.turnover.notify([id].into_iter());
    }

    /// The same for all partitions of a topic. Returns their slots.
    pub(crate) fn unlist_topic(&mut self, topic: TopicId) -> Vec<PartitionSlot> {
        let slots = self.roster.remove(topic);
        let ids = slots.iter().filter_map(|slot| Some(self.get(*slot)?.id));
        self.turnover.notify(ids);
        slots
    }

    pub(crate) fn subscribe_to_turnover(&mut self) -> Turnover {
        self.turnover.subscribe()
    }

    pub(crate) fn remove(&mut self, slot: PartitionSlot, out: &mut Outbox) -> Partition {
        self.cancel_switch(slot, out);
        let partition = self.slots[slot.index()].take().expect("a slot in use");
        self.pushed.forget(partition.id);
        self.metrics.forget(partition.traffic);
        self.free_slots.push(slot);
        partition
    }

    /// Takes all partitions out, at the end of a shutdown.
    pub(crate) fn drain(&mut self, out: &mut Outbox) -> impl Iterator<Item = Partition> + use<> {
        for slot in self.all_slots() {
            self.cancel_switch(slot, out);
        }
        self.roster.clear();
        for partition in self.slots.iter().flatten() {
            self.pushed.forget(partition.id);
        }
        std::mem::take(&mut self.slots).into_iter().flatten()
    }

    /// The number of slots in use.
    pub(crate) fn count(&self) -> usize {
        self.slots.len() - self.free_slots.len()
    }

    /// The number of slots, vacant ones included.
    pub(crate) fn slot_count(&self) -> u32 {
        self.slots.len() as u32
    }

    /// Every slot, vacant ones included.
    pub(crate) fn all_slots(&self) -> impl Iterator<Item = PartitionSlot> + use<> {
        (0..self.slot_count())
            .map(PartitionSlot)
            .inspect(|_| count_step())
    }

    pub(crate) fn get(&self, slot: PartitionSlot) -> Option<&Partition> {
        self.slots.get(slot.index())?.as_ref()
    }

    pub(crate) fn get_mut(&mut self, slot: PartitionSlot) -> Option<&mut Partition> {
        self.slots.get_mut(slot.index())?.as_mut()
    }

    pub(crate) fn slot_of(&self, id: PartitionId) -> Option<PartitionSlot> {
        self.roster.get(id)
    }

    pub(crate) fn log_dir_of(&self, id: PartitionId) -> Option<usize> {
        Some(self.by_id(id)?.log_dir)
    }

    pub(crate) fn by_id(&self, id: PartitionId) -> Option<&Partition> {
        self.get(self.roster.get(id)?)
    }

    /// Every partition that has a slot, in the order of the slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (PartitionSlot, &Partition)> {
        self.all_slots()
            .zip(&self.slots)
            .filter_map(|(slot, partition)| Some((slot, partition.as_ref()?)))
    }

    /// [`Partitions::listed`] from this one on.
    pub(crate) fn listed_from(&self, first: PartitionId) -> impl Iterator<Item = &Partition> {
        let range = PartitionRange {
            start: first,
            end: None,
        };
        self.listed_in(range).map(|(_, partition)| partition)
    }

    /// [`Partitions::listed`] within that range.
    pub(crate) fn listed_in(
        &self,
        range: PartitionRange,
    ) -> impl Iterator<Item = (PartitionSlot, &Partition)> {
        let slots = self
            .roster
            .slots_from(range.start)
            .inspect(|_| count_step());
        let rest = slots.filter_map(|slot| Some((slot, self.get(slot)?)));
        rest.take_while(move |(_, partition)| range.contains(partition.id))
    }

    /// The partitions that requests find, in the order of their ids.
    pub(crate) fn listed(&self) -> impl Iterator<Item = (PartitionSlot, &Partition)> {
        self.roster
            .slots()
            .inspect(|_| count_step())
            .filter_map(|slot| Some((slot, self.get(slot)?)))
    }

    /// A topic's partitions from this one on, with their slots.
    pub(crate) fn of_topic(
        &self,
        topic: TopicId,
        first: PartitionIndex,
    ) -> impl Iterator<Item = (PartitionIndex, PartitionSlot)> {
        self.roster.of_topic(topic, first)
    }

    /// Begins the appends that have gathered, or else the commits: appends that complete at once join those.
    #[inline]
    pub(crate) fn drive(&mut self, now: Now, out: &mut Outbox) {
        self.gathered_bytes = 0;
        if !self.to_drive.is_empty() {
            self.drive_stores(now, out);
        } else if self.journals.is_due {
            self.journals
                .drive(&mut self.slots, &mut self.env, self.crc, now, out);
        }
    }

    #[inline(never)]
    fn drive_stores(&mut self, now: Now, out: &mut Outbox) {
        let prefetch = self.exceed_cache().then_some(self.prefetch);
        let (staging, env) = (&mut self.staging, &mut self.env);
        let should_stage = staging.should_stage(env, now, self.to_drive.len());
        for &slot in &self.to_drive {
            // It may have been closed meanwhile.
            if let Some(Some(partition)) = self.slots.get_mut(slot.index()) {
                partition.is_to_drive = false;
                if !(should_stage && staging.stage(env, now, slot, partition, prefetch, out)) {
                    let random = self.journals.is_on().then_some(&mut env.random);
                    partition
                        .store
                        .start_appends(now, random, &mut out.operations);
                }
                self.writers.insert(now, slot);
            }
        }
        self.to_drive.clear();
        if should_stage {
            staging.write_journals(now, out);
        }
    }

    /// The partitions that have written since the last call, with their estimated work in nanoseconds. Readers alone keep
    /// the shards of their connections busy, not the owner.
    pub(crate) fn take_work(&mut self) -> Vec<(PartitionId, u64)> {
        let slots = self.writers.unsampled.take();
        let work = slots.into_iter().filter_map(|slot| {
            let partition = self.get_mut(slot)?;
            Some((partition.id, partition.work.sample(&partition.traffic)))
        });
        work.collect()
    }

    pub(crate) fn note_drive(&mut self, slot: PartitionSlot) {
        if self.slot(slot).claim_drive() {
            self.to_drive.push(slot);
        }
    }

    pub(crate) fn find(&mut self, id: PartitionId) -> Option<(PartitionSlot, &mut Partition)> {
        self.find_inline(id)
    }

    #[inline(always)]
    pub(super) fn find_inline(
        &mut self,
        id: PartitionId,
    ) -> Option<(PartitionSlot, &mut Partition)> {
        let slot = self.roster.get(id)?;
        let (prefetch, is_cold) = (self.prefetch, self.exceed_cache());
        let partition = self.slot(slot);
        // Of thousands of partitions few are in the cache: all cache lines of this one are fetched at once.
        if is_cold {
            prefetch((&raw const *partition).cast(), size_of::<Partition>());
        }
        Some((slot, partition))
    }

    /// The partition, if this shard has it and its log is there: its storage may have failed, or it may be cut.
    pub(crate) fn serving(
        &mut self,
        id: PartitionId,
    ) -> Result<(PartitionSlot, &mut Partition), ErrorCode> {
        let (slot, partition) = self
            .find_inline(id)
            .ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        partition.check_open()?;
        Ok((slot, partition))
    }

    /// The partition, if this broker leads it.
    pub(crate) fn leading(
        &mut self,
        id: PartitionId,
    ) -> Result<(PartitionSlot, &mut Partition), ErrorCode> {
        let (slot, partition) = self.serving(id)?;
        match partition.leadership.leads() {
            true => Ok((slot, partition)),
            false => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    pub(crate) fn slot(&mut self, slot: PartitionSlot) -> &mut Partition {
        occupied(&mut self.slots, slot)
    }

    /// The partition's slot, if the client's leader epoch is ours (KIP-320).
    pub(crate) fn check_leader(
        &mut self,
        id: PartitionId,
        epoch: LeaderEpoch,
    ) -> Result<PartitionSlot, ErrorCode> {
        // As in Kafka the epoch comes first: a follower with outdated metadata may be the leader already.
        let (slot, partition) = self.serving(id)?;
        partition.check_epoch(epoch)?;
        match partition.leadership.leads() {
            true => Ok(slot),
            false => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    /// The same where a follower may answer, too.
    pub(crate) fn check_replica(
        &mut self,
        id: PartitionId,
        epoch: LeaderEpoch,
    ) -> Result<PartitionSlot, ErrorCode> {
        let (slot, partition) = self.serving(id)?;
        partition.check_epoch(epoch)?;
        Ok(slot)
    }

    pub(crate) fn slot_with_env(&mut self, slot: PartitionSlot) -> (&mut Partition, &mut ShardEnv) {
        (occupied(&mut self.slots, slot), &mut self.env)
    }

    pub(crate) fn producer_expiry_due_us(&self) -> Option<u64> {
        Some(self.producer_expiry.due_us)
    }

    pub(crate) fn wants_drive(&self) -> bool {
        !self.to_drive.is_empty() || self.journals.is_due
    }

    pub(crate) fn gathered_bytes(&self) -> u64 {
        self.gathered_bytes
    }

    /// A store has taken that many bytes.
    pub(crate) fn note_staged(&mut self, slot: PartitionSlot, bytes: u64) {
        self.note_drive(slot);
        self.gathered_bytes += bytes;
    }

    /// Passes the end of an operation to the partition's store.
    #[inline]
    pub(crate) fn on_completion(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        operation: u32,
        outcome: Outcome<JobOutput>,
        out: &mut Outbox,
    ) -> Option<Event> {
        let partition = self.slots[slot.index()]
            .as_mut()
            .expect("slots outlive operations");
        if let Outcome::Appended {
            pieces,
            result,
            took_ns,
        } = &outcome
        {
            self.metrics.appended(*took_ns);
            if (self.subscriptions.has_any(slot) || self.push_links.has_any(slot))
                && let Ok(written) = result
                && pieces.len() <= COPIED_APPEND_BYTES_MAX
                && let Some(copy) = partition.store.copy_append(pieces, *written).map(Arc::new)
            {
                self.subscriptions.share_append(slot, &copy);
                self.push_links.share_append(slot, &copy);
            }
        }
        let is_of_job = matches!(outcome, Outcome::Done(_));
        let is_large = matches!(&outcome, Outcome::Appended { pieces, .. } if pieces.len() >= SENDFILE_BYTES_MIN);
        let event = partition
            .store
            .on_completion(operation, outcome, &mut out.operations);
        if is_large {
            partition.store.count_retained(&mut self.retained);
        }
        if partition.needs_follow_up() {
            self.follow_up(now, slot, out);
        }
        if is_of_job {
            self.count_resources(slot);
        }
        event
    }

    /// Takes note of the disk space and the descriptor that a job has left to its store.
    #[inline(never)]
    fn count_resources(&mut self, slot: PartitionSlot) {
        let store = &mut occupied(&mut self.slots, slot).store;
        if store.holds_spares() {
            self.spare_holders.insert(slot);
        }
        if let Some(base) = store.take_opened_segment() {
            self.count_open_segment(slot, base);
        }
    }

    /// Begins what a completion has made due.
    pub(super) fn follow_up(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        let partition = occupied(&mut self.slots, slot);
        if partition.store.durability().has_awaited_flushes() {
            self.journals
                .advance_flushes(&mut self.env, slot, partition, out);
        }
        if partition.claim_drive() {
            self.to_drive.push(slot);
        }
        self.flushes.schedule(slot, partition, now);
    }

    /// A task could not read a partition's log.
    pub(crate) fn read_failed(&mut self, id: PartitionId, error: &io::Error, out: &mut Outbox) {
        if error.kind() == io::ErrorKind::NotFound
            && let Some(slot) = self.slot_of(id)
        {
            self.request_file_check(slot);
        }
        if is_of_the_disk(error)
            && let Some((_, partition)) = self.find(id)
        {
            let log_dir = partition.log_dir;
            self.env
                .tell_of_log_dir(log_dir, &format!("a read: {error}"), out);
        }
    }

    pub(crate) fn segment_unreadable(&self, file: &File, why: &str, out: &mut Outbox) {
        let mut partitions = self.slots.iter().flatten();
        if let Some(partition) = partitions.find(|partition| partition.store.has_open(file)) {
            self.env.tell_of_log_dir(partition.log_dir, why, out);
        }
    }
}
