//! Commits offsets for a group that has members. Its coordinator refuses OffsetCommit from outside of the group, but
//! accepts a TxnOffsetCommit that names no member, as producers sent it before KIP-447.

use crate::Result;
use crate::cluster::Cluster;
use crate::reconcile::Positions;
use millstream_client::internal::{
    AdminClient, CoordinatorKey, Deadline, Outcome, To, group_by, is_moving,
};
use millstream_formats::wire::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, EndTxnRequest, EndTxnResponse, ErrorCode,
    InitProducerIdRequest, InitProducerIdResponse, TxnOffsetCommitPartition,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitTopic,
};

/// An interrupted commit is aborted after this time, or by the next one.
const TRANSACTION_TIMEOUT_MS: i32 = 10_000;
/// Later versions of TxnOffsetCommit and EndTxn need `transaction.version` 2.
const VERSION_MAX: i16 = 4;

/// Returns once the offsets are visible.
pub(crate) fn commit(
    local: &mut Cluster,
    transactional_id: &str,
    group: &str,
    positions: &Positions,
) -> Result<()> {
    let key = CoordinatorKey::Transaction(transactional_id.to_owned());
    let init = |admin: &mut AdminClient, to| {
        let request = InitProducerIdRequest {
            transactional_id: Some(transactional_id.into()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let it: InitProducerIdResponse = admin.call(to, &request)?.body()?;
        Ok(Outcome::new(
            it.error_code,
            None,
            (it.producer_id, it.producer_epoch),
        ))
    };
    let (producer_id, producer_epoch) = at_coordinator(local, &key, init)?;

    let request = AddOffsetsToTxnRequest {
        transactional_id: transactional_id.into(),
        producer_id,
        producer_epoch,
        group_id: group.into(),
    };
    at_coordinator(local, &key, |admin, to| {
        let response: AddOffsetsToTxnResponse = admin.call(to, &request)?.body()?;
        Ok(Outcome::new(response.error_code, None, ()))
    })?;

    let request = TxnOffsetCommitRequest {
        transactional_id: transactional_id.into(),
        group_id: group.into(),
        producer_id,
        producer_epoch,
        topics: topics(positions),
        ..Default::default()
    };
    at_coordinator(
        local,
        &CoordinatorKey::Group(group.to_owned()),
        |admin, to| {
            let reply = admin.call_up_to(to, &request, VERSION_MAX)?;
            let response: TxnOffsetCommitResponse = reply.body()?;
            let partitions = response.topics.iter().flat_map(|it| &it.partitions);
            let error = partitions.map(|it| it.error_code).find(|it| !it.is_none());
            Ok(Outcome::new(error.unwrap_or(ErrorCode::NONE), None, ()))
        },
    )?;

    let request = EndTxnRequest {
        transactional_id: transactional_id.into(),
        producer_id,
        producer_epoch,
        committed: true,
    };
    at_coordinator(local, &key, |admin, to| {
        let response: EndTxnResponse = admin.call_up_to(to, &request, VERSION_MAX)?.body()?;
        Ok(Outcome::new(response.error_code, None, ()))
    })?;
    // InitProducerId succeeds only after the transaction's markers are written.
    at_coordinator(local, &key, init).map(drop)
}

fn topics(positions: &Positions) -> Vec<TxnOffsetCommitTopic<'_>> {
    let partitions = positions.iter().filter_map(|((topic, index), it)| {
        let partition = TxnOffsetCommitPartition {
            partition_index: *index,
            committed_offset: it.offset?.0,
            committed_leader_epoch: it.epoch.0,
            committed_metadata: Some(it.metadata.as_str().into()),
        };
        Some((topic.as_str(), partition))
    });
    let topics = group_by(partitions).into_iter();
    Vec::from_iter(topics.map(|(name, partitions)| TxnOffsetCommitTopic {
        name: name.into(),
        partitions,
        ..Default::default()
    }))
}

/// Retries while the coordinator moves, or completes the previous transaction.
fn at_coordinator<T>(
    local: &mut Cluster,
    key: &CoordinatorKey,
    call: impl Fn(&mut AdminClient, To) -> millstream_client::Result<Outcome<T>>,
) -> Result<T> {
    let deadline = Deadline::after(local.admin.timeout());
    local.call(|admin| {
        let attempt = || {
            let found = deadline.retry(|| admin.find_coordinator(key), |it| is_moving(it.code))?;
            call(admin, To::Node(found.check("find the coordinator")?))
        };
        deadline
            .retry(attempt, |it| {
                is_moving(it.code) || it.code == ErrorCode::CONCURRENT_TRANSACTIONS
            })?
            .check("commit offsets in a transaction")
    })
}
