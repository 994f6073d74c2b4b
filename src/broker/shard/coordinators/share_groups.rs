//! Carries a share group's `StateChange` from the group coordinator to the share coordinator, and the result back.
//!
//! The change is a reply that the shard addresses to itself, so the runtime releases it when its intent is committed.

use super::groups::{fail, step};
use super::runtime::{Coordinators, Replies, Step, active_coordinator};
use crate::group::Coordinator;
use crate::group::share::Action;
use crate::mail::{Answer, LeaderCall, LeaderResult, Outbox, ShareStateChange};
use crate::shard::data::{Activity, Partitions};
use crate::share_state::{DeleteState, InitializeState, ShareKey};
use crate::sorted::SortedSet;
use crate::types::{Desk, Now, PartitionId, ReturnTo, ShardId};
use crate::wire::ErrorCode;

/// How long the share coordinator may be unavailable before a change fails. Clients wait 30 s for a response.
const TIMEOUT_MS: u64 = 10_000;

/// Adds the change that the call behind `step` has begun. Returns whether there is one.
pub(super) fn add_state_change(
    step: &mut Step,
    coordinator: &mut Coordinator,
    shard: ShardId,
    partition: PartitionId,
) -> bool {
    let Some(change) = coordinator.take_state_change() else {
        return false;
    };
    let held = match change.holds_reply() {
        true => std::mem::take(&mut step.replies).into_vec(),
        false => Vec::new(),
    };
    let itself = ReturnTo {
        shard,
        desk: Desk::Leaders,
        ticket: 0,
    };
    let change = ShareStateChange {
        partition,
        change,
        held,
        error: None,
    };
    step.replies
        .push((itself, Answer::ShareStateChange(Box::new(change))));
    true
}

impl Coordinators {
    /// The intent of a change is committed, or has failed.
    pub(crate) fn send_state_change(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        pending: ShareStateChange,
        out: &mut Outbox,
    ) {
        if let Some(error) = pending.error {
            let errors = vec![error; pending.change.action.partitions().len()];
            return self.state_changed(partitions, now, pending, &errors, out);
        }
        let key = |partition: &PartitionId| ShareKey {
            group: pending.change.group.clone(),
            partition: *partition,
        };
        match &pending.change.action {
            Action::Initialize {
                state_epoch,
                start_offsets,
            } => {
                let calls = start_offsets
                    .iter()
                    .map(|(partition, start_offset)| InitializeState {
                        key: key(partition),
                        state_epoch: *state_epoch,
                        start_offset: *start_offset,
                    });
                let calls = calls.collect();
                call::<InitializeState>(partitions, now, calls, pending);
            }
            Action::Delete(deleted) => {
                let calls = deleted
                    .iter()
                    .map(|it| DeleteState { key: key(it) })
                    .collect();
                call::<DeleteState>(partitions, now, calls, pending);
            }
        }
    }

    /// `errors` has one code for each partition of the change.
    fn state_changed(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        pending: ShareStateChange,
        errors: &[ErrorCode],
        out: &mut Outbox,
    ) {
        let ShareStateChange {
            partition,
            change,
            held,
            ..
        } = pending;
        partitions.release(partition, Activity::ShareStateChange);
        let results = change.action.partitions().into_iter().zip(errors);
        let failed = results.filter(|(_, error)| **error != ErrorCode::NONE);
        let failed: SortedSet<_> = failed.map(|(partition, _)| partition.topic).collect();
        let error = errors
            .iter()
            .copied()
            .find(|error| *error != ErrorCode::NONE);
        if let Some(error) = error {
            let (group, error) = (&change.group, error.name());
            warn!(
                "failed to change the state of share group {group:?} at the share coordinator: {error}"
            );
        }
        let Ok((slot, _)) = active_coordinator::<Coordinator>(partitions, partition, false) else {
            // A coordinator that only pauses, for a new leader epoch, must not wait for this change forever.
            if let Some(runtime) = partitions
                .find(partition)
                .and_then(|(_, it)| it.runtime_mut())
                && let Some(coordinator) = runtime.machine_mut::<Coordinator>()
            {
                coordinator.abandon_state_change(&change);
            }
            for (caller, reply) in held {
                out.answer(caller, fail(reply, ErrorCode::NOT_COORDINATOR));
            }
            return;
        };
        self.run_group(partitions, now, slot, out, |coordinator, context| {
            let (decided, written) = coordinator.finish_state_change(context, &change, &failed);
            let error = written.err().or(error.map(for_client));
            let replies: Replies = held
                .into_iter()
                .map(|(caller, reply)| match error {
                    Some(error) => (caller, fail(reply, error)),
                    None => (caller, reply),
                })
                .collect();
            Step {
                replies,
                ..step(decided)
            }
        });
    }
}

fn call<C: LeaderCall>(
    partitions: &mut Partitions,
    now: Now,
    calls: Vec<C>,
    pending: ShareStateChange,
) {
    let then = move |coordinators: &mut Coordinators,
                     partitions: &mut Partitions,
                     now: Now,
                     results: Vec<LeaderResult<C>>,
                     out: &mut Outbox| {
        let errors = results
            .into_iter()
            .map(|result| result.err().map_or(ErrorCode::NONE, |it| it.code));
        coordinators.state_changed(partitions, now, pending, &errors.collect::<Vec<_>>(), out);
    };
    partitions.call_leaders::<C, Coordinators>(now, calls, TIMEOUT_MS, then);
}

/// The client knows nothing of the share coordinator, and retries at its group coordinator.
fn for_client(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED | ErrorCode::INVALID_REQUEST => {
            ErrorCode::UNKNOWN_SERVER_ERROR
        }
        _ => ErrorCode::COORDINATOR_NOT_AVAILABLE,
    }
}
