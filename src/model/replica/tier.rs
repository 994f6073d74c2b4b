//! A follower skips the records that are in the remote tier: Kafka's `TierStateMachine` (KIP-405, KIP-1023).
//!
//! It asks its leader where the log and the local log start, and for the last tiered offset. Then it restarts its log after a
//! remote record, with the leader epochs and the producer snapshot up to there. The inquiry is *required* after
//! OFFSET_MOVED_TO_TIERED_STORAGE. An empty follower also makes one before it copies anything, and copies if that fails.

use crate::types::{LeaderEpoch, Offset, PartitionId};

/// Identifies an inquiry at the fetcher, which waits for it until `until_us`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TierTicket {
    pub id: PartitionId,
    pub leader_epoch: LeaderEpoch,
    /// The end of the follower's log.
    pub own_end: Offset,
    pub is_required: bool,
    pub(super) until_us: u64,
}

/// What the leader is asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TierQuery {
    LogStart,
    LocalStart,
    LastTiered,
    /// The end of that epoch or of the next older one.
    EpochEnd(LeaderEpoch),
}

/// Records of the leader's log after which a follower may start.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct TierStart {
    pub log_start: Offset,
    /// `follower.fetch.last.tiered.offset.enable`.
    prefers_last_tiered: bool,
    pub last_tiered: Option<(LeaderEpoch, Offset)>,
    /// The record before the leader's local log.
    pub(crate) before_local: Option<(LeaderEpoch, Offset)>,
}

#[derive(Clone, Copy, Debug)]
pub struct TierInquiry {
    pub ticket: TierTicket,
    pub query: TierQuery,
    local_start: (LeaderEpoch, Offset),
    start: TierStart,
}

#[derive(Debug)]
pub enum TierStep {
    Ask(TierInquiry),
    Restart(TierStart),
    /// The leader has nothing that could be skipped, or cannot tell.
    GiveUp,
}

impl TierStart {
    /// The record after which the log restarts. `end_of` tells the last offset of the remote segment that has a record.
    ///
    /// A segment's producer snapshot is of the leader's history only if the segment ends with one of these records: after an
    /// unclean election it may continue into records that the leader lacks. Otherwise the snapshot has to be rebuilt, which
    /// is worth it only for the records that the leader cannot send.
    pub fn choose(
        self,
        end_of: impl Fn((LeaderEpoch, Offset)) -> Option<Offset>,
    ) -> Option<(LeaderEpoch, Offset)> {
        let mut records = [self.before_local, self.last_tiered];
        if self.prefers_last_tiered {
            records.reverse();
        }
        let exact = records
            .into_iter()
            .flatten()
            .find(|record| end_of(*record) == Some(record.1));
        exact.or(self.before_local.filter(|record| end_of(*record).is_some()))
    }
}

impl TierInquiry {
    pub fn new(ticket: TierTicket, follows_last_tiered: bool) -> TierInquiry {
        TierInquiry {
            ticket,
            query: TierQuery::LogStart,
            local_start: (LeaderEpoch::UNKNOWN, Offset::UNKNOWN),
            start: TierStart {
                prefers_last_tiered: follows_last_tiered,
                ..TierStart::default()
            },
        }
    }

    /// Takes the leader's answer to the query, in which -1 is unknown.
    pub fn on_answer(mut self, epoch: LeaderEpoch, offset: Offset) -> TierStep {
        match self.query {
            TierQuery::LastTiered => {
                let next = offset.plus(1);
                let skips = next > self.ticket.own_end.max(self.start.log_start);
                self.start.last_tiered =
                    (skips && next >= self.local_start.1).then_some((epoch, offset));
                self.ask_for_epoch()
            }
            _ if offset < Offset(0) => TierStep::GiveUp,
            TierQuery::LogStart => {
                self.start.log_start = offset;
                self.ask(TierQuery::LocalStart)
            }
            TierQuery::LocalStart => {
                self.local_start = (epoch, offset);
                self.ask(TierQuery::LastTiered)
            }
            TierQuery::EpochEnd(_) => {
                let (local_epoch, local_start) = self.local_start;
                let is_earlier = offset >= local_start;
                let epoch = if is_earlier { epoch } else { local_epoch };
                self.start.before_local = Some((epoch, local_start.plus(-1)));
                self.finish()
            }
        }
    }

    fn ask(self, query: TierQuery) -> TierStep {
        TierStep::Ask(TierInquiry { query, ..self })
    }

    /// Finds the epoch of the record before the local log, if the follower lacks that record.
    fn ask_for_epoch(mut self) -> TierStep {
        let (epoch, local_start) = self.local_start;
        if local_start > self.ticket.own_end.max(self.start.log_start) {
            if epoch.0 > 0 {
                return self.ask(TierQuery::EpochEnd(LeaderEpoch(epoch.0 - 1)));
            }
            self.start.before_local = Some((epoch, local_start.plus(-1)));
        }
        self.finish()
    }

    fn finish(self) -> TierStep {
        match self.start.last_tiered.or(self.start.before_local) {
            Some(_) => TierStep::Restart(self.start),
            None => TierStep::GiveUp,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follower_starts_at_a_segments_end_or_else_at_the_leaders_local_log() {
        let record = |offset| (LeaderEpoch(0), Offset(offset));
        let start = |last| TierStart {
            before_local: Some(record(9)),
            last_tiered: Some(record(last)),
            ..TierStart::default()
        };
        // The leader shares offsets up to 12 of a segment that ends at 19, and later uploads one that ends at 29.
        let end_of =
            |(_, offset): (LeaderEpoch, Offset)| Some(Offset(if offset.0 <= 12 { 19 } else { 29 }));
        assert_eq!(start(12).choose(end_of), Some(record(9)));
        assert_eq!(start(12).choose(|_| None), None);
        assert_eq!(start(29).choose(end_of), Some(record(29)));
    }
}
