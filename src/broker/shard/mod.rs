//! A shard: owns partitions, answers what other shards and its own connections ask of them.
//!
//! [`Partitions`] is the data plane. The group coordinators, retention, the cleaner, moves between log directories,
//! DeleteRecords and the [`ControlPlane`] each own their state and borrow it; it calls none of them. [`Shard`] routes
//! events to these parts, and runs what involves several: installing an image, changing roles, truncating, stopping.
//!
//! The shard never waits. An ask whose answer needs the disk leaves a [`Gather`], which collects the
//! parts of the answer as completions bring them.

mod acceptor;
mod active;
mod admin;
mod assignment;
mod checkpoints;
mod commit;
mod compaction;
mod control;
mod controller;
mod cut;
mod delete_records;
mod deprecated;
mod diagnostics;
mod directories;
mod failure;
mod feed;
mod fetch;
mod flush;
mod groups;
mod inspect;
mod install;
mod leader_channel;
mod leadership;
mod mail;
mod markers;
mod missing;
mod moves;
mod offsets;
mod opening;
mod partitions;
mod preferred_dirs;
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
mod runtime;
mod settings;
mod shared_limits;
mod shortage;
mod silence;
mod slot_set;
mod snapshots;
mod standings;
mod stop;
mod strays;
mod subscriptions;
mod timers;
mod transactions;
mod txn_offsets;
mod verification;
mod voter;

pub use admin::{AdminAnswer, AdminAsk, Alteration, Change, TopicDeleted, TopicName};
pub(crate) use assignment::{ShardAssigner, TopicOwners, data_shards};
pub use checkpoints::{
    CLEANED, Checkpoint, Checkpoints, CutLog, HIGH_WATERMARKS, HighWatermark, Known, LOG_STARTS,
    RECOVERY_POINTS,
};
pub use controller::{Controller, ControllerSeed};
pub use delete_records::DeletePart;
pub use directories::by_directory;
pub(crate) use feed::{FetchParams, PartitionChange, SessionFeed};
pub use fetch::in_epoch;
pub(crate) use fetch::replication_progress;
pub use inspect::{EpochEnd, EpochPart, InspectAsk, Inspected, LogSize, QuorumState, TimePart};
pub use install::{FoundPartition, Placement, emptiest, log_config, topic_config};
pub(crate) use leader_channel::{LeaderRequest, Payload, RequestKind};
pub use mail::{
    Answer, Ask, ClosedLog, Elsewhere, Mail, OffsetPart, OffsetResult, ProduceAsk, ProducePart,
    Produced, ReadPart, ReadResult, ReplicaPart, Replicas, StopStep, WhyRefused,
};
pub use markers::MarkerPart;
pub use missing::{EMFILE, MissingPartition, advice, is_for_want_of_room};
pub use moves::MovePart;
pub(crate) use opening::LogCounts;
pub(crate) use preferred_dirs::PreferredDirs;
pub(crate) use published::HISTORY_REJECTED;
pub use published::{LogAnswer, LogAsk, LogReader, ReaderProgress, SnapshotPart};
pub use quarantine::QuarantineEvent;
pub(crate) use quorum::alteration_result;
pub use quorum::{BrokerAnswer, BrokerAsk, alteration, alteration_answered};
pub use quotas::{Debit, Resource, Way};
pub use random::Random;
pub use replication::{ReplicaNews, address_of};
pub(crate) use reserve::Reserve;
pub use settings::{effective, judge};
pub(crate) use shared_limits::SharedLimits;
pub use stop::LOCK;
pub use strays::FoundDirectory;
pub(crate) use subscriptions::SessionRead;
pub(crate) use verification::transactional_header;
pub(crate) use voter::{Pulse, PulseSource, QuorumAnswer, QuorumAsk, QuorumView, VoterHost};
// Where an answer goes is vocabulary: the pure rooms carry it, too.
pub use crate::types::ReturnTo;

use crate::batch::TimeSampling;
use crate::config::{BrokerConfig, TopicConfig};
use crate::io::{Completion, Outcome, Token};
use crate::limits;
use crate::log::LogConfig;
use crate::metadata::Image;
use crate::metrics::Traffic;
use crate::sorted::SortedMap;
use crate::store::{self, Store, Submissions, TaskOutcome};
use crate::types::{Few, LeaderEpoch, Now, Offset, PartitionId, Prefetch, ShardId, Timestamp};
use control::{ControlMessage, ControlPlane, ControlTask};
use partitions::Partitions;
use runtime::Coordinators;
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
    /// While this broker leads a partition of `__consumer_offsets` or `__transaction_state`.
    groups: Option<Box<runtime::Runtime>>,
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
    CopyDiscarded(Box<moves::DiscardedCopy>),
    Placed { slot: u32, log_dir: usize },
    SetAside { install: u64, renamed: PathBuf },
    Quarantined(strays::AfterQuarantine),
    Removed,
    Unlinked,
    Space(ReturnTo),
    Control(ControlTask),
}

/// A shard's partitions and what waits for them.
pub struct Shard {
    partitions: Partitions,
    control: ControlPlane,
    quotas: quotas::Quotas,
    coordinators: Coordinators,
    retention: retention::Retention,
    cleaner: compaction::Cleaner,
    moves: moves::Moves,
    preferred_dirs: PreferredDirs,
    handovers: directories::Handovers,
    deletions: delete_records::Deletions,
    installs: SortedMap<u64, install::Install>,
    missing: missing::Missing,
    opening: opening::Opening,
    /// Partitions whose directories the start has found, until the first image says which are this broker's.
    found: strays::Inventory,
    /// What its partitions' topics have set.
    topic_configs: Common<TopicConfig>,
    /// What that means for its partitions' logs.
    log_configs: Common<LogConfig>,
}

/// An answer in the making.
struct Gather {
    to: ReturnTo,
    missing: usize,
    parts: Parts,
    /// The rejected records that its parts name.
    record_errors: usize,
}

enum Parts {
    Produce(Few<(u32, Produced)>),
    Markers(Vec<(u32, crate::wire::ErrorCode)>),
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
        Shard {
            quotas: quotas::Quotas::new(&config),
            control: ControlPlane::new(&config, controller, checkpoints),
            partitions: Partitions::new(id, config, (image, image_offset), placement, seed),
            coordinators: Coordinators::default(),
            retention: retention::Retention::default(),
            cleaner: compaction::Cleaner::default(),
            moves: moves::Moves::default(),
            preferred_dirs: PreferredDirs::default(),
            handovers: directories::Handovers::default(),
            deletions: delete_records::Deletions::default(),
            installs: SortedMap::new(),
            missing: missing::Missing::default(),
            opening: opening::Opening::default(),
            found: strays::Inventory::default(),
            topic_configs: Common::new(),
            log_configs: Common::new(),
        }
    }

    /// Sets the function that brings memory into the processor's caches ahead of its use.
    pub fn prefetch_with(&mut self, prefetch: Prefetch) {
        self.partitions.prefetch = prefetch;
    }

    /// This shard's id.
    pub fn id(&self) -> ShardId {
        self.partitions.id
    }

    /// The broker's configuration, dynamic settings included.
    pub fn config(&self) -> &Arc<BrokerConfig> {
        &self.partitions.config
    }

    /// The cluster as this shard knows it.
    pub fn image(&self) -> &Arc<Image> {
        &self.partitions.image
    }

    /// The offset of the last metadata record in [`Shard::image`].
    pub(crate) fn image_offset(&self) -> Offset {
        self.partitions.image_offset
    }

    /// The shard that owns a partition.
    pub fn owner(&self, partition: PartitionId) -> ShardId {
        self.partitions.owner(partition)
    }

    /// Handles a request from any shard.
    pub(crate) fn handle_ask(&mut self, now: Now, from: ReturnTo, ask: Ask, out: &mut Outbox) {
        match ask {
            Ask::Produce(ask) => self.partitions.produce(now, from, ask, out),
            Ask::TransactionalProduce(id, ask) => self
                .partitions
                .produce_transactional(now, from, &id, *ask, out),
            Ask::WriteMarkers(parts) => self.partitions.write_markers(now, from, &parts, out),
            Ask::Read {
                parts,
                isolation,
                replicas,
            } => self.partitions.read(from, parts, isolation, &replicas, out),
            Ask::Replicate { follower, parts } => {
                self.partitions
                    .read_replica(now, from, follower, parts, out);
            }
            Ask::ReadSession(read) => self.partitions.read_session(now, from, read, out),
            Ask::Offsets { parts, isolation } => {
                self.partitions.offsets(from, parts, isolation, out)
            }
            Ask::DeleteRecords(parts, timeout_ms) => {
                self.deletions.delete_records(
                    &mut self.partitions,
                    now,
                    from,
                    parts,
                    timeout_ms,
                    out,
                );
            }
            Ask::MoveReplicas(parts) => self.move_replicas(now, from, &parts, out),
            Ask::Transaction { partition, call } => {
                self.coordinators.transaction_call(
                    &mut self.partitions,
                    now,
                    from,
                    partition,
                    *call,
                    out,
                );
            }
            Ask::ListTransactions(filter) => {
                out.answer(from, self.partitions.list_transactions(&filter))
            }
            Ask::Group { partition, call } => {
                self.coordinators.group_call(
                    &mut self.partitions,
                    now,
                    from,
                    partition,
                    *call,
                    out,
                );
            }
            Ask::Charge(debits) => {
                let held_ms = self.quotas.charge(now, debits);
                out.answer(from, Answer::Charged { held_ms });
            }
            Ask::ChargeReplicas { way, bytes, bound } => {
                let held_ms = self.quotas.charge_replicas(now, way, bytes, bound);
                out.answer(from, Answer::Charged { held_ms });
            }
            Ask::Inspect(ask) => self.inspect(from, ask, out),
            Ask::MetadataLog(ask) => self.control.read_metadata_log(now, from, ask, None, out),
            Ask::ObserveMetadataLog(ask, reader) => {
                self.control
                    .read_metadata_log(now, from, ask, Some(*reader), out)
            }
            Ask::MetadataSnapshot(id, position) => {
                self.control.read_metadata_snapshot(from, id, position, out);
            }
            Ask::Forward { .. } | Ask::ChangeInSyncSet { .. } | Ask::NoteDirectory { .. } => {
                unreachable!("the worker routes requests for the controller to the cluster")
            }
            Ask::Admin(ask) => self
                .control
                .admin(&mut self.partitions, now, from, ask, out),
            Ask::Quorum(ask) => self
                .control
                .ask_voter(&mut self.partitions, now, from, *ask, out),
            Ask::ForgetStrays(change) => self.quarantine_strays(now, from, change, out),
            Ask::Install(change) => self.install(now, from, change, out),
        }
    }

    /// Takes one message.
    pub fn handle_mail(&mut self, now: Now, mail: Mail, out: &mut Outbox) {
        match mail {
            Mail::Ask { from, ask } => self.handle_ask(now, from, ask, out),
            Mail::Watch {
                from,
                isolation,
                seen,
                bytes,
            } => self.partitions.watch(from, isolation, seen, bytes, out),
            Mail::Control(message) => {
                self.control
                    .handle_message(&self.partitions, now, message, out)
            }
            Mail::Unwatch { from } => self.partitions.unwatch(from),
            Mail::Answer {
                desk: crate::types::Desk::Leaders,
                ticket,
                answer,
            } => self.on_local_leader_response(now, ticket, answer, out),
            Mail::LogDirFailed { log_dir, why } => self.log_dir_failed(log_dir, &why, out),
            Mail::Stop(step) => self.stop_step(now, step, out),
            Mail::Checkpoint(mail) => self.handle_checkpoint_mail(now, *mail, out),
            Mail::Unreadable { file, why } => self.partitions.segment_unreadable(&file, &why, out),
            Mail::CutNoted { partition } => self.cut_noted(now, partition, out),
            Mail::PlaceNoted {
                partition,
                is_written,
            } => self
                .moves
                .place_noted(&mut self.partitions, partition, is_written, out),
            // The worker routes it to the cluster; a shard that runs without one has nobody to notify.
            Mail::Missing { .. } => {}
            mail => {
                let message = mail.into_control().expect("connections are the worker's");
                self.control
                    .handle_message(&self.partitions, now, message, out);
            }
        }
    }

    /// A round of events has been dealt with: what they brought together is begun together.
    pub fn end_round(&mut self, now: Now, out: &mut Outbox) {
        if self.coordinators.has_ready_loads(&self.partitions) {
            self.coordinators
                .go_on_loading_groups(&mut self.partitions, now, out);
        }
        self.coordinators
            .tell_groups_of_topics(&mut self.partitions, now, out);
        self.partitions.drive(now, out);
    }

    /// Whether [`Shard::drive`] would find something to do.
    pub fn wants_drive(&self) -> bool {
        !self.partitions.to_drive.is_empty()
    }

    /// Whether the gathered record sets should be appended now: gathering saves calls while a call
    /// costs more than its bytes, and beyond that only takes buffers out of the cache.
    pub fn is_worth_a_write(&self) -> bool {
        self.partitions.gathered_bytes >= limits::GATHERED_BYTES_MAX
    }

    /// Begins the appends that have gathered.
    pub fn drive(&mut self, now: Now, out: &mut Outbox) {
        self.partitions.drive(now, out)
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
                self.control.handle_metadata_store(
                    &mut self.partitions,
                    now,
                    operation,
                    completion.outcome,
                    out,
                );
            }
            Token::Partition { slot, operation } => {
                if let Outcome::Appended {
                    pieces,
                    result,
                    took_ns,
                } = &completion.outcome
                {
                    self.partitions.metrics.appended(*took_ns);
                    if self.partitions.has_subscriptions(slot)
                        && let Ok(written) = result
                    {
                        self.partitions.share_append(slot, pieces, *written);
                    }
                }
                let partition = self.partitions.slots[slot as usize]
                    .as_mut()
                    .expect("slots outlive operations");
                let event =
                    partition
                        .store
                        .handle(operation, completion.outcome, &mut out.operations);
                self.partitions.note_drive(slot);
                self.partitions.mind_flush(slot, now);
                if let Some(event) = event {
                    self.handle_store_event(now, slot, event, out);
                }
                self.take_turn_if_due(now, slot, out);
                self.slot_is_quiet(slot, out);
            }
            Token::Ticket(ticket) => {
                let waiting = self
                    .partitions
                    .waiting
                    .remove(&ticket)
                    .expect("tickets are answered once");
                let Outcome::Done(outcome) = completion.outcome else {
                    unreachable!("tickets of a shard are tasks");
                };
                match waiting {
                    Waiting::Offset(lookup) => self.partitions.offset_found(lookup, outcome, out),
                    Waiting::Sifted(sifting) => self.partitions.sifted(sifting, outcome, out),
                    Waiting::GroupBatches(id, number) => {
                        self.coordinators.group_batches_read(
                            &mut self.partitions,
                            now,
                            (id, number),
                            outcome,
                            out,
                        );
                    }
                    Waiting::Time { gather, index } => {
                        self.partitions.time_read(gather, index, outcome, out);
                    }
                    Waiting::Converted { slot, number } => {
                        self.partitions.converted(now, slot, number, outcome, out);
                        self.take_turn_if_due(now, slot, out);
                        self.slot_is_quiet(slot, out);
                    }
                    Waiting::Created(creation) => self.created(now, *creation, outcome, out),
                    Waiting::Loaded(partition) => self.loaded(now, *partition, outcome, out),
                    Waiting::Reopened(slot) => self.reopened(now, slot, outcome, out),
                    Waiting::Copied => self.moves.copied(&mut self.partitions, outcome, out),
                    Waiting::CopyDiscarded(copy) => {
                        self.moves
                            .handle_discarded(&mut self.partitions, *copy, outcome, out);
                    }
                    Waiting::Placed { slot, log_dir } => {
                        self.placed(now, slot, log_dir, outcome, out);
                    }
                    Waiting::SetAside { install, renamed } => {
                        self.set_aside(install, renamed, outcome, out);
                    }
                    Waiting::Quarantined(next) => self.quarantined(next, outcome, out),
                    Waiting::Removed => self.partitions.removed(outcome),
                    Waiting::Unlinked => self.partitions.unlinked(outcome),
                    Waiting::Space(from) => self.partitions.space_measured(from, outcome, out),
                    Waiting::Control(task) => {
                        self.control
                            .handle_task(&mut self.partitions, now, task, outcome, out)
                    }
                }
                self.report_closed(out);
            }
            token => unreachable!("{token:?} is not a shard's"),
        }
    }

    fn handle_store_event(&mut self, now: Now, slot: u32, event: store::Event, out: &mut Outbox) {
        match event {
            store::Event::Appended { .. } => {
                self.partitions.commit(now, slot, out);
                self.partitions.follower_appended(slot);
            }
            store::Event::AppendsFailed { why } => {
                self.retention.make_room(now);
                QuarantineEvent::WriteFailed.send(out);
                self.appends_failed(slot, &why, out);
                self.partitions.follower_failed(slot);
                self.handovers
                    .appends_failed(&mut self.partitions, now, slot);
            }
            store::Event::Offline { why, disk } => self.partition_failed(slot, &why, disk, out),
            store::Event::Segment { base, failed } => {
                self.partitions.segment_opened(slot, base, failed, out);
            }
            store::Event::Headers { operation, bytes } => {
                self.partitions.headers_read(slot, operation, bytes, out);
            }
            store::Event::SegmentsDeleted { segments } => {
                self.retention
                    .segments_deleted(&mut self.partitions, now, slot, segments, out);
            }
            store::Event::CompactionStepped { bytes } => {
                self.cleaner
                    .compaction_stepped(&mut self.partitions, slot, bytes, out);
            }
            store::Event::CompactionEnded { cleaned } => {
                self.cleaner
                    .compaction_ended(&mut self.partitions, now, slot, cleaned, out);
            }
            store::Event::Durable { to } => {
                self.partitions.durable(slot, to, out);
                self.partitions.commit(now, slot, out);
                if self.partitions.slot(slot).life == Life::Serving {
                    self.partitions.follower_appended(slot);
                }
            }
        }
    }
}

impl From<Parts> for Answer {
    fn from(parts: Parts) -> Answer {
        match parts {
            Parts::Produce(parts) => Answer::Produce(parts),
            Parts::Markers(parts) => Answer::MarkersWritten(parts),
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

/// The shard that answers for a partition without a replica on this broker: `(hash(topic id) + partition) % shards`.
/// [`Shard::owner`] knows the owners of the replicas.
pub fn owner_of(partition: PartitionId, shards: u16) -> ShardId {
    let id = partition.topic.0;
    let hash = u32::from_be_bytes([id[12], id[13], id[14], id[15]]);
    let sum = u64::from(hash) + partition.index.0.unsigned_abs() as u64;
    ShardId((sum % u64::from(shards)) as u16)
}
