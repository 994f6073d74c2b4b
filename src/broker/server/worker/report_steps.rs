//! A shard's report for another thread, which asks for it step by step and does whatever needs no shard itself.

use super::Worker;
use super::mirrors::MirroredTopics;
use crate::metadata::Image;
use crate::metrics::ShardReport;
use crate::shard::{LogSurvey, count_partitions};
use crate::sorted::SortedMap;
use crate::types::{Now, ShardId, TopicId, Uuid};
use std::sync::Arc;

/// The partitions and topics of one step, at about 2 microseconds each.
const STEP_ENTRIES: usize = 512;
/// A step that has waited for the shard may take one entry for so many microseconds of its wait, which lengthens the
/// shard's rounds by a quarter at most. A shard whose rounds are long must not look silent because it needs many of them.
const WAITED_US_PER_ENTRY: u64 = 8;

pub(crate) enum ReportStep {
    /// For the next call of [`Worker::report_step`] on that shard.
    Partial(ShardId, Box<PartialReport>),
    Last(Box<ShardReport>, Remainder),
}

pub(crate) struct PartialReport {
    /// Where the search for deleted topics among those with fetched bytes continues.
    next_topic: Option<TopicId>,
    survey: LogSurvey,
}

/// What a report still lacks, and any thread can add.
pub(crate) struct Remainder {
    pub(super) survey: LogSurvey,
    pub(super) bytes_out: SortedMap<TopicId, u64>,
    pub(super) image: Arc<Image>,
}

impl Remainder {
    pub(crate) fn add_to(self, report: &mut ShardReport) {
        let mirrored = MirroredTopics::of(report.core.shard, self.survey.mirrored_partitions());
        report.readings.read(Worker::MIRROR_METRICS, &mirrored);
        self.survey.add_to(report);
        let report = &mut report.core;
        for (id, bytes) in self.bytes_out {
            let traffic = match self.image.topic_by_id(id) {
                Some(topic) => report.topics.entry(topic.name.clone()).or_default(),
                None => &mut report.gone,
            };
            traffic.bytes_out += bytes;
        }
        if let Some(cluster) = &mut report.cluster {
            count_partitions(&self.image, cluster);
        }
    }
}

impl Worker {
    /// Begins a report, or continues one. The step was asked for at `asked_us` on the monotonic clock.
    pub(crate) fn report_step(
        &mut self,
        now: Now,
        partial: Option<Box<PartialReport>>,
        asked_us: u64,
    ) -> ReportStep {
        let mut partial = partial.unwrap_or_else(|| {
            Box::new(PartialReport {
                next_topic: Some(Uuid::ZERO),
                survey: self.shard.begin_survey(),
            })
        });
        let waited_us = now.monotonic_us.saturating_sub(asked_us);
        let mut room = STEP_ENTRIES.max((waited_us / WAITED_US_PER_ENTRY) as usize);
        if let Some(first) = partial.next_topic {
            partial.next_topic = self.forget_deleted_topics(first, &mut room);
        }
        let mirrored = |id| self.cluster.mirrored_partition(now, id, &self.shard);
        self.shard
            .continue_survey(now, &mut partial.survey, &mirrored, room);
        if partial.next_topic.is_some() || !partial.survey.is_complete() {
            return ReportStep::Partial(self.shard.id(), partial);
        }
        let (report, remainder) = self.shard_report_of(now, partial.survey);
        ReportStep::Last(Box::new(report), remainder)
    }

    /// All steps at once, for the released functions that return a whole report.
    pub(crate) fn shard_report(&mut self, now: Now) -> ShardReport {
        let mut room = usize::MAX;
        self.forget_deleted_topics(Uuid::ZERO, &mut room);
        let mirrored = |id| self.cluster.mirrored_partition(now, id, &self.shard);
        let survey = self.shard.survey(now, &mirrored);
        let (mut report, remainder) = self.shard_report_of(now, survey);
        remainder.add_to(&mut report);
        report
    }

    fn forget_deleted_topics(&mut self, first: TopicId, room: &mut usize) -> Option<TopicId> {
        let exists = |id| self.shard.image().topic_by_id(id).is_some();
        self.metrics.forget_deleted_topics(first, room, exists)
    }
}
