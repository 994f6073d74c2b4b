//! The runtime of the coordinators that keep their state in a topic: one [`StateMachine`] for each partition of
//! `__consumer_offsets` and `__transaction_state` that this shard leads.
//!
//! A machine applies a change when it decides it. The runtime appends the records, and releases replies and markers
//! once everything decided before them is committed. After a failed append the machine is ahead of its log: all
//! waiting callers get an error, and it is loaded again. Replies wait for followers for `offsets.commit.timeout.ms`.

mod load;

use super::groups::{self, TopicNews};
use super::mail::Answer;
use super::transactions::{self, MarkerWrite, Prepared};
use super::txn_offsets::UnverifiedCommit;
use super::{Outbox, Partitions, ReturnTo};
use crate::batch::{self, Builder, Codec, Look, Rules, TimestampType};
use crate::config::{BrokerConfig, TopicConfig};
use crate::group::{Context, Record};
use crate::io::Pieces;
use crate::limits::GROUP_RECORD_OVERHEAD_BYTES;
use crate::metadata::OFFSETS_TOPIC_NAME;
use crate::mutation::{Mutation, planted};
use crate::sorted::{SortedMap, SortedSet};
use crate::txn::{self, Producer};
use crate::types::{Few, LeaderEpoch, Now, Offset, PartitionId, ProducerId, Timestamp};
use crate::wire::ErrorCode;
use load::Load;
use std::any::Any;
use std::collections::VecDeque;

/// A coordinator without I/O. Requests reach it through [`Coordinators::run`].
pub(super) trait StateMachine: Any + Send + Sync {
    /// Applies changed settings.
    fn configure(&mut self, broker: &BrokerConfig, topic: &TopicConfig);

    /// Applies a record during the load. `transaction` is the producer of a transactional batch.
    fn replay(
        &mut self,
        transaction: Option<ProducerId>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), String>;

    /// Applies a transaction marker, during the load or when it is appended.
    fn replay_marker(&mut self, _producer: ProducerId, _is_commit: bool) {}

    /// The whole log is replayed.
    fn loaded(&mut self, context: &mut Context<'_>) -> Step;

    /// When `handle_timeout` is due, in microseconds on the monotonic clock.
    fn poll_timeout(&self) -> Option<u64>;

    fn handle_timeout(&mut self, context: &mut Context<'_>) -> Step;

    /// Forgets all state, and answers the calls that it holds.
    fn unload(&mut self) -> Replies;

    /// Turns one of its replies into an error.
    fn fail(&self, reply: Answer, error: ErrorCode) -> Answer;

    /// The compression of its batches.
    fn codec(&self, _broker: &BrokerConfig) -> Codec {
        Codec::None
    }

    /// Whether its output also waits for loaded records above the high watermark.
    fn waits_for_loaded_records(&self) -> bool {
        true
    }

    /// Whether it is unloaded at the end of each leader epoch, even if this broker stays the leader.
    fn ends_with_leader_epoch(&self) -> bool {
        false
    }

    /// The last step or marker ends at this offset.
    fn on_append(&mut self, _last: Offset) {}

    fn on_high_watermark(&mut self, _high_watermark: Offset) {}

    /// How many clients send it heartbeats.
    fn members(&self) -> usize {
        0
    }
}

pub(super) type Replies = Few<(ReturnTo, Answer)>;

/// What a machine has decided.
#[derive(Default)]
pub(super) struct Step {
    /// Appended atomically if they fit into one batch.
    pub(super) records: Vec<Record>,
    /// The producer whose transaction the records belong to.
    pub(super) transaction: Option<Producer>,
    pub(super) replies: Replies,
    /// The replies reveal nothing of the log, so they wait for no commit.
    pub(super) is_immediate: bool,
    pub(super) markers: Vec<txn::Markers>,
}

/// A partition's coordinator, and its output that waits for a commit.
pub(super) struct Runtime {
    machine: Box<dyn StateMachine>,
    pub(super) loading: Option<Load>,
    /// The last record that the machine has applied, until it is committed.
    uncommitted: Option<Offset>,
    replies: VecDeque<DeferredReplies>,
    /// Each with the record that it waits for. Unlike replies, markers never time out.
    markers: VecDeque<(Offset, MarkerWrite)>,
    /// The running verifications, by producer and ticket, that no marker has overtaken.
    pub(super) guards: SortedSet<(ProducerId, u64)>,
    /// Its entry in the timers of [`Coordinators`].
    due_us: Option<u64>,
    /// Its share of the members of [`Coordinators`].
    members: usize,
}

struct DeferredReplies {
    last: Offset,
    /// When they fail, if they wait for followers.
    until_us: Option<u64>,
    replies: Replies,
}

impl Runtime {
    fn new(machine: Box<dyn StateMachine>) -> Runtime {
        Runtime {
            machine,
            loading: None,
            uncommitted: None,
            replies: VecDeque::new(),
            markers: VecDeque::new(),
            guards: SortedSet::new(),
            due_us: None,
            members: 0,
        }
    }

    /// The machine, if it is an `M` and is loaded.
    pub(super) fn machine<M: StateMachine>(&self) -> Result<&M, ErrorCode> {
        let machine: &dyn Any = &*self.machine;
        let machine = machine.downcast_ref().ok_or(ErrorCode::NOT_COORDINATOR)?;
        match &self.loading {
            Some(load) if load.is_stalled() => Err(ErrorCode::NOT_COORDINATOR),
            Some(_) => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            None => Ok(machine),
        }
    }

    fn on_append(&mut self, last: Offset) {
        self.uncommitted = Some(last);
        self.machine.on_append(last);
    }

    fn fail(&self, replies: Replies, error: ErrorCode, out: &mut Outbox) {
        for (caller, reply) in replies {
            out.answer(caller, self.machine.fail(reply, error));
        }
    }
}

/// The state that a shard's coordinators share.
#[derive(Default)]
pub(super) struct Coordinators {
    /// The loads that can take their next step.
    ready_loads: Vec<(PartitionId, u64)>,
    /// Slots by the time at which their coordinator is due.
    pub(super) group_timers: SortedSet<(u64, u32)>,
    /// How many clients send heartbeats to this shard's coordinators.
    members: usize,
    /// Changes of topics that no group coordinator knows yet.
    pub(super) topic_news: TopicNews,
    /// The transactions whose markers are being written, by ticket.
    pub(super) prepared: SortedMap<u64, Prepared>,
    /// The offset commits whose transaction is being verified, by ticket.
    pub(super) unverified: SortedMap<u64, UnverifiedCommit>,
}

impl Coordinators {
    /// Starts the partition's coordinator, if its topic has any and none is running.
    pub(super) fn coordinate(&mut self, partitions: &mut Partitions, slot: u32) {
        let partition = partitions.slots[slot as usize]
            .as_mut()
            .expect("a slot in use");
        let machine = match &*partition.topic {
            _ if partition.groups.is_some() => return,
            OFFSETS_TOPIC_NAME => groups::new_machine(&partitions.config, &partition.config),
            txn::TOPIC_NAME => transactions::new_machine(&partitions.config, &partition.config),
            _ => return,
        };
        partition.groups = Some(Box::new(Runtime::new(machine)));
        self.start_load(partitions, slot);
    }

    /// This broker leads the partition in a new leader epoch. A coordinator may stay, because its log has not changed.
    pub(super) fn on_new_leader_epoch(
        &mut self,
        partitions: &mut Partitions,
        slot: u32,
        out: &mut Outbox,
    ) {
        let runtime = partitions.slot(slot).groups.as_ref();
        if runtime.is_some_and(|runtime| runtime.machine.ends_with_leader_epoch()) {
            self.give_groups_up(partitions, slot, out);
        }
    }

    /// Lets the slot's machine, which must be an `M`, decide, and carries the step out.
    pub(super) fn run<M: StateMachine>(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: u32,
        out: &mut Outbox,
        decide: impl FnOnce(&mut M, &mut Context<'_>) -> Step,
    ) {
        self.run_any(partitions, now, slot, out, |machine, context| {
            let machine: &mut dyn Any = machine;
            decide(
                machine
                    .downcast_mut()
                    .expect("the caller has checked the type"),
                context,
            )
        });
    }

    fn run_any(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: u32,
        out: &mut Outbox,
        decide: impl FnOnce(&mut dyn StateMachine, &mut Context<'_>) -> Step,
    ) {
        let partition = partitions.slots[slot as usize]
            .as_mut()
            .expect("a slot in use");
        let runtime = partition
            .groups
            .as_mut()
            .expect("the partition has a coordinator");
        let random = &mut partitions.random;
        let mut context = Context {
            now,
            image: &partitions.image,
            image_offset: partitions.image_offset,
            members: self.members,
            random: &mut || random.bytes(),
        };
        let step = decide(&mut *runtime.machine, &mut context);
        self.execute(partitions, now, slot, step, out);
    }

    fn execute(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: u32,
        step: Step,
        out: &mut Outbox,
    ) {
        if !step.records.is_empty() {
            match partitions.append_step(now, slot, &step) {
                Some(_) if planted(Mutation::CommittedBeforeWritten) => {}
                Some(last) => partitions.runtime(slot).on_append(last),
                None => {
                    partitions
                        .runtime(slot)
                        .fail(step.replies, ErrorCode::NOT_COORDINATOR, out);
                    return self.group_appends_failed(partitions, slot, out);
                }
            }
        }
        let uncommitted = partitions.runtime(slot).uncommitted;
        for markers in step.markers {
            let write = self.track_markers(partitions, slot, markers);
            match uncommitted {
                Some(last) => partitions.runtime(slot).markers.push_back((last, write)),
                None => write.send(partitions),
            }
        }
        match uncommitted {
            Some(last) if !step.is_immediate && !step.replies.is_empty() => {
                let until_us =
                    now.monotonic_us + partitions.config.offsets_commit_timeout_ms * 1000;
                let until_us = partitions
                    .slot(slot)
                    .leadership
                    .waits_for_others()
                    .then_some(until_us);
                let replies = step.replies;
                partitions.runtime(slot).replies.push_back(DeferredReplies {
                    last,
                    until_us,
                    replies,
                });
            }
            _ => send(step.replies, out),
        }
        self.update_timer(partitions, slot);
    }

    /// Appends to the partition have failed: its coordinator restarts from what the log holds.
    pub(super) fn group_appends_failed(
        &mut self,
        partitions: &mut Partitions,
        slot: u32,
        out: &mut Outbox,
    ) {
        if partitions.slot(slot).store.is_offline() {
            self.give_groups_up(partitions, slot, out);
        } else if partitions.slot(slot).groups.is_some() {
            self.unload(partitions, slot, out);
            self.start_load(partitions, slot);
        }
    }

    /// Stops the partition's coordinator, if it has one.
    pub(super) fn give_groups_up(
        &mut self,
        partitions: &mut Partitions,
        slot: u32,
        out: &mut Outbox,
    ) {
        if partitions.slot(slot).groups.is_some() {
            self.unload(partitions, slot, out);
            partitions.slot(slot).groups = None;
        }
    }

    /// The broker is shutting down: held and later calls are sent to another coordinator. Replies that wait only for
    /// the local disk leave as usual.
    pub(super) fn give_all_groups_up(&mut self, partitions: &mut Partitions, out: &mut Outbox) {
        partitions.is_leaving = true;
        for slot in 0..partitions.slots.len() as u32 {
            match &partitions.slots[slot as usize] {
                Some(partition) if partition.groups.is_none() => {}
                Some(partition) if partition.leadership.waits_for_others() => {
                    self.unload(partitions, slot, out)
                }
                Some(_) => self.unload_machine(partitions, slot, out),
                None => {}
            }
        }
    }

    /// Fails all waiting callers and forgets the state.
    fn unload(&mut self, partitions: &mut Partitions, slot: u32, out: &mut Outbox) {
        let runtime = partitions.runtime(slot);
        runtime.uncommitted = None;
        while let Some(deferred) = runtime.replies.pop_front() {
            runtime.fail(deferred.replies, ErrorCode::NOT_COORDINATOR, out);
        }
        self.unload_machine(partitions, slot, out);
    }

    fn unload_machine(&mut self, partitions: &mut Partitions, slot: u32, out: &mut Outbox) {
        let runtime = partitions.runtime(slot);
        runtime.markers.clear();
        runtime.guards.clear();
        if let Some(load) = &mut runtime.loading {
            load.resume_us = None;
        }
        send(runtime.machine.unload(), out);
        self.cancel_markers(partitions, slot);
        self.fail_unverified(partitions.slot(slot).id, out);
        self.update_timer(partitions, slot);
    }

    /// Records when the slot's coordinator is due, and how many members it has.
    fn update_timer(&mut self, partitions: &mut Partitions, slot: u32) {
        let runtime = partitions.runtime(slot);
        let members = runtime.machine.members();
        self.members = self.members + members - std::mem::replace(&mut runtime.members, members);
        let late_us = runtime
            .replies
            .front()
            .and_then(|deferred| deferred.until_us);
        let due_us = match &runtime.loading {
            Some(load) => load.resume_us,
            None => runtime
                .machine
                .poll_timeout()
                .into_iter()
                .chain(late_us)
                .min(),
        };
        let previous_us = std::mem::replace(&mut runtime.due_us, due_us);
        if previous_us != due_us {
            if let Some(previous_us) = previous_us {
                self.group_timers.remove(&(previous_us, slot));
            }
            if let Some(due_us) = due_us {
                self.group_timers.insert((due_us, slot));
            }
        }
    }

    pub(super) fn do_what_is_due_of_groups(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        while let Some((due_us, slot)) = self.group_timers.first().copied()
            && due_us <= now.monotonic_us
        {
            if self.resume_load(partitions, slot) {
                continue;
            }
            // The records of late replies stay in the log, and may still be committed.
            let runtime = partitions.runtime(slot);
            let is_late = |deferred: &mut DeferredReplies| {
                deferred
                    .until_us
                    .is_some_and(|until_us| until_us <= now.monotonic_us)
            };
            while let Some(late) = runtime.replies.pop_front_if(is_late) {
                runtime.fail(late.replies, ErrorCode::COORDINATOR_NOT_AVAILABLE, out);
            }
            self.run_any(partitions, now, slot, out, |machine, context| {
                machine.handle_timeout(context)
            });
        }
    }
}

impl Partitions {
    /// The partition's slot and machine, if it can take a call.
    pub(super) fn active_coordinator<M: StateMachine>(
        &mut self,
        id: PartitionId,
        is_write: bool,
    ) -> Result<(u32, &M), ErrorCode> {
        if self.is_leaving {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        let (slot, partition) = self.serving(id).map_err(|_| ErrorCode::NOT_COORDINATOR)?;
        let runtime = partition
            .groups
            .as_ref()
            .ok_or(ErrorCode::NOT_COORDINATOR)?;
        // The next leader epoch begins once no append is in flight.
        if partition.turn.is_some() {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        // The write could not be committed, and would hold up all later replies.
        if is_write && !partition.leadership.has_enough_replicas() {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        Ok((slot, runtime.machine()?))
    }

    /// All machines of one type on this shard. Fails while one is loading, because a listing would be incomplete.
    pub(super) fn all_coordinators<M: StateMachine>(&self) -> Result<Vec<&M>, ErrorCode> {
        if self.is_leaving {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        let runtimes = self
            .slots
            .iter()
            .flatten()
            .filter_map(|partition| partition.groups.as_deref());
        let machines = runtimes.map(Runtime::machine);
        machines
            .filter(|machine| !matches!(machine, Err(ErrorCode::NOT_COORDINATOR)))
            .collect()
    }

    /// Releases the replies and markers whose records are below the high watermark.
    #[inline]
    pub(super) fn group_steps_committed(&mut self, slot: u32, out: &mut Outbox) {
        if self.slot(slot).groups.is_some() {
            self.release_committed(slot, out);
        }
    }

    #[inline(never)]
    fn release_committed(&mut self, slot: u32, out: &mut Outbox) {
        let high_watermark = self.slot(slot).store.log().high_watermark();
        let runtime = self.runtime(slot);
        runtime.machine.on_high_watermark(high_watermark);
        runtime.uncommitted.take_if(|last| *last < high_watermark);
        while let Some(deferred) = runtime
            .replies
            .pop_front_if(|deferred| deferred.last < high_watermark)
        {
            send(deferred.replies, out);
        }
        while let Some((_, write)) = self
            .runtime(slot)
            .markers
            .pop_front_if(|(last, _)| *last < high_watermark)
        {
            write.send(self);
        }
    }

    /// Whether a transaction marker may be appended. A growing log would prolong a load, unless that is stalled.
    pub(super) fn coordinator_accepts_marker(&mut self, slot: u32) -> bool {
        self.slot(slot)
            .groups
            .as_ref()
            .is_none_or(|runtime| runtime.loading.as_ref().is_none_or(Load::is_stalled))
    }

    /// Passes a marker that was just staged to the partition's coordinator. A load finds it in the log instead.
    pub(super) fn coordinator_marker_staged(
        &mut self,
        slot: u32,
        producer: ProducerId,
        is_commit: bool,
        offset: Offset,
    ) {
        if let Some(runtime) = &mut self.slot(slot).groups
            && runtime.loading.is_none()
        {
            runtime.guards.retain(|(guarded, _)| *guarded != producer);
            runtime.machine.replay_marker(producer, is_commit);
            runtime.on_append(offset);
        }
    }

    /// Passes the broker's and the topic's settings to the partition's coordinator, if it has one.
    pub(super) fn configure_coordinator(&mut self, slot: u32) {
        if let Some(partition) = &mut self.slots[slot as usize]
            && let Some(runtime) = &mut partition.groups
        {
            runtime.machine.configure(&self.config, &partition.config);
        }
    }

    pub(super) fn runtime(&mut self, slot: u32) -> &mut Runtime {
        self.slot(slot)
            .groups
            .as_mut()
            .expect("the partition has a coordinator")
    }

    /// Returns the offset of the step's last record, unless the log refuses a batch.
    fn append_step(&mut self, now: Now, slot: u32, step: &Step) -> Option<Offset> {
        let partition = self.slots[slot as usize].as_ref()?;
        let codec = partition.groups.as_ref()?.machine.codec(&self.config);
        let bytes_max = batch_bytes_max(&partition.config);
        let new_batch = || {
            let batch = Builder::new(Offset(0), LeaderEpoch::UNKNOWN).codec(codec);
            match step.transaction {
                Some(producer) => batch
                    .producer(producer.id, producer.epoch, 0)
                    .transactional(),
                None => batch,
            }
        };
        let mut batch = new_batch();
        for Record { key, value } in &step.records {
            let bytes =
                key.len() + value.as_ref().map_or(0, Vec::len) + GROUP_RECORD_OVERHEAD_BYTES;
            if !batch.is_empty() && batch.size() + bytes > bytes_max {
                self.append_coordinator_batch(
                    now,
                    slot,
                    std::mem::replace(&mut batch, new_batch()),
                )?;
            }
            batch.push(now.wall, Some(key), value.as_deref(), &[]);
        }
        self.append_coordinator_batch(now, slot, batch)
    }

    fn append_coordinator_batch(&mut self, now: Now, slot: u32, batch: Builder) -> Option<Offset> {
        let pieces = Pieces::from(&batch.finish()[..]);
        let rules = Rules {
            now: now.wall,
            ..OWN_BATCH
        };
        let checked = batch::check(pieces.chunks(), pieces.len(), &rules)
            .expect("the builder makes valid batches");
        let partition = self.slot(slot);
        let appended =
            partition
                .store
                .append_from_coordinator(&checked, pieces, partition.epoch, now);
        if let Err(rejected) = &appended {
            let (topic, index) = (&partition.topic, partition.id.index);
            tracing::error!(
                "failed to append coordinator records to {topic}-{index}: {rejected:?}"
            );
        }
        self.note_drive(slot);
        appended.ok().map(|admitted| admitted.last)
    }
}

/// The largest batch that a coordinator may write: the log refuses one that exceeds a segment.
pub(super) fn batch_bytes_max(topic: &TopicConfig) -> usize {
    (topic.max_message_bytes as usize).min(topic.segment_bytes as usize)
}

fn send(replies: Replies, out: &mut Outbox) {
    for (caller, reply) in replies {
        out.answer(caller, reply);
    }
}

/// A coordinator's batch only has to be well-formed: the machine bounds its size.
const OWN_BATCH: Rules = Rules {
    max_message_bytes: i32::MAX as usize,
    record_bytes_max: usize::MAX,
    compacted: true,
    timestamp_type: TimestampType::CreateTime,
    timestamp_before_max_ms: i64::MAX,
    timestamp_after_max_ms: i64::MAX,
    now: Timestamp(0),
    produce_version: 13,
    compressed: Look::Header,
};
