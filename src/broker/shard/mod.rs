//! A shard: owns partitions, answers what other shards and its own connections ask of them.
//!
//! One file per verb (`produce fetch offsets install stop`), each an `impl Shard`; what can be
//! decided without the machine sits below, in `log`, `batch`, `metadata`. Shard 0 also holds the
//! [`Controller`]: the metadata log and every change of it.
//!
//! The shard never waits. An ask whose answer needs the disk leaves a [`Gather`], which collects the
//! parts of the answer as completions bring them.

mod admin;
mod checkpoints;
mod commit;
mod compaction;
mod controller;
mod cut;
mod delete_records;
mod deprecated;
mod directories;
mod failure;
mod fetch;
mod flush;
mod group_load;
mod groups;
mod inspect;
mod install;
mod mail;
mod missing;
mod moves;
mod offsets;
mod opening;
mod produce;
mod published;
mod quarantine;
mod quorum;
mod quotas;
mod random;
mod replication;
mod report;
mod reserve;
mod retention;
mod roster;
mod settings;
mod snapshots;
mod standings;
mod stop;
mod strays;

pub use admin::{AdminAnswer, AdminAsk, Alteration, Change, TopicDeleted, TopicName};
pub use checkpoints::{
    CLEANED, Checkpoint, Checkpoints, CutLog, HIGH_WATERMARKS, HighWatermark, Known, LOG_STARTS,
    RECOVERY_POINTS,
};
pub use controller::{Controller, ControllerSeed};
pub use delete_records::DeletePart;
pub use directories::by_directory;
pub(crate) use fetch::replication_progress;
pub use inspect::{EpochEnd, EpochPart, InspectAsk, Inspected, LogSize, QuorumState, TimePart};
pub use install::{FoundPartition, Placement, emptiest, log_config, topic_config};
pub use mail::{
    Answer, Ask, ClosedLog, Elsewhere, Mail, OffsetPart, OffsetResult, ProduceAsk, ProducePart,
    Produced, ReadPart, ReadResult, ReplicaPart, Replicas, StopStep, WhyRefused,
};
pub use missing::{EMFILE, MissingPartition, advice, is_for_want_of_room};
pub use moves::MovePart;
pub(crate) use published::HISTORY_REJECTED;
pub use published::{LogAnswer, LogAsk, LogReader, ReaderProgress, SnapshotPart};
pub use quarantine::QuarantineEvent;
pub use quorum::{BrokerAnswer, BrokerAsk, alteration, alteration_answered};
pub use quotas::{Debit, Resource, Way};
pub use random::Random;
pub use replication::{ReplicaNews, address_of};
pub(crate) use reserve::Reserve;
pub use settings::{effective, judge};
pub use stop::LOCK;
pub use strays::FoundDirectory;
// Where an answer goes is vocabulary: the pure rooms carry it, too.
pub use crate::types::ReturnTo;

use crate::batch::TimeSampling;
use crate::config::{BrokerConfig, TopicConfig};
use crate::io::{Completion, Outcome, Token};
use crate::limits;
use crate::log::LogConfig;
use crate::metadata::{Image, LogPosition};
use crate::metrics::{Logs, Traffic};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{self, Store, Submissions, Task, TaskOutcome};
use crate::types::{
    Few, LeaderEpoch, Now, Offset, PartitionId, Places, Prefetch, ShardId, Timestamp,
};
use crate::wire::ErrorCode;
use bytes::BytesMut;
use roster::Roster;
use settings::Common;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

/// What a shard puts out: operations for the kernel, mail for shards (its own too).
#[derive(Debug, Default)]
pub struct Outbox {
    /// For the kernel.
    pub operations: Submissions,
    /// For shards, in order.
    pub mail: VecDeque<(ShardId, Mail)>,
}

/// One partition on its owner.
pub(crate) struct Partition {
    id: PartitionId,
    topic: Arc<str>,
    log_dir: usize,
    config: Arc<TopicConfig>,
    epoch: LeaderEpoch,
    store: Store,
    /// The replicas that must have a record before it is committed.
    leadership: commit::Leadership,
    /// The role that it takes up when nothing is on its way into its log.
    turn: Option<replication::Turn>,
    /// Produces whose batches are in the store.
    waiters: commit::Waiters,
    /// When the first of them has waited for followers too long, as `Shard::late_acks` has it.
    acks_due_us: Option<u64>,
    /// Batches on their way to the store, in order, while one of them is being converted.
    converting: VecDeque<produce::Converting>,
    /// Which compressed batches are looked into for their records' times.
    times: TimeSampling,
    /// Long polls to be woken when there is more.
    watchers: Vec<fetch::Watcher>,
    /// Look-ups that wait for a segment to be opened.
    awaiting_segment: Vec<fetch::LookUp>,
    /// Look-ups that wait for headers, by the store's operation.
    awaiting_headers: SortedMap<u32, fetch::LookUp>,
    /// When `flush.ms` will have passed since the first record that is not durable came.
    flush_due_us: Option<u64>,
    /// It stands among those that are driven at the end of the round.
    is_to_drive: bool,
    /// What it has taken and given since the start.
    traffic: Traffic,
    /// If it is one of `__consumer_offsets`.
    groups: Option<Box<groups::Groups>>,
    life: Life,
    /// A task has its files to itself: its log is being opened anew.
    is_being_opened: bool,
}

/// Where a partition is in its life on this shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Life {
    Serving,
    /// Some of its log is to go, and has not yet.
    Cutting(cut::Step),
    /// Its log is about to lie in another log directory.
    Moving(moves::Step),
    /// Its log is being closed for a clean stop.
    Closing,
    Closed,
    /// Deleted; its directory goes when nothing of it is in flight, and that install waits for it.
    Dying {
        install: u64,
    },
}

impl Partition {
    /// Whether nothing of it is queued or in flight.
    fn is_quiet(&self) -> bool {
        self.store.is_quiet() && self.converting.is_empty() && !self.is_being_opened
    }
}

/// What a ticket of the shard waits for.
enum Waiting {
    Offset(offsets::TimeLookUp),
    Sifted(fetch::Sifting),
    GroupBatches(PartitionId, u64),
    Time { gather: u64, index: u32 },
    Converted { slot: u32, number: u64 },
    Created(Box<install::Creation>),
    Loaded(Box<MissingPartition>),
    Reopened(u32),
    Copied,
    Placed { slot: u32, log_dir: usize },
    SetAside { install: u64, renamed: PathBuf },
    Quarantined(strays::AfterQuarantine),
    QuarantineSwept,
    Removed,
    Unlinked,
    Space(ReturnTo),
    MetadataSync,
    MetadataSnapshot(LogPosition, Timestamp),
    MetadataCut,
    MetadataReserve,
    Checkpoint(checkpoints::FileId),
    Farewell,
}

/// A shard's partitions and what waits for them.
pub struct Shard {
    id: ShardId,
    shards: u16,
    config: Arc<BrokerConfig>,
    image: Arc<Image>,
    /// The offset of the last metadata record in it.
    image_offset: Offset,
    partitions: Roster,
    slots: Vec<Option<Partition>>,
    free_slots: Vec<u32>,
    placement: Placement,
    /// On shard 0 of a broker that is its own controller.
    controller: Option<Controller>,
    /// Its epoch in a cluster with other controllers, -1 without one.
    broker_epoch: i64,
    /// What has become of partitions with several replicas.
    replica_news: Vec<ReplicaNews>,
    /// When followers that may have fallen behind are looked for, microseconds.
    followers_due_us: u64,
    checkpoints: Checkpoints,
    waiting: SortedMap<u64, Waiting>,
    tickets: u64,
    gathers: Places<Gather>,
    watches: SortedMap<ReturnTo, fetch::Watch>,
    installs: SortedMap<u64, install::Install>,
    missing: missing::Missing,
    opening: opening::Opening,
    moves: moves::Moves,
    deletions: delete_records::Deletions,
    /// Partitions whose directories the start has found, until the first image says which are this broker's.
    found: strays::Inventory,
    sweeper: quarantine::Sweeper,
    /// When producers that have not been heard of are forgotten next.
    expire_us: u64,
    retention: retention::Retention,
    /// What is being compacted, and when to go on.
    compaction: compaction::Turn,
    /// Partitions whose store has something to begin at the end of the round.
    to_drive: Vec<u32>,
    /// Bytes that were given to stores since that was last begun.
    gathered_bytes: u64,
    /// Partitions by when `flush.ms` has them flushed.
    flushes: SortedSet<(u64, u32)>,
    /// Partitions by when a produce has waited for followers too long.
    late_acks: SortedSet<(u64, u32)>,
    /// When shard 0 is to hear how far partitions with several replicas are committed.
    high_watermarks_due_us: Option<u64>,
    /// What the owners of quotas have used (shard 0).
    ledgers: quotas::Ledgers,
    stopping: stop::Stopping,
    stop_reports: stop::StopReports,
    /// What its partitions' topics have set.
    topic_configs: Common<TopicConfig>,
    /// What that means for its partitions' logs.
    log_configs: Common<LogConfig>,
    /// Log directories whose disk has failed, by index.
    failed_dirs: SortedSet<usize>,
    /// Why the broker cannot go on (shard 0).
    failure: Option<String>,
    metrics: Logs,
    prefetch: Prefetch,
    /// For the headers of batches, empty.
    header_buffers: Vec<BytesMut>,
    /// For ids.
    random: Random,
    /// Partitions whose groups are being loaded and can go on.
    group_loads: Vec<(PartitionId, u64)>,
    /// Changes of topics that no coordinator knows yet.
    topic_news: groups::TopicNews,
    /// Partitions by when their coordinator has something to do.
    group_timers: SortedSet<(u64, u32)>,
    /// How many members of groups the coordinators here hear of.
    group_members: usize,
    /// The broker stops: clients that need it for longer look for another one.
    is_leaving: bool,
}

/// An answer in the making.
struct Gather {
    to: ReturnTo,
    missing: usize,
    parts: Parts,
}

enum Parts {
    Produce(Few<(u32, Produced)>),
    Read(Few<(u32, ReadResult)>),
    Offsets(Few<(u32, OffsetResult)>),
    Times(Vec<(u32, Option<Timestamp>)>),
}

impl Shard {
    /// A shard with the partitions that the start found for it; the image comes with the offset of the
    /// last record in it, `seed` is all its randomness.
    pub fn new(
        id: ShardId,
        config: Arc<BrokerConfig>,
        (image, image_offset): (Arc<Image>, Offset),
        placement: Placement,
        controller: Option<Controller>,
        checkpoints: Checkpoints,
        seed: u64,
    ) -> Shard {
        let ledgers = quotas::Ledgers::new(&config);
        Shard {
            id,
            shards: config.shards,
            partitions: Roster::new(config.shards),
            config,
            image,
            image_offset,
            slots: Vec::new(),
            free_slots: Vec::new(),
            placement,
            controller,
            broker_epoch: -1,
            replica_news: Vec::new(),
            followers_due_us: u64::MAX,
            checkpoints,
            waiting: SortedMap::new(),
            tickets: 0,
            gathers: Places::default(),
            watches: SortedMap::new(),
            installs: SortedMap::new(),
            missing: missing::Missing::default(),
            opening: opening::Opening::default(),
            moves: moves::Moves::default(),
            deletions: delete_records::Deletions::default(),
            found: strays::Inventory::default(),
            sweeper: quarantine::Sweeper::default(),
            expire_us: 0,
            retention: retention::Retention::default(),
            compaction: compaction::Turn::default(),
            to_drive: Vec::new(),
            gathered_bytes: 0,
            flushes: SortedSet::new(),
            late_acks: SortedSet::new(),
            high_watermarks_due_us: None,
            ledgers,
            stopping: stop::Stopping::No,
            stop_reports: stop::StopReports::default(),
            topic_configs: Common::new(),
            log_configs: Common::new(),
            failed_dirs: SortedSet::new(),
            failure: None,
            metrics: Logs::default(),
            prefetch: |_, _| {},
            header_buffers: Vec::new(),
            random: Random::new(seed),
            group_loads: Vec::new(),
            topic_news: groups::TopicNews::default(),
            group_timers: SortedSet::new(),
            group_members: 0,
            is_leaving: false,
        }
    }

    /// Sets the function that brings memory into the processor's caches ahead of its use.
    pub fn prefetch_with(&mut self, prefetch: Prefetch) {
        self.prefetch = prefetch;
    }

    /// This shard's id.
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// The broker's configuration, dynamic settings included.
    pub fn config(&self) -> &Arc<BrokerConfig> {
        &self.config
    }

    /// The cluster as this shard knows it.
    pub fn image(&self) -> &Arc<Image> {
        &self.image
    }

    /// The offset of the last metadata record in [`Shard::image`].
    pub(crate) fn image_offset(&self) -> Offset {
        self.image_offset
    }

    /// The shard that owns a partition.
    pub fn owner(&self, partition: PartitionId) -> ShardId {
        owner_of(partition, self.shards)
    }

    /// When it wants [`Shard::handle_timeout`], microseconds on the monotonic clock.
    pub fn poll_timeout(&self) -> Option<u64> {
        [
            self.checkpoints.poll_timeout(),
            Some(self.expire_us),
            Some(self.followers_due_us),
            self.retention.poll_timeout(),
            self.compaction_due_us(),
            self.metadata_snapshot_due_us(),
            self.control_due_us(),
            self.missing.poll_timeout(),
            self.moves.poll_timeout(),
            self.deletions.poll_timeout(),
            self.sweeper.poll_timeout(),
            self.flushes.first().map(|(due_us, _)| *due_us),
            self.late_acks.first().map(|(due_us, _)| *due_us),
            self.high_watermarks_due_us,
            self.group_timers.first().map(|(due_us, _)| *due_us),
            (!self.group_loads.is_empty()).then_some(0),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Does what has become due.
    pub fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        self.write_checkpoints(now, out);
        if now.monotonic_us >= self.expire_us {
            let interval_us = self.config.producer_id_expiration_check_ms * 1000;
            self.expire_us = now.monotonic_us + interval_us;
            for partition in self.slots.iter_mut().flatten() {
                partition.store.expire_producers(now);
            }
        }
        self.flush_what_is_due(now, out);
        self.give_late_acks_up(now, out);
        self.answer_deletions(now, out);
        self.sweep_quarantine_if_due(now, out);
        self.control(now, out);
        if now.monotonic_us >= self.followers_due_us {
            self.look_after_followers(now, out);
        }
        self.tell_high_watermarks(now, out);
        self.do_what_is_due_of_groups(now, out);
        if self
            .retention
            .poll_timeout()
            .is_some_and(|due_us| now.monotonic_us >= due_us)
        {
            self.retain(now, out);
        }
        let due_us = self.missing.poll_timeout();
        if due_us.is_some_and(|due_us| now.monotonic_us >= due_us) {
            self.try_missing(now, out);
        }
        let due_us = self.moves.poll_timeout();
        if due_us.is_some_and(|due_us| now.monotonic_us >= due_us) {
            self.go_on_moving(now, out);
        }
        if self
            .metadata_snapshot_due_us()
            .is_some_and(|due_us| now.monotonic_us >= due_us)
        {
            self.snapshot_metadata(now, out);
        }
        if self
            .compaction_due_us()
            .is_some_and(|due_us| now.monotonic_us >= due_us)
        {
            self.compact(now, out);
        }
    }

    /// Takes one message.
    pub fn handle_mail(&mut self, now: Now, mail: Mail, out: &mut Outbox) {
        match mail {
            Mail::Ask { from, ask } => match ask {
                Ask::Produce(ask) => self.produce(now, from, ask, out),
                Ask::Read {
                    parts,
                    isolation,
                    replicas,
                } => self.read(from, parts, isolation, &replicas, out),
                Ask::Replicate { follower, parts } => {
                    self.read_replica(now, from, follower, parts, out);
                }
                Ask::Offsets { parts, isolation } => self.offsets(from, parts, isolation, out),
                Ask::DeleteRecords(parts, timeout_ms) => {
                    self.delete_records(now, from, parts, timeout_ms, out);
                }
                Ask::MoveReplicas(parts) => self.move_replicas(now, from, &parts, out),
                Ask::Group { partition, call } => {
                    self.group_call(now, from, partition, *call, out);
                }
                Ask::Charge(debits) => self.charge(now, from, &debits, out),
                Ask::ChargeReplicas { way, bytes, bound } => {
                    self.charge_replicas(now, from, way, (bytes, bound), out);
                }
                Ask::Inspect(ask) => self.inspect(from, ask, out),
                // The worker has the conversation with controllers: an ask that it did not look at comes back to it.
                Ask::MetadataLog(ask) => self.read_metadata_log(now, from, ask, None, out),
                Ask::ObserveMetadataLog(ask, reader) => {
                    self.read_metadata_log(now, from, ask, Some(*reader), out)
                }
                Ask::MetadataSnapshot(id, position) => {
                    self.read_metadata_snapshot(from, id, position, out);
                }
                ask @ (Ask::Forward { .. }
                | Ask::Admin(AdminAsk::ProducerId)
                | Ask::ChangeInSyncSet { .. }
                | Ask::NoteDirectory { .. }) => {
                    out.mail.push_back((self.id, Mail::Ask { from, ask }));
                }
                ask @ Ask::Admin(_) if self.controller.is_none() => {
                    out.mail.push_back((self.id, Mail::Ask { from, ask }));
                }
                Ask::Admin(ask) => self.admin(now, from, ask, out),
                Ask::ForgetStrays(change) => self.quarantine_strays(now, from, change, out),
                Ask::Install(change) => self.install(now, from, change, out),
            },
            Mail::Watch {
                from,
                isolation,
                seen,
                bytes,
            } => self.watch(from, isolation, seen, bytes, out),
            Mail::Quarantine(event) => self.sweeper.handle_event(event),
            Mail::Unwatch { from } => self.unwatch(from),
            Mail::LogDirFailed { log_dir, why } => self.log_dir_failed(log_dir, &why, out),
            Mail::Stop(step) => self.stop_step(now, step, out),
            Mail::Durable {
                log_dir,
                topic,
                partition,
                recovery_point,
            } => {
                self.note_durable(now, log_dir, topic, partition, recovery_point);
            }
            Mail::Cleaned {
                log_dir,
                topic,
                partition,
                cleaned,
            } => {
                self.note_cleaned(now, log_dir, topic, partition, cleaned);
            }
            Mail::Cut { from, log } => self.note_cut(from, &log, out),
            Mail::Checkpoint(mail) => self.handle_checkpoint_mail(now, *mail, out),
            Mail::Unreadable { file, why } => self.segment_unreadable(&file, &why, out),
            Mail::CutNoted { partition } => self.cut_noted(now, partition, out),
            Mail::Place { from, log } => self.note_place(now, from, *log, out),
            Mail::PlaceNoted {
                partition,
                is_written,
            } => self.place_noted(partition, is_written, out),
            Mail::HighWatermarks(marks) => self.note_high_watermarks(now, marks),
            // The worker passes it to the installer of images.
            Mail::Missing { .. } => {}
            Mail::LogStart {
                log_dir,
                topic,
                partition,
                log_start,
                first_segment,
            } => {
                let kept = (log_start > first_segment).then_some(log_start);
                self.note_log_start(now, log_dir, topic, partition, kept);
            }
            Mail::Answer { .. }
            | Mail::Moved { .. }
            | Mail::Connection { .. }
            | Mail::LeftListener { .. }
            | Mail::Left { .. } => unreachable!("connections are the worker's"),
        }
    }

    /// A round of events has been dealt with: what they brought together is begun together.
    pub fn end_round(&mut self, now: Now, out: &mut Outbox) {
        self.go_on_loading_groups(now, out);
        self.tell_groups_of_topics(now, out);
        self.drive(now, out);
    }

    /// Whether [`Shard::drive`] would find something to do.
    pub fn wants_drive(&self) -> bool {
        !self.to_drive.is_empty()
    }

    /// Whether the gathered record sets should be appended now: gathering saves calls while a call
    /// costs more than its bytes, and beyond that only takes buffers out of the cache.
    pub fn is_worth_a_write(&self) -> bool {
        self.gathered_bytes >= limits::GATHERED_BYTES_MAX
    }

    /// Begins the appends that have gathered.
    pub fn drive(&mut self, now: Now, out: &mut Outbox) {
        self.gathered_bytes = 0;
        for slot in self.to_drive.drain(..) {
            // It may have been closed meanwhile.
            if let Some(Some(partition)) = self.slots.get_mut(slot as usize) {
                partition.is_to_drive = false;
                partition.store.drive(now, &mut out.operations);
            }
        }
    }

    fn note_drive(&mut self, slot: u32) {
        let partition = self.slot(slot);
        if !partition.is_to_drive && partition.store.wants_drive() {
            partition.is_to_drive = true;
            self.to_drive.push(slot);
        }
    }

    /// Takes the end of one of its operations.
    pub fn handle_completion(
        &mut self,
        now: Now,
        completion: Completion<TaskOutcome>,
        out: &mut Outbox,
    ) {
        match completion.token {
            Token::Partition {
                slot: controller::SLOT,
                operation,
            } => {
                self.handle_metadata_store(now, operation, completion.outcome, out);
            }
            Token::Partition { slot, operation } => {
                if let Outcome::Appended { took_ns, .. } = &completion.outcome {
                    self.metrics.appended(*took_ns);
                }
                let partition = self.slots[slot as usize]
                    .as_mut()
                    .expect("slots outlive operations");
                let event =
                    partition
                        .store
                        .handle(operation, completion.outcome, &mut out.operations);
                self.note_drive(slot);
                self.mind_flush(slot, now);
                if let Some(event) = event {
                    self.handle_store_event(now, slot, event, out);
                }
                self.take_turn_if_due(now, slot, out);
                self.slot_is_quiet(slot, out);
            }
            Token::Ticket(ticket) => {
                let waiting = self
                    .waiting
                    .remove(&ticket)
                    .expect("tickets are answered once");
                let Outcome::Done(outcome) = completion.outcome else {
                    unreachable!("tickets of a shard are tasks");
                };
                match waiting {
                    Waiting::Offset(lookup) => self.offset_found(lookup, outcome, out),
                    Waiting::Sifted(sifting) => self.sifted(sifting, outcome, out),
                    Waiting::GroupBatches(id, number) => {
                        self.group_batches_read((id, number), outcome, out);
                    }
                    Waiting::Time { gather, index } => {
                        self.time_read(gather, index, outcome, out);
                    }
                    Waiting::Converted { slot, number } => {
                        self.converted(now, slot, number, outcome, out);
                        self.take_turn_if_due(now, slot, out);
                        self.slot_is_quiet(slot, out);
                    }
                    Waiting::Created(creation) => self.created(now, *creation, outcome, out),
                    Waiting::Loaded(partition) => self.loaded(now, *partition, outcome, out),
                    Waiting::Reopened(slot) => self.reopened(now, slot, outcome, out),
                    Waiting::Copied => self.copied(outcome, out),
                    Waiting::Placed { slot, log_dir } => {
                        self.placed(now, slot, log_dir, outcome, out);
                    }
                    Waiting::SetAside { install, renamed } => {
                        self.set_aside(install, renamed, outcome, out);
                    }
                    Waiting::Quarantined(next) => self.quarantined(next, outcome, out),
                    Waiting::QuarantineSwept => self.sweeper.handle_swept(now, outcome),
                    Waiting::Removed => self.removed(outcome),
                    Waiting::Unlinked => self.unlinked(outcome),
                    Waiting::Space(from) => self.space_measured(from, outcome, out),
                    Waiting::MetadataSync => self.metadata_synced(now, outcome, out),
                    Waiting::MetadataSnapshot(position, made) => {
                        self.metadata_snapshotted(now, (position, made), outcome, out);
                    }
                    Waiting::MetadataReserve => self.reserve_allocated(now, &outcome),
                    Waiting::MetadataCut => self.metadata_cut(outcome),
                    Waiting::Checkpoint(file) => self.checkpoint_written(now, file, outcome, out),
                    Waiting::Farewell => self.farewell_said(outcome, out),
                }
                self.report_closed(out);
            }
            token => unreachable!("{token:?} is not a shard's"),
        }
    }

    fn handle_store_event(&mut self, now: Now, slot: u32, event: store::Event, out: &mut Outbox) {
        match event {
            store::Event::Appended { .. } => {
                self.commit(now, slot, out);
                self.follower_appended(slot);
            }
            store::Event::AppendsFailed { why } => {
                self.retention.make_room(now);
                QuarantineEvent::WriteFailed.send(out);
                self.appends_failed(slot, &why, out);
                self.follower_failed(slot);
                self.hand_over(slot);
            }
            store::Event::Offline { why, disk } => self.partition_failed(slot, &why, disk, out),
            store::Event::Segment { base, failed } => {
                self.segment_opened(slot, base, failed, out);
            }
            store::Event::Headers { operation, bytes } => {
                self.headers_read(slot, operation, bytes, out);
            }
            store::Event::SegmentsDeleted { segments } => {
                self.segments_deleted(now, slot, segments, out);
            }
            store::Event::CompactionStepped { bytes } => {
                self.compaction_stepped(slot, bytes, out);
            }
            store::Event::CompactionEnded { cleaned } => {
                self.compaction_ended(now, slot, cleaned, out);
            }
            store::Event::Durable { to } => {
                self.durable(slot, to, out);
                self.commit(now, slot, out);
                if self.slot(slot).life == Life::Serving {
                    self.follower_appended(slot);
                }
            }
        }
    }

    // -- partitions

    fn find(&mut self, id: PartitionId) -> Option<(u32, &mut Partition)> {
        let slot = self.partitions.get(id)?;
        let prefetch = self.prefetch;
        let partition = self.slot(slot);
        // Of thousands of partitions few are in the cache: all cache lines of this one are fetched at once.
        prefetch((&raw const *partition).cast(), size_of::<Partition>());
        Some((slot, partition))
    }

    /// The partition, if this shard has it and its log is there: its storage may have failed, or it may be cut.
    fn serving(&mut self, id: PartitionId) -> Result<(u32, &mut Partition), ErrorCode> {
        let (slot, partition) = self.find(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        match partition.store.is_shut() {
            true if partition.store.is_offline() => Err(ErrorCode::KAFKA_STORAGE_ERROR),
            true => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            false => Ok((slot, partition)),
        }
    }

    /// The partition, if this broker leads it.
    fn leading(&mut self, id: PartitionId) -> Result<(u32, &mut Partition), ErrorCode> {
        let (slot, partition) = self.serving(id)?;
        match partition.leadership.leads() {
            true => Ok((slot, partition)),
            false => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    fn slot(&mut self, slot: u32) -> &mut Partition {
        self.slots[slot as usize]
            .as_mut()
            .expect("slots in use are filled")
    }

    // -- tickets and gathers

    fn submit_task(&mut self, waiting: Waiting, task: Task, out: &mut Outbox) {
        self.tickets += 1;
        self.waiting.insert(self.tickets, waiting);
        out.operations.push((
            Token::Ticket(self.tickets),
            crate::io::Operation::Task(task),
        ));
    }

    fn open_gather(&mut self, to: ReturnTo, missing: usize, parts: Parts) -> u64 {
        self.gathers.insert(Gather { to, missing, parts })
    }

    /// Adds one part, by `add`, and sends the answer when it was the last.
    fn gather(&mut self, gather: u64, out: &mut Outbox, add: impl FnOnce(&mut Parts)) {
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

impl From<Parts> for Answer {
    fn from(parts: Parts) -> Answer {
        match parts {
            Parts::Produce(parts) => Answer::Produce(parts),
            Parts::Read(parts) => Answer::Read(parts),
            Parts::Offsets(parts) => Answer::Offsets(parts),
            Parts::Times(parts) => Answer::Inspected(Inspected::Times(parts)),
        }
    }
}

impl Outbox {
    /// Sends an answer to the shard that asked.
    pub fn answer(&mut self, to: ReturnTo, answer: Answer) {
        self.mail.push_back((
            to.shard,
            Mail::Answer {
                desk: to.desk,
                ticket: to.ticket,
                answer,
            },
        ));
    }
}

/// The shard that owns a partition: `(hash(topic id) + partition) % shards` (DESIGN.md 4). The topic
/// id is random, so a few of its bits are hash enough; consecutive partitions lie on different
/// shards.
pub fn owner_of(partition: PartitionId, shards: u16) -> ShardId {
    let id = partition.topic.0;
    let hash = u32::from_be_bytes([id[12], id[13], id[14], id[15]]);
    let sum = u64::from(hash) + partition.index.0.unsigned_abs() as u64;
    ShardId((sum % u64::from(shards)) as u16)
}
