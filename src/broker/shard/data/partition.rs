//! One partition on the shard that owns it.

use super::activity::Activity;
use super::cleanup_delays::{CleanupDelays, RetentionLimits};
use super::fetch::Watcher;
use super::leader_channel::LeaderChannel;
use super::leadership::Leadership;
use super::produce::{AppendQueue, LeaderAcks};
use super::state::{CutStep, Life, PartitionState};
use super::unverified::Unverified;
use super::waiters::Waiters;
use super::work::Work;
use crate::config::{RequiredIds, TopicConfig, TopicTiering};
use crate::log::TxnMarker;
use crate::mail::{ControlMessage, CutLog, Outbox};
use crate::metadata::MirrorRole;
use crate::metrics::Traffic;
use crate::replica::EpochEnd;
use crate::store::Store;
use crate::types::{LeaderEpoch, Offset, PartitionId};
use crate::wire::ErrorCode;
use millstream_client::internal::EPOCH_HEADROOM_MIN;
use std::any::Any;
use std::sync::Arc;

/// One partition on its owner.
pub(crate) struct Partition {
    pub(crate) id: PartitionId,
    pub(crate) topic: Arc<str>,
    pub(crate) log_dir: usize,
    pub(crate) config: Arc<TopicConfig>,
    /// `None` unless the topic has to do with the remote tier.
    pub(crate) tiering: Option<Arc<TopicTiering>>,
    pub(crate) cleanup_delays: CleanupDelays,
    required_ids: RequiredIds,
    /// `None` unless its topic belongs to a mirror.
    mirror: Option<Box<MirrorRole>>,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) store: Store,
    /// The replicas that must have a record before it is committed.
    pub(crate) leadership: Leadership,
    pub(crate) leader_acks: LeaderAcks,
    pub(crate) state: PartitionState,
    /// Produces whose batches are in the store.
    pub(super) waiters: Waiters,
    /// When the first of them has waited for followers too long, as `Partitions::late_acks` has it.
    pub(super) acks_due_us: Option<u64>,
    /// Batches that cannot go to the store yet.
    pub(super) append_queue: AppendQueue,
    /// Long polls to be woken when there is more.
    pub(super) watchers: Vec<Watcher>,
    /// When `flush.ms` will have passed since the first record that is not durable came.
    pub(super) flush_due_us: Option<u64>,
    /// It stands among those that are driven at the end of the round.
    pub(super) is_to_drive: bool,
    /// What it has taken and given since the start.
    pub(crate) traffic: Traffic,
    pub(crate) work: Work,
    /// While this broker leads a partition of `__consumer_offsets` or `__transaction_state`.
    pub(crate) groups: Option<Box<dyn AttachedCoordinator>>,
    /// How many repairs have changed its files.
    pub(crate) repairs: u64,
    pub(crate) unverified: Unverified,
    /// The leader epoch in which the log was last reported to the controller.
    pub(crate) reported_in: LeaderEpoch,
    /// The offset that consumers have last read in the active segment, and how many times in a row.
    pub(super) last_read: (Offset, u32),
}

impl Partition {
    /// Whether nothing of it is queued or in flight.
    pub(crate) fn is_quiet(&self) -> bool {
        self.store.is_quiet() && self.append_queue.is_empty() && !self.state.has_file_job()
    }

    /// Whether it has to be added to those that are driven at the end of the round, which it then counts on.
    #[inline(always)]
    pub(super) fn claim_drive(&mut self) -> bool {
        let is_due = self.store.wants_drive() && !self.is_to_drive;
        if is_due {
            self.is_to_drive = true;
        }
        is_due
    }

    /// Whether a completion may leave an append or a flush to be begun.
    #[inline(always)]
    pub(super) fn needs_follow_up(&self) -> bool {
        let store = &self.store;
        store.durability().has_awaited_flushes()
            || store.wants_drive()
            || store.owes_sync()
            || self.config.flush_ms != i64::MAX
    }

    /// Fails if its storage has failed, or its log is being truncated.
    #[inline(always)]
    pub(super) fn check_open(&self) -> Result<(), ErrorCode> {
        match self.store.is_shut() {
            true if self.store.is_offline() => Err(ErrorCode::KAFKA_STORAGE_ERROR),
            true => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            false => Ok(()),
        }
    }

    /// Whether the running activities allow this one, and the log is in a condition for it.
    #[inline]
    pub(crate) fn may_begin(&self, activity: Activity) -> bool {
        self.state.allows(activity) && self.is_ready_for(activity)
    }

    /// Begins a file job or a task if it may, and returns whether it has. `Partitions::end` ends it.
    #[must_use]
    pub(crate) fn try_begin(&mut self, activity: Activity) -> bool {
        let may_begin = self.may_begin(activity);
        if may_begin {
            self.state.begin(activity);
        }
        may_begin
    }

    /// What an activity needs of the log. The store goes on compacting after an aborted pass, until it has cleaned up.
    #[inline]
    fn is_ready_for(&self, activity: Activity) -> bool {
        let store = &self.store;
        match activity {
            Activity::Repair => store.is_repairable(),
            Activity::Scrub => store.is_verifiable(),
            Activity::Compaction => !store.is_offline() && !self.is_loading(),
            Activity::CompactionStep => {
                !store.is_offline()
                    && (self.config.cleanup_policy.compact || store.cleaning().is_erasing())
            }
            // While the cleaner swaps segments, their files are not yet what the log says.
            Activity::DirectoryCopy => !store.cleaning().is_compacting(),
            Activity::Tiering => !store.is_shut() && !store.cleaning().has_transit(),
            // It must not move the log start past a truncation.
            Activity::Retention => match self.state.life() {
                Life::Cutting(CutStep::Noting(cut)) => cut.at() >= store.log().high_watermark(),
                _ => true,
            },
            Activity::ShardMove => {
                store.is_healthy() && store.durable_log_start() >= store.log().log_start()
            }
            _ => true,
        }
    }

    /// What its current settings let retention keep.
    pub(crate) fn retention_limits(&self) -> RetentionLimits {
        RetentionLimits::of(&self.config, self.tiering.as_deref())
    }

    /// Whether a coordinator is loading its state from the log.
    pub(crate) fn is_loading(&self) -> bool {
        self.groups.as_ref().is_some_and(|it| it.is_loading())
    }

    /// A partition that this broker serves alone.
    pub(crate) fn new(
        id: PartitionId,
        topic: Arc<str>,
        log_dir: usize,
        config: Arc<TopicConfig>,
        epoch: LeaderEpoch,
        store: Store,
    ) -> Partition {
        let stored = store.log().local_log_start()..store.log().log_end();
        Partition {
            id,
            topic,
            log_dir,
            config,
            tiering: None,
            cleanup_delays: CleanupDelays::default(),
            required_ids: RequiredIds::default(),
            mirror: None,
            epoch,
            store,
            leadership: Leadership::Alone,
            leader_acks: LeaderAcks::new(),
            state: PartitionState::new(),
            waiters: Waiters::default(),
            acks_due_us: None,
            append_queue: AppendQueue::default(),
            watchers: Vec::new(),
            flush_due_us: None,
            is_to_drive: false,
            traffic: Traffic::default(),
            work: Work::default(),
            groups: None,
            repairs: 0,
            unverified: Unverified::new(stored),
            reported_in: LeaderEpoch::UNKNOWN,
            last_read: (Offset::UNKNOWN, 0),
        }
    }

    /// The first of the [`Unverified`] records that the log still has.
    pub(crate) fn first_unverified_offset(&self) -> Option<Offset> {
        let (log, offsets) = (self.store.log(), &self.unverified.offsets);
        let first = offsets.start.max(log.local_log_start());
        (first < offsets.end.min(log.log_end())).then_some(first)
    }

    /// The parts of its records that must have a registered schema id.
    pub(crate) fn required_ids(&self) -> RequiredIds {
        self.required_ids
    }

    /// Applies the rules of its topic that `Partitions::accept` only follows for a diverted batch.
    pub(crate) fn set_batch_rules(
        &mut self,
        required_ids: RequiredIds,
        mirror: Option<MirrorRole>,
        takes_conditions: bool,
    ) {
        (self.required_ids, self.mirror) = (required_ids, mirror.map(Box::new));
        let has_rules = required_ids.any() || takes_conditions || self.mirror.is_some();
        self.state.set_batch_rules(has_rules);
    }

    pub(crate) fn mirror(&self) -> Option<&MirrorRole> {
        self.mirror.as_deref()
    }

    /// Whether its log takes only the batches of a mirror's source. Its leader then begins no epoch in it.
    pub(crate) fn is_copy(&self) -> bool {
        self.mirror().is_some_and(|role| !role.is_sealed)
    }

    /// Where a leader's log ends that epoch, or the next older one that it has. The epoch of a copy's leader counts as
    /// beginning at the log's end.
    #[inline]
    pub(crate) fn epoch_end(&self, wanted: LeaderEpoch) -> EpochEnd {
        let log = self.store.log();
        let (epoch, end) = log.epochs().end_offset_for(wanted, log.log_end());
        if end == Offset::UNKNOWN && self.is_copy() && (0..=self.epoch.0).contains(&wanted.0) {
            return EpochEnd {
                epoch: log.epochs().latest().unwrap_or(wanted),
                end: log.log_end(),
            };
        }
        EpochEnd { epoch, end }
    }

    /// Whether a batch that repeats the producer and the sequence numbers of the one at `offset` is another batch. The id
    /// of a producer that is older than a mirror may equal a copied one. Only for clusters that have had a mirror: a
    /// recovery raises the epochs too.
    #[cold]
    pub(super) fn collides_with_copied(&self, offset: Offset, is_same_time: bool) -> bool {
        let epoch = self.store.log().epochs().epoch_of(offset);
        !is_same_time && epoch.is_some_and(|epoch| epoch.0 <= self.epoch.0 - EPOCH_HEADROOM_MIN)
    }

    /// Whether its topic has remote storage enabled, and this broker has a remote tier.
    pub(crate) fn is_tiered(&self) -> bool {
        self.tiering
            .as_ref()
            .is_some_and(|tiering| tiering.is_enabled)
    }

    /// Whether its append queue has a batch or a pause.
    pub(crate) fn has_queued_batches(&self) -> bool {
        !self.append_queue.is_empty()
    }

    /// Whether produces wait for their batches.
    pub(crate) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// Whether nothing is on its way into its log.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.store.log().staged() == 0 && self.append_queue.is_empty()
    }

    pub(crate) fn cut_log(&self, at: Offset) -> CutLog {
        CutLog {
            log_dir: self.log_dir,
            topic: self.topic.clone(),
            partition: self.id,
            at,
        }
    }

    /// Tells shard 0 where the log begins.
    pub(crate) fn log_start(&self) -> ControlMessage {
        ControlMessage::LogStart {
            log_dir: self.log_dir,
            topic: self.topic.clone(),
            partition: self.id,
            log_start: self.store.log().log_start(),
            first_segment: self.store.implied_log_start(),
        }
    }

    pub(crate) fn check_epoch(&self, client: LeaderEpoch) -> Result<(), ErrorCode> {
        match client {
            LeaderEpoch::UNKNOWN => Ok(()),
            epoch if epoch == self.epoch => Ok(()),
            epoch if epoch < self.epoch => Err(ErrorCode::FENCED_LEADER_EPOCH),
            _ => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        }
    }
}

/// What the data path tells and asks the coordinator that keeps its state in a partition.
pub(crate) trait AttachedCoordinator: Any + Send + Sync {
    /// Releases the replies and markers whose records are below the high watermark.
    fn on_high_watermark(
        &mut self,
        high_watermark: Offset,
        leaders: &mut LeaderChannel,
        out: &mut Outbox,
    );

    /// Whether a transaction marker may be appended.
    fn accepts_marker(&self) -> bool;

    /// A marker is staged at that offset.
    fn on_marker(&mut self, marker: &TxnMarker, offset: Offset);

    fn is_loading(&self) -> bool;
}
