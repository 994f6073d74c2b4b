//! The figures that a report has of each partition, gathered a bounded number at a time and added up off the shard.
//!
//! A partition that leaves the shard takes its counters to the sum of those that are gone. A survey therefore reads a
//! partition again if it has arrived or left since it was visited: a counter that goes back looks like a restart.

use super::health::{LogHealth, add_remote_writes, log_health};
use crate::metrics::{LogReport, RemotePartitionReport, Report, ShardReport, Traffic};
use crate::shard::Shard;
use crate::shard::data::{Partition, Turnover};
use crate::sorted::SortedMap;
use crate::types::{Now, PartitionId, Uuid};
use millstream_client::internal::{MirroredPartition, SharePartitionWindow};

/// Describes a partition if it is mirrored, which the shard does not know itself.
type Mirrored<'a> = &'a dyn Fn(PartitionId) -> Option<MirroredPartition>;

pub(crate) struct LogSurvey {
    /// The first partition that has not been visited. `None` after the last.
    next: Option<PartitionId>,
    turnover: Turnover,
    partitions: SortedMap<PartitionId, PartitionFigures>,
}

struct PartitionFigures {
    log: LogReport,
    traffic: Traffic,
    is_uncleanable: bool,
    spare_bytes: u64,
    health: LogHealth,
    remote: Option<Box<RemotePartitionReport>>,
    shares: Vec<SharePartitionWindow>,
    mirrored: Option<Box<MirroredPartition>>,
}

impl LogSurvey {
    fn new(turnover: Turnover) -> LogSurvey {
        LogSurvey {
            next: Some(PartitionId::new(Uuid::ZERO, 0)),
            turnover,
            partitions: SortedMap::new(),
        }
    }

    /// Whether it has exactly the partitions that the shard has now.
    pub(crate) fn is_complete(&self) -> bool {
        self.next.is_none() && self.turnover.is_empty()
    }

    pub(crate) fn mirrored_partitions(&self) -> impl Iterator<Item = &MirroredPartition> {
        self.partitions
            .values()
            .filter_map(|it| it.mirrored.as_deref())
    }

    pub(crate) fn add_to(mut self, report: &mut ShardReport) {
        for figures in self.partitions.values_mut() {
            let log = &figures.log;
            if figures.is_uncleanable {
                report.uncleanable.push((log.topic.clone(), log.partition));
            }
            report.spare_bytes += figures.spare_bytes;
            std::mem::take(&mut figures.health).add_to(&mut report.health);
            if let Some(remote) = figures.remote.take() {
                report.remote_writes.add(*remote);
            }
            report.shares.partitions.append(&mut figures.shares);
        }
        add_remote_writes(&report.remote_writes, &mut report.health);
        self.add_logs_to(&mut report.core);
    }

    /// Adds only the logs, before those that the report has, and the traffic of their topics.
    pub(crate) fn add_logs_to(self, report: &mut Report) {
        let mut logs = Vec::with_capacity(self.partitions.len() + report.logs.len());
        for PartitionFigures { log, traffic, .. } in self.partitions.into_values() {
            *report.topics.entry(log.topic.clone()).or_default() += traffic;
            logs.push(log);
        }
        logs.append(&mut report.logs);
        report.logs = logs;
    }
}

impl Shard {
    pub(crate) fn begin_survey(&mut self) -> LogSurvey {
        LogSurvey::new(self.partitions.subscribe_to_turnover())
    }

    /// Reads about `room` partitions and share partitions, in the order of their ids.
    pub(crate) fn continue_survey(
        &self,
        now: Now,
        survey: &mut LogSurvey,
        mirrored: Mirrored<'_>,
        mut room: usize,
    ) {
        let mut read = |id, partition: Option<&Partition>| match partition {
            Some(partition) => {
                let figures = self.partition_figures(partition, now, mirrored);
                let cost = 1 + figures.shares.len();
                survey.partitions.insert(id, figures);
                cost
            }
            None => {
                survey.partitions.remove(&id);
                1
            }
        };
        while room > 0
            && let Some(id) = survey.turnover.pop()
        {
            let is_visited = survey.next.is_none_or(|next| id < next);
            let cost = match is_visited {
                true => read(id, self.partitions.by_id(id)),
                false => 1,
            };
            room = room.saturating_sub(cost);
        }
        let Some(first) = survey.next else {
            return;
        };
        let mut rest = self.partitions.listed_from(first);
        while room > 0
            && let Some(partition) = rest.next()
        {
            room = room.saturating_sub(read(partition.id, Some(partition)));
        }
        survey.next = rest.next().map(|partition| partition.id);
    }

    /// All partitions at once, for the released functions that return a whole report.
    pub(crate) fn survey(&self, now: Now, mirrored: Mirrored<'_>) -> LogSurvey {
        let mut survey = LogSurvey::new(Turnover::default());
        self.continue_survey(now, &mut survey, mirrored, usize::MAX);
        survey
    }

    fn partition_figures(
        &self,
        partition: &Partition,
        now: Now,
        mirrored: Mirrored<'_>,
    ) -> PartitionFigures {
        let remote = (self.tiers.copier).partition_report(partition, self.partitions.env());
        PartitionFigures {
            log: self.log_report(partition, now),
            traffic: partition.traffic,
            is_uncleanable: partition.store.cleaning().is_uncleanable(),
            spare_bytes: partition.store.spare_bytes(),
            health: log_health(self, partition),
            remote: remote.map(Box::new),
            shares: self.shares.windows(partition, now).collect(),
            mirrored: mirrored(partition.id).map(Box::new),
        }
    }
}
