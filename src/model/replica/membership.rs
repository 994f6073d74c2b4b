//! Changes of the in-sync set: what a leader asks of the controller (AlterPartition), and what each answer means.
//!
//! A change is asked for once and stays open until it is answered or the metadata has moved on. An open change can
//! have been made already, so an error that may pass leads to the same change once more, and most others leave it
//! open until the next image.

use super::errors;
use crate::types::{LeaderEpoch, NodeId};

/// Microseconds until a change is asked for again after an error that may pass.
const RETRY_US: u64 = 50_000;

/// A member of an in-sync set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InSyncBroker {
    /// The broker.
    pub id: NodeId,
    /// Its epoch as it fetched last; -1 if it has not.
    pub broker_epoch: i64,
}

/// A change of the in-sync set that the controller is asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IsrChange {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition's epoch that the change is made on. It names the change in [`super::Leadership::change_answered`].
    pub partition_epoch: i32,
    /// The in-sync set as it is to be.
    pub isr: Vec<InSyncBroker>,
    /// Whether the leader is still recovering from an unclean election. Never: a log is recovered before it is led.
    pub recovering: bool,
}

#[doc(hidden)]
impl IsrChange {
    /// Whether the broker is to be in sync. A leader resigns by a change that leaves it out.
    pub fn includes(&self, id: NodeId) -> bool {
        self.isr.iter().any(|member| member.id == id)
    }
}

/// How a change was answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeAnswer {
    /// The partition as it is now.
    Changed {
        /// Its leader's epoch.
        leader_epoch: LeaderEpoch,
        /// Its epoch.
        partition_epoch: i32,
        /// Its in-sync set.
        isr: Vec<NodeId>,
    },
    /// Kafka's error code, of the partition or of the whole request.
    Refused(i16),
    /// The connection was lost: the change may have been made.
    Lost,
}

/// What a refused change leads to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reaction {
    /// The change was not made and cannot be: the in-sync set is as it was.
    Withdraw,
    /// The metadata has moved on. Nothing more is asked for before its next image.
    AwaitImage,
    /// The same change once more.
    Retry,
}

pub(super) fn reaction(code: i16) -> Reaction {
    match code {
        errors::OPERATION_NOT_ATTEMPTED | errors::INELIGIBLE_REPLICA => Reaction::Withdraw,
        errors::UNKNOWN_TOPIC_OR_PARTITION
        | errors::UNKNOWN_TOPIC_ID
        | errors::FENCED_LEADER_EPOCH
        | errors::INVALID_UPDATE_VERSION
        | errors::INVALID_REQUEST
        | errors::NEW_LEADER_ELECTED => Reaction::AwaitImage,
        _ => Reaction::Retry,
    }
}

/// How far the change is that was asked for last.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    /// There is none: the in-sync set is the metadata's.
    Settled,
    /// The controller has it.
    Asked(IsrChange),
    /// It is asked for again at this time.
    Again(u64, IsrChange),
    /// Only an image tells how it went, or puts it into effect.
    AwaitsImage,
}

impl Progress {
    pub(super) fn again(now_us: u64, change: IsrChange) -> Progress {
        Progress::Again(now_us + RETRY_US, change)
    }
}
