//! A shard's report for another thread, which asks for it step by step and does whatever needs no shard itself.

use super::Worker;
use crate::metadata::Image;
use crate::metrics::{Report, ShardReport, Traffic};
use crate::shard::{LogSurvey, count_partitions};
use crate::types::{Now, ShardId};
use std::sync::Arc;

/// The partitions of one step, at about 2 microseconds each.
const STEP_PARTITIONS: usize = 512;

pub(crate) enum ReportStep {
    /// For the next call of [`Worker::report_step`] on that shard.
    Partial(ShardId, Box<PartialReport>),
    Last(Box<ShardReport>, Remainder),
}

pub(crate) struct PartialReport {
    survey: LogSurvey,
    began_with: Turnover,
}

/// Changes when a partition's counters leave the shard or arrive: those of removed partitions, arrivals and departures.
type Turnover = (Traffic, u64, u64);

/// What a report still lacks, and any thread can add.
pub(crate) struct Remainder {
    pub(super) bytes_out: Vec<(Arc<str>, u64)>,
    pub(super) image: Arc<Image>,
}

impl Remainder {
    pub(crate) fn add_to(self, report: &mut Report) {
        for (topic, bytes) in self.bytes_out {
            report.topics.entry(topic).or_default().bytes_out += bytes;
        }
        if let Some(cluster) = &mut report.cluster {
            count_partitions(&self.image, cluster);
        }
    }
}

impl Worker {
    /// Begins a report, or continues one. If it `is_late`, this step is the last.
    pub(crate) fn report_step(
        &mut self,
        now: Now,
        partial: Option<Box<PartialReport>>,
        is_late: bool,
    ) -> ReportStep {
        let moves = &self.shard_moves.counters;
        let turnover = (self.shard.removed_traffic(), moves.arrived, moves.departed);
        let mut partial = partial.unwrap_or_else(|| {
            Box::new(PartialReport {
                survey: self.shard.begin_survey(),
                began_with: turnover,
            })
        });
        if partial.began_with == turnover {
            let count = if is_late { usize::MAX } else { STEP_PARTITIONS };
            self.shard.continue_survey(now, &mut partial.survey, count);
        } else {
            // A partition may be counted twice or not at all, and a counter that goes back looks like a restart.
            partial.survey = self.shard.survey(now);
        }
        if !partial.survey.is_complete() {
            return ReportStep::Partial(self.shard.id(), partial);
        }
        let (report, remainder) = self.shard_report_of(now, partial.survey);
        ReportStep::Last(Box::new(report), remainder)
    }
}
