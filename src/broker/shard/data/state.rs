//! The state machine of a partition's activities. No other file assigns this state.
//!
//! [`PartitionState`] knows neither the store nor the shard. It records what runs, answers from the table in `activity.rs`
//! what may begin, and asserts each transition.

#[cfg(test)]
mod tests;

use super::activity::{Activities, Activity, FILE_JOBS, Kind};
use crate::config::Address;
use crate::log::Cut;
use crate::metadata;
use crate::types::{LeaderEpoch, NodeId, Offset, Timestamp};

/// What is being done to a partition.
pub(crate) struct PartitionState {
    /// Includes the activities that the other fields imply, so that every question is one test of bits.
    running: Activities,
    life: Life,
    /// The role of [`Activity::PendingRole`].
    turn: Option<Turn>,
    /// The leader epoch and the first offset of [`Activity::AbandonedTail`].
    abandoned: Option<(LeaderEpoch, Offset)>,
    /// Its topic has rules for batches that most topics lack.
    has_batch_rules: bool,
    /// It has such rules or a pending role. One flag for both keeps the rules free for other topics.
    diverts_batches: bool,
}

impl PartitionState {
    pub(super) fn new() -> PartitionState {
        PartitionState {
            running: Activities::default(),
            life: Life::Serving,
            turn: None,
            abandoned: None,
            has_batch_rules: false,
            diverts_batches: false,
        }
    }

    #[inline]
    pub(crate) fn is_running(&self, activity: Activity) -> bool {
        self.running.contains(activity)
    }

    /// Whether the table lets the activity begin. Services ask `Partition::may_begin`, which also consults the log.
    #[inline]
    pub(super) fn allows(&self, activity: Activity) -> bool {
        !self.running.intersects(activity.excluded_by())
    }

    #[inline]
    pub(super) fn has_file_job(&self) -> bool {
        self.running.intersects(FILE_JOBS)
    }

    /// Begins a file job or a task that is known to be allowed. `Partitions::end` ends it.
    pub(crate) fn begin(&mut self, activity: Activity) {
        assert!(
            matches!(activity.kind(), Kind::FileJob | Kind::Task) && self.allows(activity),
            "{activity:?} cannot begin during {:?}",
            self.running
        );
        self.change(activity, true);
    }

    pub(super) fn end(&mut self, activity: Activity) {
        assert!(
            matches!(activity.kind(), Kind::FileJob | Kind::Task),
            "{activity:?} is neither a file job nor a task"
        );
        self.change(activity, false);
    }

    /// Records that the first claim was made, or that the last one was released.
    pub(super) fn set_claimed(&mut self, activity: Activity, is_claimed: bool) {
        assert!(activity.kind() == Kind::Claim, "{activity:?} is no claim");
        self.change(activity, is_claimed);
    }

    fn change(&mut self, activity: Activity, is_running: bool) {
        assert!(
            self.is_running(activity) != is_running,
            "{activity:?} {} twice",
            if is_running { "begins" } else { "ends" }
        );
        self.running.set(activity, is_running);
    }

    #[inline]
    pub(crate) fn life(&self) -> Life {
        self.life
    }

    #[inline]
    pub(crate) fn is_serving(&self) -> bool {
        matches!(self.life, Life::Serving)
    }

    /// Begins, advances or ends a stage.
    pub(crate) fn enter(&mut self, next: Life) {
        assert!(
            self.may_enter(next),
            "{next:?} cannot follow {:?} during {:?}",
            self.life,
            self.running
        );
        if let Some(stage) = self.life.stage() {
            self.change(stage, false);
        }
        if let Some(stage) = next.stage() {
            self.change(stage, true);
        }
        self.life = next;
    }

    fn may_enter(&self, next: Life) -> bool {
        use CutStep::{Closing, Emptying, Noted, Noting, Truncated};
        use Life::{Cutting, Moving};
        match (self.life, next) {
            (_, Cutting(Emptying(_))) => self.allows(Activity::Truncation),
            (Cutting(Emptying(_)), Cutting(Closing(_))) => !self.has_file_job(),
            (Cutting(Emptying(_) | Closing(_)), Cutting(Noting(_)))
            | (Cutting(Noted(..)), Cutting(Truncated)) => {
                self.allows(Activity::TruncationCheckpoint)
            }
            (Cutting(Noting(_)), Cutting(Noted(..))) => true,
            (_, Moving(MoveStep::Emptying(_))) => self.allows(Activity::DirectorySwitch),
            (Moving(MoveStep::Emptying(_)), Moving(MoveStep::Closing(_)))
            | (Cutting(_) | Moving(_), Life::Serving) => !self.has_file_job(),
            (Life::Closing, Life::Closed) => true,
            (_, Life::Closing) => self.allows(Activity::Shutdown),
            (_, Life::Dying { .. }) => self.allows(Activity::Deletion),
            (_, Life::Serving | Cutting(_) | Moving(_) | Life::Closed) => false,
        }
    }

    /// Whether its checkpoint entries are lowered for a truncation, and must not rise before that is done.
    pub(crate) fn has_lowered_checkpoints(&self) -> bool {
        matches!(
            self.life,
            Life::Cutting(CutStep::Noting(_) | CutStep::Noted(..))
        )
    }

    #[inline]
    pub(crate) fn has_pending_role(&self) -> bool {
        self.is_running(Activity::PendingRole)
    }

    /// Whether a producer's batch has to leave the usual path.
    #[inline]
    pub(super) fn diverts_batches(&self) -> bool {
        self.diverts_batches
    }

    pub(super) fn set_batch_rules(&mut self, has_batch_rules: bool) {
        self.has_batch_rules = has_batch_rules;
        self.update_diversion();
    }

    fn update_diversion(&mut self) {
        self.diverts_batches = self.has_batch_rules || self.has_pending_role();
    }

    pub(crate) fn pending_role(&self) -> Option<&Turn> {
        self.turn.as_ref()
    }

    /// Replaces the pending role.
    pub(crate) fn set_pending_role(&mut self, turn: impl Into<Option<Turn>>) {
        self.turn = turn.into();
        self.running.set(Activity::PendingRole, self.turn.is_some());
        self.update_diversion();
    }

    /// Returns the pending role, which the caller takes up now.
    pub(crate) fn take_pending_role(&mut self) -> Turn {
        assert!(
            self.allows(Activity::RoleChange),
            "the role cannot change during {:?}",
            self.running
        );
        self.change(Activity::PendingRole, false);
        self.update_diversion();
        self.turn.take().expect("a role is pending")
    }

    /// Applies the partition's metadata: a replica that was passed over stays so until it is in sync.
    pub(crate) fn update_passed_over(&mut self, is_uncompared: bool, is_in_sync: bool) {
        if is_uncompared || is_in_sync {
            self.running.set(Activity::PassedOver, is_uncompared);
        }
    }

    /// In that leader epoch, no follower can fetch beyond that offset.
    pub(crate) fn abandon_tail(&mut self, epoch: LeaderEpoch, offset: Offset) {
        self.abandoned = Some((epoch, offset));
        self.running.set(Activity::AbandonedTail, true);
    }

    /// Returns the start of a tail that was abandoned before that leader epoch, and forgets it.
    pub(crate) fn take_abandoned_tail(&mut self, epoch: LeaderEpoch) -> Option<Offset> {
        let (_, offset) = self.abandoned.take_if(|(then, _)| *then < epoch)?;
        self.change(Activity::AbandonedTail, false);
        Some(offset)
    }
}

/// Where a partition is in its life on this shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Life {
    Serving,
    /// Some of its log is to go, and has not yet.
    Cutting(CutStep),
    /// Its log is about to lie in another log directory.
    Moving(MoveStep),
    /// Its log is being closed for a clean stop.
    Closing,
    Closed,
    /// Deleted; its directory goes when nothing of it is in flight, and that install waits for it.
    Dying {
        install: u64,
    },
}

impl Life {
    fn stage(self) -> Option<Activity> {
        Some(match self {
            Life::Serving => return None,
            Life::Cutting(CutStep::Noting(_) | CutStep::Truncated) => {
                Activity::TruncationCheckpoint
            }
            Life::Cutting(_) => Activity::Truncation,
            Life::Moving(_) => Activity::DirectorySwitch,
            Life::Closing | Life::Closed => Activity::Shutdown,
            Life::Dying { .. } => Activity::Deletion,
        })
    }
}

/// A role that a partition takes up when nothing is on its way into its log. It has all that the image said which
/// brought it: the shard's own image may be an older one until that is in force.
#[derive(Clone, Debug)]
pub(crate) enum Turn {
    /// To lead it.
    Lead(Box<metadata::Partition>),
    /// To follow that broker, which listens there.
    Follow(NodeId, Option<Address>),
    /// To tell the controller where its log ends, because nobody leads.
    Report,
}

/// What a truncation is waiting for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CutStep {
    /// Whatever is in flight.
    Emptying(Cut),
    /// The log's closing.
    Closing(Cut),
    /// The checkpoints' being written.
    Noting(Cut),
    /// Operations that began while the checkpoints were written, which ended at that time.
    Noted(Cut, Timestamp),
    /// The write of the high watermark checkpoint. The log is truncated, and its new store is shut.
    Truncated,
}

/// What has to end before a log lies elsewhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MoveStep {
    /// Whatever is in flight; since that time.
    Emptying(Timestamp),
    /// The log's closing, and what follows from it.
    Closing(Timestamp),
}
