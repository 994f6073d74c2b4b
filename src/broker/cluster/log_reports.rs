//! The logs that this broker reports to its controller with heartbeats (`controller::log_election`).
//!
//! The log of a leaderless partition is reported at once and again with every periodic heartbeat. A loss of committed
//! records is reported until a heartbeat has been answered.

use crate::controller::{LOGS_PER_HEARTBEAT_MAX, partition_of};
use crate::metadata::{Image, NO_LEADER};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::PartitionId;
use millstream_formats::internal::ReplicaLog;

#[derive(Default)]
pub(super) struct LogReports {
    logs: SortedMap<PartitionId, ReplicaLog>,
    unsent: SortedSet<PartitionId>,
    /// Losses that the controller has not acknowledged.
    losses: SortedSet<PartitionId>,
    /// Those of them that the heartbeat in flight carries.
    losses_in_flight: Vec<PartitionId>,
    /// Where the committed and the synced records ended, of logs that were shorter at their last report.
    missing_up_to: SortedMap<PartitionId, (i64, i64)>,
}

impl LogReports {
    pub(super) fn add(&mut self, mut log: ReplicaLog) {
        let id = partition_of(&log);
        if log.has_lost_records {
            self.losses.insert(id);
            self.losses_in_flight.retain(|sent| *sent != id);
        }
        // The high watermark is lowered to the end of a log that has lost records.
        let (committed_end, synced_end) = self.missing_up_to.remove(&id).unwrap_or_default();
        log.committed_end = log.committed_end.max(committed_end);
        log.synced_end = log.synced_end.max(synced_end);
        if log.committed_end > log.log_end {
            (self.missing_up_to).insert(id, (log.committed_end, log.synced_end));
        }
        self.logs.insert(id, log);
        self.unsent.insert(id);
    }

    /// Whether the controller may still take a damaged replica for a clean candidate.
    pub(super) fn has_unacknowledged_loss(&self) -> bool {
        !self.losses.is_empty()
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// The logs for the next heartbeat. Without `repeats`, each is sent only once.
    pub(super) fn take(&mut self, image: &Image, repeats: bool) -> Vec<ReplicaLog> {
        self.unsent.extend(self.losses.iter().copied());
        if self.unsent.is_empty() {
            self.logs.retain(|id, log| is_leaderless(image, *id, log));
            self.missing_up_to
                .retain(|id, _| image.partition(id.topic, id.index).is_some());
            self.unsent
                .extend(self.logs.keys().copied().filter(|_| repeats));
        }
        self.losses_in_flight.clear();
        let mut batch = Vec::new();
        while batch.len() < LOGS_PER_HEARTBEAT_MAX
            && let Some(id) = self.unsent.pop_first()
        {
            let (log, has_lost_records) = (&self.logs[&id], self.losses.contains(&id));
            if has_lost_records {
                self.losses_in_flight.push(id);
            }
            if has_lost_records || is_leaderless(image, id, log) {
                batch.push(ReplicaLog {
                    has_lost_records,
                    ..log.clone()
                });
            }
        }
        batch
    }

    /// The controller has accepted the last heartbeat.
    pub(super) fn acknowledged(&mut self) {
        for id in self.losses_in_flight.drain(..) {
            self.losses.remove(&id);
        }
    }
}

fn is_leaderless(image: &Image, id: PartitionId, log: &ReplicaLog) -> bool {
    image
        .partition(id.topic, id.index)
        .is_some_and(|(_, partition)| {
            partition.leader == NO_LEADER && partition.leader_epoch.0 == log.leader_epoch
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_is_remembered_until_the_log_has_grown_beyond_it() {
        let mut reports = LogReports::default();
        let mut report = |log_end, committed_end| {
            reports.logs.clear();
            let log = ReplicaLog {
                log_end,
                committed_end,
                ..Default::default()
            };
            reports.add(log.clone());
            reports.logs[&partition_of(&log)].committed_end
        };
        assert_eq!(
            [
                report(10, 200),
                report(50, 50),
                report(210, 205),
                report(60, 60)
            ],
            [200, 200, 205, 60]
        );
    }

    #[test]
    fn losses_are_repeated_until_acknowledged_in_heartbeats_of_bounded_size() {
        let (mut reports, image) = (LogReports::default(), Image::new());
        for partition in 0..=LOGS_PER_HEARTBEAT_MAX as i32 {
            reports.add(ReplicaLog {
                partition,
                has_lost_records: true,
                ..Default::default()
            });
        }
        for _ in 0..2 {
            assert_eq!(reports.take(&image, true).len(), LOGS_PER_HEARTBEAT_MAX);
        }
        reports.acknowledged();
        assert!(reports.has_unacknowledged_loss());
        assert_eq!(reports.take(&image, true).len(), 1);
        reports.acknowledged();
        assert!(!reports.has_unacknowledged_loss());
        assert!(reports.take(&image, true).is_empty());
    }
}
