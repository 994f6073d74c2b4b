//! The slowest records of a run, each with its own stages.

use super::html::escape;
use super::{Report, causes};
use crate::causes::{Cohort, Evidence, PathStage, Place, Record, Share};
use crate::sample::Metric;
use crate::units::{micros, percent, seconds};
use millstream_formats::internal::ColdSort;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

pub(super) const DEFINITION: &str = "Single records, each from its due time to its end. No two of a kind were in flight \
    at the same time.";

const RECORDS_PER_METRIC: usize = 2;
/// A leg's cause is named if it has more than this share.
const NAMED_SHARE: f64 = 0.5;

#[derive(Serialize, Deserialize)]
pub(super) struct Waterfall {
    metric: Metric,
    /// Its due time, since the start of the run.
    start_seconds: f64,
    latency_us: f64,
    /// The broker, unless the request had no response.
    node: Option<i32>,
    steps: Vec<Step>,
}

#[derive(Serialize, Deserialize)]
struct Step {
    stage: PathStage,
    /// After the record's due time.
    start_us: f64,
    duration_us: f64,
    shard: Option<u16>,
    follower: Option<i32>,
    cause: Option<Share>,
}

/// `origin` is the start of the run.
pub(super) fn slowest<'a>(
    metric: Metric,
    cohorts: &'a [Cohort],
    evidence: &Evidence<'a>,
    origin: f64,
) -> Vec<Waterfall> {
    let mut cohorts = Vec::from_iter(cohorts);
    cohorts.cold_sort_by_key(|cohort| Reverse(cohort.end_ns - cohort.first_ns));
    let mut chosen: Vec<&Cohort> = Vec::new();
    for cohort in cohorts {
        let is_apart = |it: &&Cohort| it.end_ns <= cohort.first_ns || cohort.end_ns <= it.first_ns;
        if chosen.len() < RECORDS_PER_METRIC && chosen.iter().all(is_apart) {
            chosen.push(cohort);
        }
    }
    let records = chosen.into_iter().map(|it| Record::oldest(metric, it));
    Vec::from_iter(records.map(|record| Waterfall::new(record, evidence, origin)))
}

impl Waterfall {
    fn new<'a>(record: Record<'a>, evidence: &Evidence<'a>, origin: f64) -> Waterfall {
        let steps = evidence.journey(record).into_iter().map(|(cohort, leg)| {
            let first = evidence.explain_leg(cohort, &leg).shares.first().copied();
            Step {
                stage: leg.stage,
                start_us: (leg.time.start - record.start) * 1e6,
                duration_us: leg.seconds() * 1e6,
                shard: leg.shard,
                follower: (cohort.path.follower).filter(|_| leg.stage == PathStage::Follower),
                cause: first.filter(|it| it.source.is_some() && it.share > NAMED_SHARE),
            }
        });
        Waterfall {
            metric: record.metric,
            start_seconds: record.start - origin,
            latency_us: record.latency() * 1e6,
            node: Some(record.cohort.path.connection.node).filter(|node| *node >= 0),
            steps: steps.collect(),
        }
    }

    fn html(&self) -> String {
        let broker = self.node.map(|node| format!(", broker {node}"));
        let mut html = format!(
            "<div class='card wide'><h3>{}: {} from {}{}</h3><table class='waterfall'><tbody>",
            self.metric.name(),
            micros(self.latency_us),
            seconds(self.start_seconds.max(0.0)),
            broker.unwrap_or_default()
        );
        let percent_of = |us: f64| (us / self.latency_us.max(1e-3) * 100.0).clamp(0.0, 100.0);
        // A broker counts in microseconds, so anything shorter is an error of rounding.
        for step in self.steps.iter().filter(|step| step.duration_us >= 1.0) {
            let place = match (step.follower, step.shard) {
                (Some(follower), _) => format!("broker {follower}"),
                (None, Some(shard)) => format!("shard {shard}"),
                (None, None) => String::new(),
            };
            let cause =
                (step.cause).map(|it| format!("{} {}", percent(it.share), causes::label(&it)));
            html += &format!(
                "\n<tr><td>{}<small>{place}</small><td>{}<td><div class='bar'>\
                 <i class='{}' style='left:{:.2}%;width:{:.2}%'></i></div><td>{}",
                escape(&step.stage.label()),
                micros(step.duration_us),
                colour(step.stage),
                percent_of(step.start_us),
                percent_of(step.duration_us),
                escape(&cause.unwrap_or_default()),
            );
        }
        html + "</table></div>\n"
    }
}

/// A class of the style sheet.
fn colour(stage: PathStage) -> &'static str {
    match stage.place() {
        Place::Client => "c1",
        Place::Broker => "c0",
        Place::Rest => "c4",
    }
}

pub(super) fn cards(run: &Report) -> String {
    run.causes.slowest.iter().map(Waterfall::html).collect()
}
