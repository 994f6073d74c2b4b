//! TxnOffsetCommit on the group's shard: offsets are written only inside a transaction that will send this partition a
//! marker (KIP-890). Otherwise they would stay pending forever.

use super::groups::{answer, step};
use super::runtime::{Coordinators, Step, active_coordinator, runtime_of};
use crate::group::{Call, Coordinator, TxnCommit};
use crate::mail::Outbox;
use crate::shard::data::{Partitions, Requester, Verification};
use crate::txn::Producer;
use crate::types::{Now, PartitionId, ReturnTo};
use crate::wire::ErrorCode;

/// A commit that waits for the transaction coordinator's answer.
pub(super) struct UnverifiedCommit {
    pub(super) caller: ReturnTo,
    pub(super) partition: PartitionId,
    pub(super) commit: TxnCommit,
}

impl UnverifiedCommit {
    fn refuse(&self, error: ErrorCode, out: &mut Outbox) {
        out.answer(self.caller, answer(self.commit.refuse(error)));
    }
}

impl Coordinators {
    /// Writes the offsets, or first asks whether the partition is in the transaction.
    pub(super) fn commit_in_transaction(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        request: UnverifiedCommit,
        is_verified: bool,
        out: &mut Outbox,
    ) {
        let slot = match active_coordinator::<Coordinator>(partitions, request.partition, true) {
            Ok((slot, _)) => slot,
            Err(error) => return request.refuse(error, out),
        };
        let (id, epoch) = (
            request.commit.producer_id(),
            request.commit.producer_epoch(),
        );
        let adds_partition = request.commit.adds_partition();
        let log = partitions.slot(slot).store.log();
        if log.producer_epoch(id).is_some_and(|newest| epoch < newest) {
            return request.refuse(ErrorCode::INVALID_PRODUCER_EPOCH, out);
        }
        let is_in_transaction = is_verified || log.has_open_transaction(id, epoch);
        if !is_in_transaction && (adds_partition || partitions.env().config.verifies_transactions())
        {
            let ticket = partitions.env_mut().next_ticket();
            runtime_of(partitions, slot).guards.insert((id, ticket));
            let verification = Verification {
                transactional_id: request.commit.transactional_id().clone(),
                producer_id: id,
                producer_epoch: epoch,
                adds_partition,
            };
            let led = (partitions.slot(slot).topic.clone(), request.partition);
            let (leaders, env) = partitions.leader_channel_with_env();
            leaders.verify(
                env,
                now,
                ticket,
                Requester::TxnOffsetCommit,
                verification,
                led,
            );
            self.unverified.insert(ticket, request);
            return;
        }
        self.run(
            partitions,
            now,
            slot,
            out,
            |coordinator: &mut Coordinator, context| Step {
                transaction: Some(Producer { id, epoch }),
                ..step(coordinator.handle(context, request.caller, Call::TxnCommit(request.commit)))
            },
        );
    }

    /// Takes the transaction coordinator's answer. If a marker of the producer arrived meanwhile, it may have ended the
    /// verified transaction, so the coordinator is asked again.
    pub(crate) fn transaction_verified(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        ticket: u64,
        error: ErrorCode,
        out: &mut Outbox,
    ) {
        let Some(request) = self.unverified.remove(&ticket) else {
            return;
        };
        let runtime = partitions
            .find(request.partition)
            .and_then(|(_, partition)| partition.runtime_mut());
        let is_guarded = runtime.is_some_and(|runtime| {
            runtime
                .guards
                .remove(&(request.commit.producer_id(), ticket))
        });
        let error = match error {
            ErrorCode::NONE => {
                return self.commit_in_transaction(partitions, now, request, is_guarded, out);
            }
            ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => ErrorCode::INVALID_TXN_STATE,
            // Every client retries this code, at the same group coordinator.
            ErrorCode::CONCURRENT_TRANSACTIONS
            | ErrorCode::NETWORK_EXCEPTION
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            error => error,
        };
        request.refuse(error, out);
    }

    /// The partition's coordinator is unloaded.
    pub(super) fn fail_unverified(&mut self, partition: PartitionId, out: &mut Outbox) {
        self.unverified.retain(|_, request| {
            if request.partition == partition {
                request.refuse(ErrorCode::NOT_COORDINATOR, out);
            }
            request.partition != partition
        });
    }
}
