//! The messages between a coordinator and a worker, and the checks that make their contents safe to use.
//!
//! The worker sends a [`Greeting`] and the coordinator its [`Terms`]. Then each [`Request`] gets one [`Response`], until
//! [`Command::Close`]. Both sides must be of the same release, so only the greeting has to stay compatible.

use crate::causes::{SAMPLE_SPANS, Span};
use crate::cluster::{Cluster, Topic};
use crate::generator::{Portion, ScheduleEnd, Status};
use crate::ledger::Entry;
use crate::payload::Payloads;
use crate::sample::Sample;
use crate::settings::Settings;
use crate::workload::{Plan, parse_settings};
use crate::{Properties, Result};
use millstream_client::internal::StallCause;
use openssl::base64;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Of a greeting and of the terms.
pub(super) const OPENING_BYTES_MAX: u32 = 16 << 10;
/// Holds the largest payload file in Base64.
pub(super) const REQUEST_BYTES_MAX: u32 = 128 << 20;
/// Holds a sample with every bucket of its histograms in use, or a page of ledger entries.
pub(super) const RESPONSE_BYTES_MAX: u32 = 16 << 20;
pub(super) const ENTRIES_PER_RESPONSE: usize = 1 << 16;

/// With these bounds, no sum over the workers and no sum of two times overflows.
pub(super) const WORKERS_MAX: usize = 256;
pub(super) const COUNT_MAX: u64 = 1 << 44;
pub(super) const TIME_NS_MAX: u64 = 1 << 62;
const THREADS_MAX: usize = 1024;

#[derive(Serialize, Deserialize)]
pub(super) struct Greeting {
    pub(super) version: String,
    /// Whether another coordinator has the worker, which then closes the connection.
    pub(super) is_busy: bool,
    pub(super) machine: Properties,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Terms {
    pub(super) portion: Portion,
    /// After this long without a message, either side takes the other to be gone.
    pub(super) timeout_ms: u32,
}

/// `C` is a [`Command`] or a reference to one.
#[derive(Serialize, Deserialize)]
pub(super) struct Request<C> {
    /// How far the worker's clock is ahead of the coordinator's.
    pub(super) clock_offset_ns: i64,
    pub(super) command: C,
}

/// Most are methods of `Control`.
#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    Heartbeat,
    Start(Box<Job>),
    /// Ends the current schedule, and discards what has not been sampled.
    Reset,
    /// `start_ns` is on the coordinator's clock. Without a rate, the load is a closed loop.
    Produce {
        rate: Option<f64>,
        end: ScheduleEnd,
        start_ns: u64,
    },
    /// Counts from the start of the schedule, so that a new estimate of the clock does not move its end.
    Stop {
        after_ns: u64,
    },
    Abandon,
    PauseConsumers(bool),
    HasConsumed(Vec<Vec<i64>>),
    Sample,
    Status,
    LastRetriedError,
    /// The next entries of the ledgers. There are none after the last.
    Ledgers,
    Close,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Response {
    /// On the worker's clock.
    pub(super) received_ns: u64,
    pub(super) answered_ns: u64,
    /// An error is fatal for the run, but the worker still obeys [`Command::Close`].
    pub(super) reply: Result<Reply, String>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Done,
    Abandoned(u64),
    HasConsumed(bool),
    Sample(Box<Sample>),
    Status(Status),
    LastRetriedError(Option<String>),
    Ledgers(Vec<Entry>),
}

impl Response {
    pub(super) fn is_in_range(&self) -> bool {
        self.received_ns <= self.answered_ns
            && self.answered_ns <= TIME_NS_MAX
            && self.reply.as_ref().map_or(true, Reply::is_in_range)
    }
}

impl Reply {
    fn is_in_range(&self) -> bool {
        let are_counts = |counts: &[u64]| counts.iter().all(|count| *count <= COUNT_MAX);
        let is_time = |seconds: f64| (0.0..=TIME_NS_MAX as f64 / 1e9).contains(&seconds);
        let is_generators = |span: &Span| {
            is_time(span.start_seconds.abs())
                && is_time(span.end_seconds - span.start_seconds)
                && span.parts_us.len() <= StallCause::ALL.len()
                && (&span.broker, &span.what, &span.client_id) == (&None, &None, &None)
        };
        match self {
            Reply::Done | Reply::HasConsumed(_) | Reply::LastRetriedError(_) => true,
            Reply::Abandoned(records) => *records <= u64::MAX / WORKERS_MAX as u64,
            Reply::Status(status) => {
                status.acknowledged <= status.appended
                    && are_counts(&[status.appended, status.consumed, status.skipped])
            }
            Reply::Sample(sample) => {
                are_counts(&[
                    sample.produced.records,
                    sample.produced.bytes,
                    sample.produced.batch_bytes,
                    sample.consumed.records,
                    sample.consumed.bytes,
                    sample.consumed.batch_bytes,
                    sample.transactions,
                    sample.acknowledgements,
                    sample.retries,
                    sample.throttling.produce_responses,
                    sample.throttling.fetch_responses,
                ]) && is_time(sample.seconds)
                    && is_time(sample.cpu_seconds)
                    && sample.cohorts.are_valid()
                    && sample.spans.len() <= 2 * SAMPLE_SPANS
                    && sample.spans.iter().all(is_generators)
                    && sample.threads.len() <= THREADS_MAX
                    && sample
                        .threads
                        .iter()
                        .all(|thread| is_time(thread.busy_seconds) && is_time(thread.cpu_seconds))
            }
            Reply::Ledgers(entries) => entries.iter().all(|(.., range)| range.start <= range.end),
        }
    }
}

/// A run whose topics the coordinator has prepared.
#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    /// The flags of the load.
    arguments: Vec<String>,
    /// The values of `--payload-file`, in Base64.
    values: Option<Vec<String>>,
    pub(super) bootstrap: Vec<String>,
    pub(super) cluster_id: String,
    pub(super) security_protocol: String,
    pub(super) client_id: String,
    pub(super) timeout_ms: u32,
    pub(super) run_id: u32,
    pub(super) epoch_ns: u64,
    pub(super) topics: Vec<Topic>,
}

impl Job {
    pub(super) fn new(plan: &Plan, cluster: &Cluster) -> Job {
        let arguments = plan
            .arguments
            .iter()
            .map(|argument| argument.to_string_lossy().into_owned());
        let values = plan
            .payloads
            .values
            .iter()
            .map(|value| base64::encode_block(value));
        Job {
            arguments: arguments.collect(),
            values: plan
                .settings
                .payload_file
                .is_some()
                .then(|| values.collect()),
            bootstrap: plan.bootstrap.clone(),
            cluster_id: cluster.metadata.cluster_id.clone(),
            security_protocol: security_protocol(&plan.properties),
            client_id: plan.client.client_id.clone(),
            timeout_ms: milliseconds(plan.client.timeout),
            run_id: cluster.run_id,
            epoch_ns: plan.epoch_ns,
            topics: cluster.topics.clone(),
        }
    }

    /// Parses the flags, and checks that the topics match them.
    pub(super) fn load(&self) -> Result<(Settings, Payloads)> {
        let (settings, _) = parse_settings(self.arguments.iter().map(Into::into).collect())?;
        let matches = |topic: &Topic| {
            topic.start_offsets.len() >= settings.active_partitions.unwrap_or(1)
                && topic
                    .start_offsets
                    .iter()
                    .all(|offset| (-1..i64::MAX / 2).contains(offset))
                && topic.groups.len() == settings.group_count()
        };
        if self.topics.len() != settings.topics || !self.topics.iter().all(matches) {
            return Err("the topics of the job do not match its flags".into());
        }
        let payloads = match &self.values {
            Some(values) => {
                let values = values.iter().map(|value| base64::decode_block(value));
                Payloads::of(values.collect::<Result<_, _>>()?, &settings)?
            }
            None => Payloads::generated(&settings)?,
        };
        Ok((settings, payloads))
    }
}

pub(super) fn security_protocol(properties: &Properties) -> String {
    let named = properties.get("security.protocol");
    named.map_or("PLAINTEXT".into(), |name| name.trim().to_uppercase())
}

pub(super) fn milliseconds(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn load(change: impl FnOnce(&mut Value)) -> Result<(Settings, Payloads)> {
        let mut job = json!({
            "arguments": ["--groups=1", "--payload-file=/absent", "--stamp=value"],
            "values": [base64::encode_block(&[7; 25])],
            "bootstrap": [], "cluster_id": "", "security_protocol": "", "client_id": "", "timeout_ms": 1, "run_id": 1,
            "epoch_ns": 0,
            "topics": [{"name": "t", "start_offsets": [0], "groups": ["g"], "has_producers": true}],
        });
        change(&mut job);
        serde_json::from_value::<Job>(job)?.load()
    }

    #[test]
    fn job_carries_its_payload_and_is_refused_if_inconsistent() {
        assert_eq!(load(|_| {}).unwrap().1.values, [[7; 25]]);
        for (pointer, value) in [
            ("/arguments/0", json!("--threads=0")),
            ("/arguments/1", json!("--active-partitions=2")),
            ("/values", json!([])),
            ("/values/0", json!("AAAA")),
            ("/values/0", json!("!")),
            ("/topics", json!([])),
            ("/topics/0/start_offsets", json!([])),
            ("/topics/0/start_offsets/0", json!(i64::MAX)),
            ("/topics/0/groups", json!([])),
        ] {
            assert!(
                load(|job| *job.pointer_mut(pointer).unwrap() = value).is_err(),
                "{pointer}"
            );
        }
    }

    #[test]
    fn replies_that_would_overflow_are_out_of_range() {
        let mut sample = Sample::default();
        sample.consumed.bytes = u64::MAX;
        let mut status = Status::default();
        status.acknowledged = 1;
        let backwards = std::ops::Range { start: 2, end: 1 };
        for reply in [
            Reply::Sample(Box::new(sample)),
            Reply::Status(status),
            Reply::Abandoned(u64::MAX),
            Reply::Ledgers(vec![((0, None), (0, 0), backwards)]),
        ] {
            assert!(!reply.is_in_range());
        }
    }
}
