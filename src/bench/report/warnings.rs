//! What a reader must know before trusting a run's numbers.

use super::limit::lowest_failures;
use super::percentile::P99;
use super::{Interval, Limit, Phase, Report, tables};
use crate::causes::Source;
use crate::cluster::Cluster;
use crate::growth::Queue;
use crate::sample::Metric;
use crate::settings::{Mode, Settings};
use crate::throttle::Throttling;
use crate::units::{brokers, bytes, count, frequency, micros, percent, plural, seconds};
use crate::{storage, warmup};
use serde::{Deserialize, Serialize};

/// Timer delays below this are ordinary wake-up latency.
const NOTABLE_DELAY_US: u64 = 500;
/// With less idle time, threads often wait for a CPU.
const IDLE_SHARE_MIN: f64 = 0.15;
/// One batch more or less changes the rate by a hundredth.
const BATCHES_MIN: u64 = 100;
/// If the brokers have this share of the tail, the generator's lateness has hardly added to it.
const BROKERS_SHARE: f64 = 0.8;

/// In JSON, only its text.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Warning {
    /// Warnings of one kind differ only in their details. `None` if the text has none.
    #[serde(skip)]
    kind: Option<Kind>,
    pub(super) text: String,
}

#[derive(PartialEq)]
enum Kind {
    Partial,
    Rate,
    FinalPause,
    Drift,
    OutOfSync,
    SlowDisk,
    UnwatchedDisks,
    FewSamples,
    FlushInMemory,
    QuotaSearch,
    Quota,
    Stall,
    SaturatedGenerator,
    LateGenerator,
    NoIdleTime,
    Clocks,
    Writeback,
    Retries,
    ClosedLoop,
    NoAcks,
    FewBatches,
    OtherProducers,
    /// A count of records, with its label.
    Delivery(&'static str),
}

impl Warning {
    /// One whose text is the same in every round.
    pub(super) fn note(text: String) -> Warning {
        Warning { kind: None, text }
    }

    pub(super) fn is_like(&self, other: &Warning) -> bool {
        self.kind == other.kind && (self.kind.is_some() || self.text == other.text)
    }
}

pub(super) fn of(report: &Report, settings: &Settings, cluster: &Cluster) -> Vec<Warning> {
    let mut warnings = Vec::new();
    let mut warn = |kind, text| {
        warnings.push(Warning {
            kind: Some(kind),
            text,
        })
    };
    let delivery = &report.delivery;
    let counted = [
        (
            report.lost_records(),
            "Acknowledged records that were never consumed",
        ),
        (
            delivery.deleted_unread,
            "Offsets that the broker deleted before the consumers reached them",
        ),
        (
            delivery.duplicates.unwrap_or(0),
            "Records that were consumed more than once",
        ),
        (
            delivery.unsent,
            "Records that were due but never sent, and are not in the percentiles",
        ),
    ];
    if let Some(reason) = &report.partial {
        let is_silent = |it: &&Interval| it.produced_per_second + it.consumed_per_second == 0.0;
        let silent = report.intervals.iter().rev().take_while(is_silent);
        let silent_seconds: f64 = silent.map(|it| it.seconds).sum();
        let outage = if silent_seconds > 0.0 {
            format!(
                " No record completed in its last {}.",
                seconds(silent_seconds)
            )
        } else {
            String::new()
        };
        warn(
            Kind::Partial,
            format!(
                "This result is partial: {reason}.{outage} Records that were still in flight are not in the percentiles, and delivery was not checked."
            ),
        );
    }
    let mut start_offsets = cluster.topics.iter().flat_map(|it| &it.start_offsets);
    if settings.prebuilt && settings.fan_out() > 0 && start_offsets.any(|offset| *offset > 0) {
        warn(
            Kind::OtherProducers,
            "The topic was in use before this run. With --prebuilt, consumers count the batches of other producers too, so stop those or use a new topic.".to_owned(),
        );
    }
    // Records that the cluster has lost look like a lag of the consumers.
    let has_lost = delivery.missing.is_some_and(|missing| missing > 0);
    let growing = (report.growing).filter(|queue| *queue == Queue::Producers || !has_lost);
    if let Some((target, queue)) = report.target_rate.zip(growing) {
        warn(
            Kind::Rate,
            format!(
                "The load of {} records/s was not sustained: {} fell behind, so latency grows with the length of the run.",
                frequency(target),
                queue.who()
            ),
        );
    }
    if let Some(pause) = report.final_pause_seconds {
        warn(
            Kind::FinalPause,
            format!(
                "No record completed for {} near the end, and the cluster then caught up faster than the load. The throughput lacks the records that completed after the measurement, but the latencies have them.",
                seconds(pause)
            ),
        );
    }
    if let Some((first_us, last_us)) = drift(report).filter(|_| settings.mode != Mode::Consume) {
        warn(
            Kind::Drift,
            format!(
                "The brokers may not have been warm: the median latency fell from {} to {} during the measurement. Set a longer --warmup.",
                micros(first_us),
                micros(last_us)
            ),
        );
    }
    if !report.out_of_sync_brokers.is_empty() && report.produced.records > 0 {
        warn(
            Kind::OutOfSync,
            format!(
                "The ISR of some partitions lacked {}. Those partitions stored fewer copies than they should, which makes a cluster faster.",
                brokers(&report.out_of_sync_brokers)
            ),
        );
    }
    disk_warnings(report, settings, &mut warn);
    let deciding = lowest_failures(&report.trials).chain(report.trials.last());
    let judged = deciding.filter(|trial| trial.kept_up && settings.p99.is_some());
    if let Some(samples) = judged.map(|trial| trial.samples).min()
        && !P99.is_supported_by(samples)
    {
        warn(
            Kind::FewSamples,
            format!(
                "--p99 was judged on the maximum of {}, because a p99 needs {}. Raise --trial and --duration.",
                plural(samples as usize, "sample"),
                P99.samples_min
            ),
        );
    }
    if storage::is_in_memory(&cluster.storage) && cluster.flushes(settings) {
        let advice = if cluster.is_temporary {
            " Set TMPDIR to a directory on a disk."
        } else {
            ""
        };
        warn(
            Kind::FlushInMemory,
            format!(
                "The brokers' data is on a file system in memory, where a flush costs nothing and makes nothing durable.{advice}"
            ),
        );
    }
    if report.limited_by == Some(Limit::Quota) {
        let mut all = Throttling::default();
        report
            .trials
            .iter()
            .for_each(|trial| all.add(trial.throttling));
        warn(
            Kind::QuotaSearch,
            format!(
                "The search did not find the cluster's limit, because {all}. Raise the quota, or use another user or --client-id."
            ),
        );
    } else if report.throttling.occurred() {
        warn(
            Kind::Quota,
            format!(
                "The result is not the cluster's best, because {}.",
                report.throttling
            ),
        );
    }
    if let Some(text) = report.causes.warning() {
        warn(Kind::Stall, text);
    }
    for (number, what) in counted.into_iter().filter(|(number, _)| *number > 0) {
        warn(
            Kind::Delivery(what),
            format!("{what}: {}.", count(number as f64)),
        );
    }
    let p99 = |metric| {
        report
            .latency_us
            .get(&metric)
            .map_or(0, |latency| latency.p99)
    };
    let delay = p99(Metric::GeneratorDelay);
    if report.generator.is_bottleneck {
        let advice = if settings.prebuilt || report.produced.records == 0 {
            ""
        } else {
            " With --prebuilt, it builds its batches before the run and needs less CPU."
        };
        warn(
            Kind::SaturatedGenerator,
            format!(
                "The generator is the bottleneck: one of its threads was saturated or late. Give it idle cores, and raise --threads along with --producers or --consumers.{advice}"
            ),
        );
    } else if report.target_rate.is_some()
        && delay > NOTABLE_DELAY_US.max(p99(Metric::Produce) / 3)
        && brokers_share(report) < BROKERS_SHARE
    {
        warn(
            Kind::LateGenerator,
            format!(
                "The generator itself ran {} late at p99, which is part of the latencies. Give it idle cores.",
                micros(delay as f64)
            ),
        );
    }
    if let Some(idle) = report.idle_share.filter(|idle| *idle < IDLE_SHARE_MIN)
        && report.target_rate.is_some()
    {
        warn(
            Kind::NoIdleTime,
            format!(
                "This machine was idle for only {} of the time, so the latencies include waits for its CPUs.",
                percent(idle)
            ),
        );
    }
    if let Some(uncertainty_us) = report.clock_uncertainty_us
        && report
            .latency_us
            .get(&Metric::EndToEnd)
            .is_some_and(|latency| uncertainty_us > latency.p50 / 2)
    {
        warn(
            Kind::Clocks,
            format!(
                "The workers' clocks make end-to-end latencies uncertain by {}, over half of their median. Run the coordinator closer to the workers.",
                micros(uncertainty_us as f64)
            ),
        );
    }
    if let Some(error) = &delivery.last_error {
        warn(
            Kind::Retries,
            format!(
                "Errors that were retried: {}. The last: {error}.",
                count(delivery.retries as f64)
            ),
        );
    }
    if report.produced.records > 0 && report.target_rate.is_none() {
        warn(Kind::ClosedLoop, "--rate unlimited is a closed loop: record latencies show the depth of the queue and understate stalls.".into());
    }
    let batches = report.latency_us.get(&Metric::Produce).map(|it| it.count);
    if let Some(batches) = batches.filter(|batches| settings.prebuilt && *batches < BATCHES_MIN) {
        warn(
            Kind::FewBatches,
            format!(
                "The load was only {batches} of the prebuilt batches, so its rate is imprecise. Lower --batch-size."
            ),
        );
    }
    if report.produced.records > 0 && settings.acks == 0 {
        warn(
            Kind::NoAcks,
            "With acks=0, a record counts as acknowledged when it is handed to the connection, and no response reveals a producer quota."
                .into(),
        );
    }
    warnings
}

/// The median latency at the start and at the end of the measurement, if it fell throughout.
pub(super) fn drift(report: &Report) -> Option<(f64, f64)> {
    let measured = report
        .intervals
        .iter()
        .filter(|it| it.phase == Phase::Measure);
    let medians = measured.filter_map(|it| it.typical_latencies_us(tables::main_metric(report)));
    warmup::drift(&Vec::from_iter(medians.map(|[p50, _]| p50)))
}

fn brokers_share(report: &Report) -> f64 {
    let shares = report
        .causes
        .tail
        .get(&Metric::Produce)
        .into_iter()
        .flatten();
    let of_brokers = shares.filter(|it| it.source == Some(Source::Broker));
    of_brokers.map(|it| it.share).sum()
}

/// The verdict mentions a run that left less in the page cache, but that needs no advice.
const NOTABLE_UNWRITTEN_BYTES: f64 = 32e6;

fn disk_warnings(report: &Report, settings: &Settings, warn: &mut dyn FnMut(Kind, String)) {
    let writeback = &report.writeback;
    if report.produced.records == 0 {
        return;
    }
    if let Some((disk, _)) = writeback.behind() {
        warn(
            Kind::SlowDisk,
            format!(
                "The load was not sustained: {}. The rest piles up in the page cache, and producers will wait once that is full.",
                disk.evidence()
            ),
        );
    } else if let Some(disk) = writeback.backlogged() {
        warn(
            Kind::SlowDisk,
            format!(
                "At the end, {} waited for the disk of broker {} ({}). It has stalled, or is too slow for this load.",
                bytes(disk.queued_bytes),
                disk.node,
                disk.path
            ),
        );
    }
    let unwatched = Vec::from_iter(writeback.unwatched_brokers.iter().map(i32::to_string));
    // The verdict of any run says so too, but the result of a search depends on it.
    if settings.max_rate && !unwatched.is_empty() {
        warn(
            Kind::UnwatchedDisks,
            format!(
                "The disk of broker {} was not watched, so this rate may last only until the page cache is full. Confirm it with a --duration in which each broker receives twice its memory.",
                unwatched.join(", ")
            ),
        );
    } else if settings.max_rate && writeback.log_dirs.iter().any(|it| it.is_lower_bound) {
        warn(
            Kind::UnwatchedDisks,
            "A broker cannot see which of its pages the kernel has written, which needs Linux 6.5 and a file system other than overlayfs. A short overload of its disk may go unnoticed, so confirm this rate with a long --duration.".into(),
        );
    }
    // The counters of the whole machine stand in for brokers that report nothing.
    let of_machine = (report.disk)
        .filter(|it| writeback.log_dirs.is_empty() && it.ended_before_writeback(report.seconds));
    let of_machine = of_machine.map(|it| (it.written_bytes_per_second, it.dirty_growth_bytes));
    let unwritten = writeback.sum(|it| it.unwritten_bytes);
    let of_brokers = (writeback.was_hardly_used() && unwritten > NOTABLE_UNWRITTEN_BYTES)
        .then(|| (writeback.sum(|it| it.written_bytes_per_second), unwritten));
    if let Some((written_per_second, unwritten)) = of_brokers.or(of_machine) {
        warn(
            Kind::Writeback,
            format!(
                "The run ended before writeback had caught up: the disks wrote {}, and {} stayed in memory. For a sustained result, raise --duration or set --page-cache.",
                bytes(written_per_second * report.seconds),
                bytes(unwritten)
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_alike_by_kind_and_are_text_in_json() {
        let [slow, slower] = ["The load of 10", "The load of 20"].map(|text| Warning {
            kind: Some(Kind::Rate),
            text: text.into(),
        });
        assert!(slow.is_like(&slower));
        let json = serde_json::to_string(&[slow, slower]).unwrap();
        assert_eq!(json, r#"["The load of 10","The load of 20"]"#);
        let [one, other]: [Warning; 2] = serde_json::from_str(&json).unwrap();
        assert!(one.is_like(&one) && !one.is_like(&other));
    }
}
