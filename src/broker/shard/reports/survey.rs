//! The figures that a report has of each log, gathered a bounded number of partitions at a time.

use super::health::add_log_health;
use crate::metrics::{LogReport, Traffic};
use crate::shard::Shard;
use crate::sorted::SortedMap;
use crate::types::{Now, PartitionId, Uuid};
use millstream_client::internal::Health;
use std::sync::Arc;

pub(crate) struct LogSurvey {
    /// `None` once it is complete.
    next: Option<PartitionId>,
    pub(super) logs: Vec<LogReport>,
    pub(super) topics: SortedMap<Arc<str>, Traffic>,
    pub(super) uncleanable: Vec<(Arc<str>, i32)>,
    pub(super) health: Health,
}

impl LogSurvey {
    pub(crate) fn is_complete(&self) -> bool {
        self.next.is_none()
    }
}

impl Shard {
    pub(crate) fn begin_survey(&self) -> LogSurvey {
        LogSurvey {
            next: Some(PartitionId::new(Uuid::ZERO, 0)),
            logs: Vec::with_capacity(self.partitions.count()),
            topics: SortedMap::new(),
            uncleanable: Vec::new(),
            health: Health::default(),
        }
    }

    /// Adds up to `count` partitions, in the order of their ids.
    pub(crate) fn continue_survey(&self, now: Now, survey: &mut LogSurvey, count: usize) {
        let Some(first) = survey.next else {
            return;
        };
        let mut rest = self.partitions.listed_from(first);
        for partition in rest.by_ref().take(count) {
            survey.logs.push(self.log_report(partition, now));
            *survey.topics.entry(partition.topic.clone()).or_default() += partition.traffic;
            if partition.store.cleaning().is_uncleanable() {
                (survey.uncleanable).push((partition.topic.clone(), partition.id.index.0));
            }
            add_log_health(self, partition, &mut survey.health);
        }
        survey.next = rest.next().map(|partition| partition.id);
    }

    /// All partitions at once.
    pub(crate) fn survey(&self, now: Now) -> LogSurvey {
        let mut survey = self.begin_survey();
        self.continue_survey(now, &mut survey, usize::MAX);
        survey
    }

    /// The traffic of the partitions that have been removed.
    pub(crate) fn removed_traffic(&self) -> Traffic {
        self.partitions.metrics().gone()
    }
}
