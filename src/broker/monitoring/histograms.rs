//! Times as an HdrHistogram log, which the usual plotters and log processors read: lines of text with a
//! tag, an interval and a compressed histogram (V2), one for each API and each stage of requests.
//!
//! All values are nanoseconds, whatever unit the broker counts in. Each stands in the log as often as in
//! the broker's own buckets, at the bucket's upper bound, which is what the broker's quantiles are; the
//! log's buckets are narrower (three digits), so that none of ours share one. The greatest value of a
//! line, which is for people, is in milliseconds, as HdrHistogram's own writer has it.

use super::stats::{ApiStats, StageStats};
use crate::metrics::Snapshot;
use crate::types::Timestamp;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{
    IntervalLogWriter, IntervalLogWriterBuilder, IntervalLogWriterError, Tag,
};
use std::io::{self, Write};
use std::time::Duration;

/// Digits that the log's buckets tell apart.
const DIGITS: u8 = 3;
/// What every histogram of a log has room for, an hour: readers that add them up want them alike.
const RANGE_NS: u64 = 3_600 * 1_000_000_000;
/// The greatest number that readers in Java know.
const VALUE_NS_MAX: u64 = i64::MAX as u64;
const MS_NS: f64 = 1e6;
/// Microseconds, the unit of APIs' times.
const US_NS: u64 = 1_000;

/// A log that is being written, one interval after the other.
pub struct HistogramLog<'a, W: Write> {
    writer: IntervalLogWriter<'a, 'a, W, V2DeflateSerializer>,
    /// From the log's start to the end of its last interval.
    until: Duration,
}

impl<'a, W: Write> HistogramLog<'a, W> {
    /// Writes the head of a log whose first interval begins at `start`.
    ///
    /// # Errors
    /// Those of `to`.
    pub fn begin(
        to: &'a mut W,
        serializer: &'a mut V2DeflateSerializer,
        start: Timestamp,
        about: &str,
    ) -> io::Result<HistogramLog<'a, W>> {
        let seconds = start.0 as f64 / 1e3;
        let writer = IntervalLogWriterBuilder::new()
            .add_comment("[Histogram log format version 1.3]")
            .add_comment(&format!("[{about}]"))
            .add_comment("[Values are in nanoseconds, Interval_Max is in milliseconds]")
            // Intervals count from there. Some readers know only the one, some the other.
            .add_comment(&format!("[StartTime: {seconds:.3} (seconds since epoch)]"))
            .add_comment(&format!("[BaseTime: {seconds:.3} (seconds since epoch)]"))
            .with_max_value_divisor(MS_NS)
            .begin_log_with(to, serializer)?;
        Ok(HistogramLog {
            writer,
            until: Duration::ZERO,
        })
    }

    /// Writes what came within the next interval: a line for each API and stage, also where nothing came.
    ///
    /// # Errors
    /// Those of the log's writer.
    pub fn interval<'s>(
        &mut self,
        length: Duration,
        apis: impl IntoIterator<Item = (&'s str, &'s ApiStats)>,
        stages: &[StageStats],
    ) -> io::Result<()> {
        for (name, api) in apis {
            self.line(length, name, &api.total_us, US_NS)?;
        }
        for stage in stages {
            let name = match stage.class.as_str() {
                "" => stage.stage.clone(),
                class => format!("{}.{class}", stage.stage),
            };
            self.line(length, &name, &stage.times, stage.unit_ns)?;
        }
        self.until += length;
        Ok(())
    }

    fn line(
        &mut self,
        length: Duration,
        name: &str,
        times: &Snapshot,
        unit_ns: u64,
    ) -> io::Result<()> {
        let tag = name.replace(|it: char| it == ',' || it.is_whitespace(), "_");
        let tag = Tag::new(&tag);
        let written =
            self.writer
                .write_histogram(&histogram(times, unit_ns), self.until, length, tag);
        written.map_err(|error| match error {
            IntervalLogWriterError::IoError(error) => error,
            IntervalLogWriterError::SerializeError(error) => io::Error::other(error),
        })
    }
}

fn histogram(times: &Snapshot, unit_ns: u64) -> Histogram<u64> {
    let mut histogram = Histogram::new_with_bounds(1, RANGE_NS, DIGITS).expect("a range");
    histogram.auto(true);
    for (value, count) in times.values() {
        let ns = value.saturating_mul(unit_ns).min(VALUE_NS_MAX);
        histogram.record_n(ns, count).expect("it grows");
    }
    histogram
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics;
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use hdrhistogram::serialization::Deserializer;
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

    fn counted(values: &[u64]) -> Snapshot {
        let mut histogram = metrics::Histogram::default();
        values.iter().for_each(|value| histogram.record(*value));
        histogram.snapshot()
    }

    #[test]
    fn no_value_is_lost_and_none_moves_to_another_bucket() {
        let values: Vec<u64> = (0..62)
            .flat_map(|bit| [1 << bit, (1 << bit) / 3 * 5])
            .collect();
        let ours = counted(&values);
        let theirs = histogram(&ours, 1);
        assert_eq!(theirs.len(), ours.count());
        for (value, count) in ours.values() {
            assert_eq!(theirs.count_at(value), count, "{value}");
        }
        for quantile in [0.0, 0.25, 0.5, 0.9, 1.0] {
            let value = ours.value_at(quantile);
            assert_eq!(theirs.value_at_quantile(quantile), value, "{quantile}");
        }
    }

    #[test]
    fn what_is_too_long_to_be_true_is_as_long_as_a_reader_knows() {
        let histogram = histogram(&counted(&[u64::MAX, 1]), 1_000);
        assert_eq!(histogram.len(), 2);
        assert!(histogram.max() >= VALUE_NS_MAX);
    }

    #[test]
    fn intervals_follow_each_other_with_a_line_for_each_tag() {
        let api = ApiStats {
            errors: 0,
            total_us: counted(&[150, 150, 2_000]),
        };
        let stage = StageStats {
            stage: "queue".into(),
            class: "pro duce,".into(),
            unit_ns: 1,
            times: Snapshot::default(),
        };
        let (mut text, mut serializer) = (Vec::new(), V2DeflateSerializer::new());
        let start = Timestamp(1_500_000_000_250);
        let mut log = HistogramLog::begin(&mut text, &mut serializer, start, "a test").unwrap();
        for seconds in [1, 2] {
            let length = Duration::from_secs(seconds);
            let apis = [("Produce", &api)];
            log.interval(length, apis, std::slice::from_ref(&stage))
                .unwrap();
        }
        let mut lines = Vec::new();
        for entry in IntervalLogIterator::new(&text) {
            match entry.unwrap() {
                LogEntry::Interval(line) => lines.push(line),
                LogEntry::StartTime(time) | LogEntry::BaseTime(time) => {
                    assert_eq!(time, Duration::from_millis(1_500_000_000_250));
                }
            }
        }
        let found: Vec<_> = lines
            .iter()
            .map(|line| {
                let from = line.start_timestamp().as_secs();
                (
                    line.tag().unwrap().as_str(),
                    from,
                    line.duration().as_secs(),
                )
            })
            .collect();
        let stage = "queue.pro_duce_";
        let expected = [
            ("Produce", 0, 1),
            (stage, 0, 1),
            ("Produce", 1, 2),
            (stage, 1, 2),
        ];
        assert_eq!(found, expected);
        assert!((lines[0].max() - 2.0).abs() < 0.02, "milliseconds");
        assert_eq!(lines[1].max(), 0.0);
        let payload = STANDARD.decode(lines[0].encoded_histogram()).unwrap();
        let read: Histogram<u64> = Deserializer::new().deserialize(&mut &*payload).unwrap();
        assert_eq!((read.len(), read.count_at(150_000)), (3, 2));
    }
}
