//! The share coordinator on the coordinator runtime: its calls, deleted topics, and the pruning of its log.

use super::runtime::{Coordinators, Replies, StateMachine, Step, active_coordinator};
use crate::batch::{Codec, Header};
use crate::config::{BrokerConfig, TopicConfig};
use crate::group::{Context, Record};
use crate::mail::{Answer, Outbox};
use crate::metadata::Refusal;
use crate::shard::data::{Activity, PartitionSlot, Partitions};
use crate::share_state::{self, Call, Config, Coordinator, Pruning};
use crate::types::{Now, Offset, PartitionId, PartitionIndex, ProducerId, ReturnTo, TopicId};
use crate::wire::ErrorCode;

impl Coordinators {
    /// Answers calls to a share coordinator together, when their records are committed. Those are appended together.
    pub(crate) fn share_state_calls(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        from: ReturnTo,
        id: PartitionId,
        calls: Vec<(u32, Call)>,
        out: &mut Outbox,
    ) {
        let is_write = calls
            .iter()
            .any(|(_, call)| !matches!(call, Call::Summarize(_)));
        let slot = match active_coordinator::<Machine>(partitions, id, is_write) {
            Ok((slot, _)) => slot,
            Err(error) => return out.answer(from, refuse_all(&calls, error)),
        };
        let decide = |machine: &mut Machine, context: &mut Context<'_>| {
            let mut decided = share_state::Step::default();
            let outcomes = calls.into_iter().map(|(index, call)| {
                let coordinator = &mut machine.coordinator;
                let outcome = coordinator.handle(context.now, context.image, call, &mut decided);
                (index, outcome)
            });
            let answer = Answer::ShareState(outcomes.collect());
            let mut step = step(decided);
            step.replies.push((from, answer));
            step
        };
        self.run(partitions, now, slot, out, decide);
    }

    /// Has the share partitions deleted of those among the changed topics that no longer exist.
    pub(crate) fn delete_share_state(&mut self, partitions: &mut Partitions, changed: &[TopicId]) {
        let image = &partitions.env().image;
        let Some(topic) = image.topic(share_state::TOPIC_NAME) else {
            return;
        };
        let deleted = changed
            .iter()
            .filter(|id| image.topic_by_id(**id).is_none());
        let deleted: Vec<TopicId> = deleted.copied().collect();
        let hosted = partitions.of_topic(topic.id, PartitionIndex(0));
        let slots: Vec<PartitionSlot> = hosted.map(|(_, slot)| slot).collect();
        for slot in slots {
            let runtime = partitions.slot(slot).runtime_mut();
            if let Some(machine) = runtime.and_then(|runtime| runtime.machine_mut::<Machine>()) {
                machine.coordinator.on_topics_deleted(&deleted);
                self.update_timer(partitions, slot);
            }
        }
    }
}

/// Deletes the start of a share coordinator's log, if neither a failover nor a power cut can take back the snapshots that
/// replace it. The sync serves the next attempt.
pub(super) fn prune(
    partitions: &mut Partitions,
    slot: PartitionSlot,
    pruning: Pruning,
    out: &mut Outbox,
) {
    let partition = partitions.slot(slot);
    let log = partition.store.log();
    if pruning.start <= log.log_start() || partition.state.is_running(Activity::Reopen) {
        return;
    }
    let is_safe = pruning.end <= log.high_watermark().min(log.flushed());
    partition.store.begin_flush(&mut out.operations);
    if is_safe {
        let id = partition.id;
        let (leaders, env) = partitions.leader_channel_with_env();
        leaders.delete_records(env.id, id, pruning.start, out);
    }
}

/// A coordinator with the settings that its runtime needs.
struct Machine {
    coordinator: Coordinator,
    codec: Codec,
    write_timeout_ms: u64,
}

pub(super) fn new_machine(broker: &BrokerConfig) -> Box<dyn StateMachine> {
    let settings = broker.share_state();
    let config = Config {
        updates_per_snapshot: settings.updates_per_snapshot,
        cold_snapshot_interval_ms: settings.cold_snapshot_interval_ms,
        prune_interval_ms: settings.prune_interval_ms,
    };
    Box::new(Machine {
        coordinator: Coordinator::new(config),
        codec: Codec::from_id(settings.codec).unwrap_or(Codec::None),
        write_timeout_ms: settings.write_timeout_ms,
    })
}

impl StateMachine for Machine {
    /// None of its settings is dynamic.
    fn configure(&mut self, _broker: &BrokerConfig, _topic: &TopicConfig) {}

    fn begin_batch(&mut self, header: &Header) {
        self.coordinator
            .begin_batch(header.base_offset, header.next_offset());
    }

    fn replay(
        &mut self,
        _transaction: Option<ProducerId>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), String> {
        self.coordinator.replay(key, value)
    }

    fn loaded(&mut self, context: &mut Context<'_>) -> Step {
        self.coordinator.loaded(context.now);
        Step::default()
    }

    fn poll_timeout(&self) -> Option<u64> {
        self.coordinator.poll_timeout()
    }

    fn handle_timeout(&mut self, context: &mut Context<'_>) -> Step {
        step(self.coordinator.handle_timeout(context.now, context.image))
    }

    fn unload(&mut self) -> Replies {
        self.coordinator.unload();
        Replies::new()
    }

    fn fail(&self, reply: Answer, error: ErrorCode) -> Answer {
        match reply {
            Answer::ShareState(outcomes) => refuse_all(&outcomes, error),
            other => unreachable!("{other:?} is not from a share coordinator"),
        }
    }

    fn codec(&self, _broker: &BrokerConfig) -> Codec {
        self.codec
    }

    fn commit_timeout_ms(&self, _broker: &BrokerConfig) -> u64 {
        self.write_timeout_ms
    }

    fn on_append(&mut self, last: Offset) {
        self.coordinator.on_append(last);
    }
}

fn step(step: share_state::Step) -> Step {
    let records = step.records.into_iter();
    Step {
        records: records.map(|(key, value)| Record { key, value }).collect(),
        pruning: step.pruning,
        ..Step::default()
    }
}

fn refuse_all<T>(calls: &[(u32, T)], error: ErrorCode) -> Answer {
    let refused = calls
        .iter()
        .map(|(index, _)| (*index, Err(Refusal::new(error, error.message()))));
    Answer::ShareState(refused.collect())
}
