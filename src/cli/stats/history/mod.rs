//! The modes of `millstream stats` that show the hour that each broker keeps. Stalls name clients and files, so the
//! history comes over the Kafka connection and not from the metrics port.

mod seconds;
mod stalls;
mod trace;

pub(crate) use trace::Trace;

use crate::client::{Client, Connect, To};
use crate::failure::{Failure, warn};
use crate::output::{Out, list};
use crate::time;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args};
use millstream::types::{NodeId, Timestamp};
use millstream_client::clock::wall_ms;
use millstream_client::internal::{
    AdminClient, History, Second, Stage, StagePercentiles, Stall, StallCause, group_by, in_parallel,
};
use millstream_doctor::internal::HISTORY_SECONDS;
use serde_json::{Value, json};
use std::path::PathBuf;

const OTHER_MODES: [&str; 6] = ["at", "interval", "count", "topics", "hdr", "slow"];

#[derive(Args)]
#[command(group = ArgGroup::new("past").conflicts_with_all(OTHER_MODES))]
#[command(group = ArgGroup::new("by_stage").args(["history", "trace"]))]
pub(super) struct Past {
    /// Print each broker's rates, latency, stalls and events of the last DURATION [default: 1h], and exit. Needs
    /// Describe on the cluster.
    #[arg(long, group = "past", value_name = "DURATION", num_args = 0..=1, default_missing_value = "1h", value_parser = span)]
    history: Option<u32>,

    /// The time that a row of --history covers; by default enough for about 30 rows, and 1s in JSON.
    #[arg(long, value_name = "DURATION", value_parser = span, requires = "history",
        conflicts_with_all = OTHER_MODES, conflicts_with_all = ["stalls", "trace"])]
    step: Option<u32>,

    /// Print each broker's stalls and waits of the last DURATION [default: 1h] by cause, then the longest, and exit.
    #[arg(long, group = "past", value_name = "DURATION", num_args = 0..=1, default_missing_value = "1h", value_parser = span)]
    stalls: Option<u32>,

    /// Write the slowest second of the last hour and those around it as a trace for Perfetto, and exit.
    #[arg(long, group = "past", value_name = "FILE")]
    trace: Option<PathBuf>,

    /// Trace this time instead: 2027-01-15T08:00:05Z, -5m for so long ago, or @ and milliseconds since 1970.
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true, requires = "trace",
        conflicts_with_all = OTHER_MODES, conflicts_with_all = ["history", "stalls", "stage"])]
    around: Option<Timestamp>,

    /// The stage whose percentiles --history shows, and by which the slowest seconds are chosen [default: produce,
    /// the whole request].
    #[arg(long, value_parser = stage(), requires = "by_stage", conflicts_with_all = OTHER_MODES, conflicts_with = "stalls")]
    stage: Option<Stage>,
}

impl Past {
    pub(super) fn is_wanted(&self) -> bool {
        self.history.is_some() || self.stalls.is_some() || self.trace.is_some()
    }

    pub(super) fn run(self, connect: &Connect, node: Option<i32>) -> Result<(), Failure> {
        let seconds = self.history.or(self.stalls).unwrap_or(HISTORY_SECONDS);
        let histories = Histories::fetch(&mut Client::new(connect), node, seconds)?;
        if let Some(failures) = histories.failures() {
            warn(failures);
        }
        let stage = self.stage.unwrap_or(Stage::Produce);
        let mut out = Out::new(connect.json);
        if let Some(path) = &self.trace {
            Trace::new(&histories, self.around, stage)?.save(path, &mut out)?;
        } else if self.stalls.is_some() {
            stalls::show(&histories, &mut out)?;
        } else {
            seconds::show(&histories, self.step, stage, &mut out)?;
        }
        out.flush()
    }
}

/// What the brokers have answered.
pub(crate) struct Histories {
    cluster_id: String,
    /// By ascending id; at least one.
    brokers: Vec<History>,
    missing: Vec<(i32, Failure)>,
}

impl Histories {
    /// The last `seconds` of one broker or of all. It fails only if none of them answers.
    pub(crate) fn fetch(
        client: &mut Client,
        node: Option<i32>,
        seconds: u32,
    ) -> Result<Histories, Failure> {
        let mut cluster = client.cluster()?;
        let brokers = &mut cluster.brokers;
        brokers.retain(|broker| node.is_none_or(|node| node == broker.broker_id));
        brokers.sort_by_key(|broker| broker.broker_id);
        let connect = client.options();
        let results = in_parallel(brokers, |broker| match broker.is_fenced && node.is_none() {
            true => Err(Failure::connection("it is down or fenced")),
            false => of_broker(&mut Client::new(connect), NodeId(broker.broker_id), seconds),
        });
        let mut all = Histories {
            cluster_id: cluster.cluster_id.to_string(),
            brokers: Vec::new(),
            missing: Vec::new(),
        };
        for (broker, result) in cluster.brokers.iter().zip(results) {
            match result {
                Ok(history) => all.brokers.push(history),
                Err(failure) => all.missing.push((broker.broker_id, failure)),
            }
        }
        if !all.brokers.is_empty() {
            return Ok(all);
        }
        Err(all.failures().map(Failure::new).unwrap_or_else(|| {
            Failure::new("there is no such broker")
                .advise("`millstream cluster describe` lists them")
        }))
    }

    /// Why brokers are missing, with each reason once.
    pub(crate) fn failures(&self) -> Option<String> {
        let missing = self
            .missing
            .iter()
            .map(|(node, why)| (why.to_string(), *node));
        let reasons = group_by(missing).into_iter();
        let reasons = reasons.map(|(why, nodes)| format!("broker {}: {why}", list(&nodes)));
        (!self.missing.is_empty()).then(|| Vec::from_iter(reasons).join("; "))
    }
}

/// The last `seconds` of a broker.
pub(crate) fn of_broker(
    client: &mut AdminClient,
    node: NodeId,
    seconds: u32,
) -> Result<History, Failure> {
    match client.history(To::Node(node), -i64::from(seconds))? {
        Some(history) if history.node == node.0 => Ok(history),
        Some(history) => Err(Failure::new(format!(
            "broker {} answers at its address",
            history.node
        ))
        .advise("see its advertised.listeners")),
        None => Err(Failure::new("it keeps no history")
            .advise("it is Apache Kafka, or an older Millstream")),
    }
}

fn percentiles(second: &Second, stage: Stage) -> Option<&StagePercentiles> {
    second.stages.iter().find(|it| it.stage == stage)
}

/// What the slowest seconds are chosen by: the stage's maximum, or the longest stall if that is longer.
fn slowness_us(second: &Second, stage: Stage) -> u64 {
    let stalls = second.stalls.iter().filter(|stall| !stall.is_wait);
    let times = stalls.map(|stall| stall.duration_us);
    let of_stage = percentiles(second, stage).map(|it| it.max_us);
    times.chain(of_stage).max().unwrap_or(0)
}

fn per_second(count: u64, second: &Second) -> f64 {
    count as f64 * 1e3 / second.length_ms.max(1) as f64
}

pub(super) fn milliseconds(us: u64) -> String {
    format!("{:.2}", us as f64 / 1e3)
}

/// Begins a broker's part of the output.
fn heading(history: &History) -> String {
    let lengths = history.seconds.iter().map(|it| it.length_ms);
    let length = match lengths.fold(500, u64::saturating_add) / 1_000 {
        seconds @ ..600 => format!("{seconds} s"),
        seconds => format!("{} min", (seconds + 30) / 60),
    };
    format!("broker {}, the last {length}", history.node)
}

fn causes_json(parts: &[(StallCause, u64)]) -> Value {
    parts
        .iter()
        .map(|(cause, us)| (cause.name(), *us))
        .collect()
}

fn stall_json(stall: &Stall) -> Value {
    let mut object = json!(stall);
    object["parts"] = causes_json(&stall.parts);
    object
}

/// A duration in whole seconds.
fn span(text: &str) -> Result<u32, String> {
    let ms = time::duration_ms(text).ok_or("not a duration such as 90s or 15m")?;
    let seconds = u32::try_from(ms / 1_000).ok();
    seconds
        .filter(|seconds| (1..=HISTORY_SECONDS).contains(seconds))
        .ok_or_else(|| "from 1s to 1h, which is what brokers keep".into())
}

fn moment(text: &str) -> Result<Timestamp, String> {
    time::parse(text, Timestamp(wall_ms()))
        .ok_or_else(|| "not a time such as 2027-01-15T08:00:05Z or -5m".into())
}

fn stage() -> impl TypedValueParser<Value = Stage> {
    let known = || Stage::ALL.iter().copied().filter(|it| *it != Stage::Other);
    PossibleValuesParser::new(known().map(Stage::name))
        .map(move |name| known().find(|it| it.name() == name).unwrap_or_default())
}
