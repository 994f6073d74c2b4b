//! Where two logs part (KIP-101, KIP-279, KIP-595). Both sides know which leader epoch wrote which offsets. The
//! follower names the epoch of its last record with each fetch; the leader answers with the end of that epoch in
//! its own log where the follower's log cannot be a beginning of it; the follower cuts its log and asks again.

use crate::mutation::{Mutation, planted};
use crate::types::{LeaderEpoch, Offset};

/// A leader epoch and the offset behind its last record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochEnd {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The offset behind the last record that it wrote.
    pub end: Offset,
}

impl EpochEnd {
    /// What a log answers that does not know an epoch.
    pub const UNKNOWN: EpochEnd = EpochEnd {
        epoch: LeaderEpoch::UNKNOWN,
        end: Offset::UNKNOWN,
    };

    fn is_unknown(self) -> bool {
        self.epoch == LeaderEpoch::UNKNOWN || self.end == Offset::UNKNOWN
    }
}

/// What a leader makes of a follower's position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// The follower's log is a beginning of the leader's.
    Agree,
    /// It is not: the answer is this epoch, and no records.
    Diverging(EpochEnd),
    /// The leader does not know so old an epoch: the answer is OFFSET_OUT_OF_RANGE.
    OutOfRange,
}

/// The leader's side. The follower has everything before `offset`, the last of it written in `last_fetched`. `known`
/// is the largest epoch up to `last_fetched` in the leader's log, and its end. A follower that names no epoch is not
/// compared.
pub fn compare(last_fetched: LeaderEpoch, offset: Offset, known: EpochEnd) -> Comparison {
    if last_fetched == LeaderEpoch::UNKNOWN || planted(Mutation::FetchedPastDivergence) {
        Comparison::Agree
    } else if known.is_unknown() {
        Comparison::OutOfRange
    } else if known.epoch < last_fetched || known.end < offset {
        Comparison::Diverging(known)
    } else {
        Comparison::Agree
    }
}

/// The follower's side: where to cut a log that ends at `own_end`, after the leader's answer `leader`. `own` is the
/// largest epoch up to `leader.epoch` in the follower's log, and its end. Where the follower does not have the
/// leader's epoch, the next fetch names an older one, and the leader answers again.
pub(super) fn cut(leader: EpochEnd, own: EpochEnd, own_end: Offset) -> Offset {
    if own.is_unknown() || leader.epoch == LeaderEpoch::UNKNOWN {
        leader.end.min(own_end)
    } else if own.epoch == leader.epoch {
        own.end.min(leader.end).min(own_end)
    } else {
        own.end.min(own_end)
    }
}
