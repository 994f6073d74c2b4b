//! A shard's data plane: its partitions, the metadata that they are served under, and the requests and tasks that
//! wait for them. Appends, reads and commits are in the files of those names.

use super::leader_channel::LeaderChannel;
use super::roster::Roster;
use super::slot_set::SlotSet;
use super::subscriptions::Subscription;
use super::verification::Verifications;
use super::{
    Gather, Outbox, Partition, Parts, Placement, Random, ReadResult, ReplicaNews, TopicOwners,
    Waiting, WhyRefused, fetch, stop,
};
use crate::config::BrokerConfig;
use crate::io::Token;
use crate::metadata::Image;
use crate::metrics::Logs;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::Task;
use crate::types::{Now, Offset, PartitionId, Places, Prefetch, ReturnTo, ShardId};
use crate::wire::ErrorCode;
use bytes::BytesMut;
use std::sync::Arc;

pub(super) struct Partitions {
    pub(super) id: ShardId,
    pub(super) shards: u16,
    pub(super) config: Arc<BrokerConfig>,
    pub(super) image: Arc<Image>,
    /// The offset of the last metadata record in it.
    pub(super) image_offset: Offset,
    /// The image that is being installed, or else `image`.
    pub(super) newest_image: Arc<Image>,
    /// Completed reads for coordinators that load their state, by partition and load.
    pub(super) internal_reads: Vec<((PartitionId, u64), ReadResult)>,
    pub(super) roster: Roster,
    pub(super) slots: Vec<Option<Partition>>,
    pub(super) free_slots: Vec<u32>,
    pub(super) placement: Placement,
    pub(super) recopies: super::cut::Recopies,
    /// What has become of partitions with several replicas.
    pub(super) replica_news: Vec<ReplicaNews>,
    /// When followers that may have fallen behind are looked for, microseconds.
    pub(super) followers_due_us: u64,
    /// Led partitions that have changed since the last ISR check, or had a deadline then.
    pub(super) isr_checks: SlotSet,
    pub(super) silence: super::silence::SilenceCheck,
    pub(super) waiting: SortedMap<u64, Waiting>,
    pub(super) tickets: u64,
    pub(super) leader_channel: LeaderChannel,
    pub(super) verifications: Verifications,
    pub(super) gathers: Places<Gather>,
    pub(super) watches: SortedMap<ReturnTo, fetch::Watch>,
    /// The fetch sessions of each slot.
    pub(super) subscriptions: Vec<Vec<Subscription>>,
    /// When producers that have not been heard of are forgotten next.
    pub(super) expire_us: u64,
    /// Partitions whose store has something to begin at the end of the round.
    pub(super) to_drive: Vec<u32>,
    /// Bytes that were given to stores since that was last begun.
    pub(super) gathered_bytes: u64,
    /// Partitions by when `flush.ms` has them flushed.
    pub(super) flushes: SortedSet<(u64, u32)>,
    /// Partitions by when a produce has waited for followers too long.
    pub(super) late_acks: SortedSet<(u64, u32)>,
    /// When shard 0 is to hear how far partitions with several replicas are committed.
    pub(super) high_watermarks_due_us: Option<u64>,
    /// Replicated partitions whose high watermark may differ from the checkpoint's.
    pub(super) uncheckpointed: SlotSet,
    pub(super) stopping: stop::Stopping,
    /// Log directories whose disk has failed, by index.
    pub(super) failed_dirs: SortedSet<usize>,
    pub(super) metrics: Logs,
    pub(super) prefetch: Prefetch,
    /// For the headers of batches, empty.
    pub(super) header_buffers: Vec<BytesMut>,
    /// For ids.
    pub(super) random: Random,
    /// The broker stops: clients that need it for longer look for another one.
    pub(super) is_leaving: bool,
}

impl Partitions {
    pub(super) fn new(
        id: ShardId,
        config: Arc<BrokerConfig>,
        (image, image_offset): (Arc<Image>, Offset),
        placement: Placement,
        seed: u64,
    ) -> Partitions {
        Partitions {
            id,
            shards: config.shards,
            roster: Roster::new(config.shards),
            config,
            newest_image: image.clone(),
            internal_reads: Vec::new(),
            image,
            image_offset,
            slots: Vec::new(),
            free_slots: Vec::new(),
            placement,
            recopies: Default::default(),
            replica_news: Vec::new(),
            followers_due_us: u64::MAX,
            waiting: SortedMap::new(),
            tickets: 0,
            leader_channel: LeaderChannel::default(),
            verifications: Verifications::default(),
            gathers: Places::default(),
            watches: SortedMap::new(),
            subscriptions: Vec::new(),
            isr_checks: SlotSet::default(),
            silence: Default::default(),
            uncheckpointed: SlotSet::default(),
            expire_us: 0,
            to_drive: Vec::new(),
            gathered_bytes: 0,
            flushes: SortedSet::new(),
            late_acks: SortedSet::new(),
            high_watermarks_due_us: None,
            stopping: stop::Stopping::No,
            failed_dirs: SortedSet::new(),
            metrics: Logs::default(),
            prefetch: |_, _| {},
            header_buffers: Vec::new(),
            random: Random::new(seed),
            is_leaving: false,
        }
    }

    /// The shard that owns a partition.
    pub(super) fn owner(&self, partition: PartitionId) -> ShardId {
        TopicOwners::new(&self.newest_image, partition.topic, self.shards).get(partition.index)
    }

    /// Begins the appends that have gathered.
    pub(super) fn drive(&mut self, now: Now, out: &mut Outbox) {
        self.gathered_bytes = 0;
        for slot in self.to_drive.drain(..) {
            // It may have been closed meanwhile.
            if let Some(Some(partition)) = self.slots.get_mut(slot as usize) {
                partition.is_to_drive = false;
                partition.store.drive(now, &mut out.operations);
            }
        }
    }

    pub(super) fn note_drive(&mut self, slot: u32) {
        let partition = self.slot(slot);
        if !partition.is_to_drive && partition.store.wants_drive() {
            partition.is_to_drive = true;
            self.to_drive.push(slot);
        }
    }

    /// Forgets producers that have been silent for too long.
    pub(super) fn expire_producers(&mut self, now: Now) {
        self.expire_us = now.monotonic_us + self.config.producer_id_expiration_check_ms * 1000;
        self.verifications
            .expire(now, self.config.producer_id_expiration_ms.unsigned_abs());
        for partition in self.slots.iter_mut().flatten() {
            partition.store.expire_producers(now);
        }
    }

    pub(super) fn find(&mut self, id: PartitionId) -> Option<(u32, &mut Partition)> {
        let slot = self.roster.get(id)?;
        let prefetch = self.prefetch;
        let partition = self.slot(slot);
        // Of thousands of partitions few are in the cache: all cache lines of this one are fetched at once.
        prefetch((&raw const *partition).cast(), size_of::<Partition>());
        Some((slot, partition))
    }

    /// The partition, if this shard has it and its log is there: its storage may have failed, or it may be cut.
    pub(super) fn serving(&mut self, id: PartitionId) -> Result<(u32, &mut Partition), ErrorCode> {
        let (slot, partition) = self.find(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        match partition.store.is_shut() {
            true if partition.store.is_offline() => Err(ErrorCode::KAFKA_STORAGE_ERROR),
            true => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            false => Ok((slot, partition)),
        }
    }

    /// The partition, if this broker leads it.
    pub(super) fn leading(&mut self, id: PartitionId) -> Result<(u32, &mut Partition), ErrorCode> {
        let (slot, partition) = self.serving(id)?;
        match partition.leadership.leads() {
            true => Ok((slot, partition)),
            false => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    pub(super) fn slot(&mut self, slot: u32) -> &mut Partition {
        self.slots[slot as usize]
            .as_mut()
            .expect("slots in use are filled")
    }

    pub(super) fn submit_task(&mut self, waiting: Waiting, task: Task, out: &mut Outbox) {
        self.tickets += 1;
        self.waiting.insert(self.tickets, waiting);
        out.operations.push((
            Token::Ticket(self.tickets),
            crate::io::Operation::Task(task),
        ));
    }

    pub(super) fn open_gather(&mut self, to: ReturnTo, missing: usize, parts: Parts) -> u64 {
        self.gathers.insert(Gather {
            to,
            missing,
            parts,
            record_errors: 0,
        })
    }

    /// Drops a batch's record errors once those of its request exceed their limit.
    #[cold]
    pub(super) fn limit_record_errors(&mut self, gather: u64, why: &mut WhyRefused) {
        let open = self
            .gathers
            .get_mut(gather)
            .expect("gathers stay until their last part");
        open.record_errors += why.records.len();
        if open.record_errors > crate::cost::REQUEST_RECORD_ERRORS_MAX {
            why.records = Vec::new();
        }
    }

    /// Adds one part, by `add`, and sends the answer when it was the last.
    pub(super) fn gather(&mut self, gather: u64, out: &mut Outbox, add: impl FnOnce(&mut Parts)) {
        let open = self
            .gathers
            .get_mut(gather)
            .expect("gathers stay until their last part");
        add(&mut open.parts);
        open.missing -= 1;
        if open.missing == 0 {
            let done = self.gathers.remove(gather).expect("just seen");
            out.answer(done.to, done.parts.into());
        }
    }
}
