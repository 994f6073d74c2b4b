//! The transaction coordinator on the coordinator runtime: its calls, and the markers of prepared transactions.

use super::runtime::{
    Coordinators, Replies, StateMachine, Step, active_coordinator, all_coordinators,
    batch_bytes_max,
};
use crate::config::{BrokerConfig, TopicConfig};
use crate::group::{Context, Record};
use crate::log::TxnMarker;
use crate::mail::{Answer, Outbox};
use crate::metadata::OFFSETS_TOPIC_NAME;
use crate::shard::data::{LeaderChannel, Partition, PartitionSlot, Partitions};
use crate::txn::{
    self, AddMode, AddPartitions, Call, Coordinator, ListFilter, Outcome, Producer, Reply,
    TopicPartition,
};
use crate::types::{Now, PartitionId, ProducerId, ReturnTo};
use crate::wire::ErrorCode;
use std::sync::Arc;

/// A transaction that completes when its markers are written.
pub(super) struct Prepared {
    pub(super) slot: PartitionSlot,
    transactional_id: Arc<str>,
    producer: Producer,
}

/// The markers of one transaction, ready to be sent.
pub(super) struct MarkerWrite {
    ticket: u64,
    marker: TxnMarker,
    targets: Vec<TopicPartition>,
}

impl MarkerWrite {
    pub(crate) fn send(self, leaders: &mut LeaderChannel) {
        leaders.send_markers(self.ticket, self.marker, self.targets);
    }
}

impl Coordinators {
    /// Answers a call to a transaction coordinator, now or later.
    pub(crate) fn transaction_call(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        from: ReturnTo,
        id: PartitionId,
        call: Call,
        out: &mut Outbox,
    ) {
        if let Call::AddPartitions(add) = &call
            && !knows_all(partitions, add)
        {
            return out.answer(
                from,
                answer(call.refuse(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)),
            );
        }
        let is_write = !matches!(call, Call::Describe(_));
        match active_coordinator::<Coordinator>(partitions, id, is_write) {
            Ok((slot, _)) => self.run(
                partitions,
                now,
                slot,
                out,
                |coordinator: &mut Coordinator, context| {
                    step(coordinator.handle(txn_context(context), from, call))
                },
            ),
            Err(error) => out.answer(from, answer(call.refuse(error))),
        }
    }

    /// Every partition of a prepared transaction has answered its marker, or one has fenced the coordinator.
    pub(crate) fn markers_written(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        ticket: u64,
        result: Result<(), ErrorCode>,
        out: &mut Outbox,
    ) {
        let Some(Prepared {
            slot,
            transactional_id,
            producer,
        }) = self.prepared.remove(&ticket)
        else {
            return;
        };
        if let Err(error) = result {
            warn!(
                "a partition rejected the marker of transactional id {transactional_id:?}: {}",
                error.name()
            );
        }
        self.run(
            partitions,
            now,
            slot,
            out,
            |coordinator: &mut Coordinator, context| {
                step(coordinator.on_markers_written(
                    txn_context(context),
                    &transactional_id,
                    producer,
                    result,
                ))
            },
        );
    }

    /// Gives markers their ticket. The coordinator epoch is the leader epoch of the coordinator's partition.
    pub(super) fn track_markers(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        markers: txn::Markers,
    ) -> MarkerWrite {
        let (ticket, producer) = (partitions.env_mut().next_ticket(), markers.producer);
        let transactional_id = markers.transactional_id;
        self.prepared.insert(
            ticket,
            Prepared {
                slot,
                transactional_id,
                producer,
            },
        );
        let marker = TxnMarker {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            coordinator_epoch: partitions.slot(slot).epoch.0,
            is_commit: markers.outcome == Outcome::Commit,
            transaction_version: markers.transaction_version as i8,
        };
        MarkerWrite {
            ticket,
            marker,
            targets: markers.partitions,
        }
    }

    /// Leaves the slot's prepared transactions to their next coordinator.
    pub(crate) fn cancel_markers(&mut self, partitions: &mut Partitions, slot: PartitionSlot) {
        self.prepared.retain(|ticket, prepared| {
            if prepared.slot == slot {
                partitions.leader_channel_mut().cancel_markers(*ticket);
            }
            prepared.slot != slot
        });
    }

    /// The transactional ids whose markers are being written.
    pub(crate) fn prepared_ids(&self) -> Vec<Arc<str>> {
        self.prepared
            .values()
            .map(|prepared| prepared.transactional_id.clone())
            .collect()
    }
}

/// Markers skip the partitions that this shard's image lacks, so nothing may be written to those. A client adds
/// `__consumer_offsets` before it has the topic created.
fn knows_all(partitions: &Partitions, add: &AddPartitions) -> bool {
    add.partitions
        .iter()
        .all(|(name, index)| match partitions.env().image.topic(name) {
            Some(topic) => topic.partitions.get(index).is_some(),
            None => add.mode == AddMode::Add && **name == *OFFSETS_TOPIC_NAME,
        })
}

/// All of this shard's transactional ids at once, for the released `Ask::ListTransactions`.
pub(crate) fn list_transactions(partitions: &Partitions, filter: &ListFilter) -> Answer {
    let listed = all_coordinators::<Coordinator>(partitions).map(|coordinators| {
        coordinators
            .into_iter()
            .flat_map(|coordinator| coordinator.list_page(filter, None, usize::MAX).0)
            .collect()
    });
    answer(Reply::Listed(listed))
}

pub(super) fn new_machine(broker: &BrokerConfig, topic: &TopicConfig) -> Box<dyn StateMachine> {
    Box::new(Coordinator::new(config(broker, topic)))
}

impl StateMachine for Coordinator {
    fn configure(&mut self, broker: &BrokerConfig, topic: &TopicConfig) {
        Coordinator::configure(self, config(broker, topic));
    }

    fn replay(
        &mut self,
        _transaction: Option<ProducerId>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), String> {
        Coordinator::replay(self, key, value)
    }

    fn loaded(&mut self, context: &mut Context<'_>) -> Step {
        step(Coordinator::loaded(self, txn_context(context)))
    }

    fn poll_timeout(&self) -> Option<u64> {
        Coordinator::poll_timeout(self)
    }

    fn handle_timeout(&mut self, context: &mut Context<'_>) -> Step {
        step(Coordinator::handle_timeout(self, txn_context(context)))
    }

    fn unload(&mut self) -> Replies {
        answers(Coordinator::unload(self))
    }

    fn fail(&self, reply: Answer, error: ErrorCode) -> Answer {
        match reply {
            Answer::Transaction(reply) => answer(reply.fail(error)),
            other => unreachable!("{other:?} is not from a transaction coordinator"),
        }
    }

    /// The leader epoch is the coordinator epoch. Resending the markers with the new one fences those of a coordinator
    /// in an epoch between, which could otherwise end the producer's next transaction.
    fn ends_with_leader_epoch(&self) -> bool {
        true
    }
}

fn step(step: txn::Step) -> Step {
    Step {
        records: step
            .records
            .into_iter()
            .map(|(key, value)| Record { key, value })
            .collect(),
        replies: answers(step.replies),
        markers: step.markers,
        ..Step::default()
    }
}

fn answer(reply: Reply) -> Answer {
    Answer::Transaction(Box::new(reply))
}

fn answers(replies: Vec<(ReturnTo, Reply)>) -> Replies {
    replies
        .into_iter()
        .map(|(caller, reply)| (caller, answer(reply)))
        .collect()
}

fn txn_context(context: &Context<'_>) -> txn::Context {
    txn::Context {
        now: context.now,
        cluster_version: context.image.feature("transaction.version"),
    }
}

fn config(broker: &BrokerConfig, topic: &TopicConfig) -> txn::Config {
    let settings = broker.transactions();
    txn::Config {
        id_expiration_ms: settings.id_expiration_ms,
        timeout_check_ms: settings.timeout_check_ms,
        expiration_check_ms: settings.expiration_check_ms,
        batch_bytes_max: batch_bytes_max(topic),
    }
}

/// The partition's transaction coordinator, if it has one that is loaded.
pub(crate) fn transaction_coordinator(partition: &Partition) -> Option<&Coordinator> {
    partition.runtime()?.machine().ok()
}
