//! Converts between a [`Transaction`] and its record in `__transaction_state`.

use super::state::{Producer, State, Transaction};
use crate::types::{PartitionIndex, ProducerId, Timestamp};
use crate::wire::{
    DecodeError, EncodeError, Message, Reader, TransactionLogKey, TransactionLogTopic,
    TransactionLogValue, Writer,
};
use std::sync::Arc;

const KEY_TYPE: i16 = 0;

pub(super) fn encode_key(transactional_id: &str) -> Result<Vec<u8>, EncodeError> {
    let key = TransactionLogKey {
        transactional_id: transactional_id.into(),
    };
    prefixed(KEY_TYPE, &key)
}

/// Writes version 0 at `transaction.version` 0, unless that would lose how the transaction ends.
pub(super) fn encode_value(
    transaction: &Transaction,
    cluster_version: i16,
) -> Result<Vec<u8>, EncodeError> {
    let topics = transaction
        .partitions
        .chunk_by(|a, b| a.0 == b.0)
        .map(|partitions| TransactionLogTopic {
            topic: (&*partitions[0].0).into(),
            partition_ids: partitions.iter().map(|(_, index)| index.0).collect(),
        });
    let status = State::ALL
        .iter()
        .position(|state| *state == transaction.state);
    let mut value = TransactionLogValue {
        producer_id: transaction.producer.id.0,
        producer_epoch: transaction.producer.epoch.0,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: status.expect("all states are listed") as i8,
        transaction_partitions: (transaction.state != State::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: transaction.updated.0,
        transaction_start_timestamp_ms: transaction.started.0,
        ..Default::default()
    };
    if cluster_version == 0 && transaction.client_version == 0 {
        return prefixed(0, &value);
    }
    value.previous_producer_id = transaction.previous_id.0;
    value.next_producer_id = transaction.next_id.unwrap_or(ProducerId::NONE).0;
    value.client_transaction_version = transaction.client_version;
    prefixed(1, &value)
}

pub(super) fn decode_key(key: &[u8]) -> Result<Arc<str>, String> {
    let key: TransactionLogKey<'_> = read_prefixed(key).map_err(|error| error.to_string())?;
    Ok((*key.transactional_id).into())
}

pub(super) fn decode_value(value: &[u8]) -> Result<Transaction, String> {
    let value: TransactionLogValue<'_> = read_prefixed(value).map_err(|error| error.to_string())?;
    let status = value.transaction_status;
    let state = usize::try_from(status)
        .ok()
        .and_then(|status| State::ALL.get(status));
    let state = *state.ok_or_else(|| format!("unknown transaction state {status}"))?;
    let producer = Producer::new(value.producer_id, value.producer_epoch);
    if producer.id.0 < 0 || producer.epoch.0 < 0 {
        return Err(format!(
            "invalid producer id {} or epoch {}",
            producer.id, producer.epoch
        ));
    }
    let mut partitions = Vec::new();
    if matches!(state, State::Ongoing | State::Prepare(_)) {
        for topic in value.transaction_partitions.iter().flatten() {
            let name: Arc<str> = (*topic.topic).into();
            partitions.extend(
                topic
                    .partition_ids
                    .iter()
                    .map(|index| (name.clone(), PartitionIndex(*index))),
            );
        }
    }
    partitions.sort();
    partitions.dedup();
    Ok(Transaction {
        producer,
        previous_id: ProducerId(value.previous_producer_id),
        next_id: (value.next_producer_id >= 0).then_some(ProducerId(value.next_producer_id)),
        bumped_from: None,
        timeout_ms: value.transaction_timeout_ms,
        state,
        partitions,
        started: Timestamp(value.transaction_start_timestamp_ms),
        updated: Timestamp(value.transaction_last_update_timestamp_ms),
        client_version: value.client_transaction_version,
    })
}

fn prefixed<'a>(version: i16, message: &impl Message<'a>) -> Result<Vec<u8>, EncodeError> {
    let mut writer = Writer::new();
    writer.int16(version);
    message.encode(&mut writer, version)?;
    Ok(writer.finish().0.into())
}

fn read_prefixed<'a, M: Message<'a>>(bytes: &'a [u8]) -> Result<M, DecodeError> {
    let mut reader = Reader::new([bytes]);
    let version = reader.int16()?;
    M::decode(&mut reader, version)
}
