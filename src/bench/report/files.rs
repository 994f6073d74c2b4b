//! The files that a run or a sweep writes.

use super::{Report, Summary, html};
use crate::sample::{Latencies, Sample};
use crate::units::printable;
use crate::{Result, progress};
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use millstream_client::clock::wall_ms;
use millstream_formats::internal::ColdSort;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

const EXTENSIONS: [&str; 3] = ["html", "json", "hlog"];
const LOG_COMMENT: &str =
    "millstream bench: values are in microseconds, Interval_Max in milliseconds";

/// An HdrHistogram interval log with a tag for each metric.
#[derive(Default)]
pub struct HistogramLog {
    bytes: Vec<u8>,
    /// In seconds since 1970.
    start: f64,
    elapsed: Duration,
}

impl HistogramLog {
    /// A log whose intervals count from `start`, in seconds since 1970.
    pub fn new(comment: &str, start: f64) -> HistogramLog {
        let header = format!(
            "#{comment}\n\
             #[StartTime: {start:.3} (seconds since epoch)]\n#[BaseTime: {start:.3} (seconds since epoch)]\n"
        );
        HistogramLog {
            bytes: header.into_bytes(),
            start,
            elapsed: Duration::ZERO,
        }
    }

    /// The text of the log.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Appends a sample that has just ended.
    pub(crate) fn append(&mut self, sample: &Sample) -> Result<()> {
        if self.bytes.is_empty() {
            *self = HistogramLog::new(LOG_COMMENT, wall_ms() as f64 / 1e3 - sample.seconds);
        }
        let length = Duration::from_secs_f64(sample.seconds);
        self.write(&sample.latencies, self.elapsed, length)?;
        self.elapsed += length;
        Ok(())
    }

    /// The intervals of several logs on one time axis, with a prefix before the tags of each.
    pub(super) fn join(mut logs: Vec<(String, &HistogramLog)>) -> HistogramLog {
        logs.retain(|(_, log)| !log.bytes.is_empty());
        logs.cold_sort_by(|a, b| a.1.start.total_cmp(&b.1.start));
        let start = logs.first().map_or(0.0, |(_, log)| log.start);
        let mut joined = HistogramLog::new(LOG_COMMENT, start);
        for (prefix, log) in logs {
            for line in String::from_utf8_lossy(&log.bytes).lines() {
                if let Some((tag, rest)) =
                    line.strip_prefix("Tag=").and_then(|it| it.split_once(','))
                    && let Some((time, rest)) = rest.split_once(',')
                    && let Ok(time) = time.parse::<f64>()
                {
                    let time = time + (log.start - start);
                    let line = format!("Tag={prefix}{tag},{time:.3},{rest}\n");
                    joined.bytes.extend_from_slice(line.as_bytes());
                }
            }
        }
        joined
    }

    /// The text of the log, after these comments.
    fn commented(&self, comments: impl Iterator<Item = String>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for comment in comments {
            bytes.extend_from_slice(format!("#{}\n", printable(&comment)).as_bytes());
        }
        bytes.extend_from_slice(&self.bytes);
        bytes
    }

    /// Writes the histograms of one interval.
    pub fn write<const UNIT_NS: u64>(
        &mut self,
        latencies: &Latencies<UNIT_NS>,
        start: Duration,
        length: Duration,
    ) -> Result<()> {
        let mut serializer = V2DeflateSerializer::new();
        let mut writer = IntervalLogWriterBuilder::new()
            .with_max_value_divisor(1e3)
            .begin_log_with(&mut self.bytes, &mut serializer)?;
        for (metric, histogram) in latencies.iter() {
            writer
                .write_histogram(histogram, start, length, Tag::new(metric.name()))
                .map_err(|error| format!("failed to encode a histogram: {error}"))?;
        }
        Ok(())
    }
}

/// `--output` without an extension of ours, so that `run` and `run.html` name the same files.
pub(crate) fn stem(path: &Path) -> PathBuf {
    let has_ours = path
        .extension()
        .is_some_and(|extension| EXTENSIONS.iter().any(|ours| extension == *ours));
    if has_ours {
        path.with_extension("")
    } else {
        path.to_owned()
    }
}

pub(crate) struct Outputs([PathBuf; 3]);

impl Outputs {
    /// Checks before the run that the files can be written, and leaves them as they are.
    pub(crate) fn check(name: &Path) -> Result<Outputs> {
        if name.file_name().is_none() || name.to_string_lossy().ends_with('/') {
            return Err(format!(
                "--output needs a file name, such as {}",
                name.join("run").display()
            )
            .into());
        }
        let paths = EXTENSIONS.map(|extension| stem(name).with_added_extension(extension));
        for path in &paths {
            let checked = if path.exists() {
                File::options().append(true).open(path).map(drop)
            } else {
                File::create_new(path).and_then(|_| fs::remove_file(path))
            };
            checked.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        }
        Ok(Outputs(paths))
    }

    pub(crate) fn write(&self, report: &Report) -> Result<()> {
        let [page, json, log] = &self.0;
        write(json, report.json()?.as_bytes())?;
        write(
            log,
            &report
                .log
                .commented(partial_comment(report.partial.as_deref())),
        )?;
        write(page, html::render(std::slice::from_ref(report)).as_bytes())
    }

    pub(crate) fn write_summary(&self, summary: &Summary) -> Result<()> {
        let [page, json, log] = &self.0;
        write(json, summary.json()?.as_bytes())?;
        let comments = partial_comment(summary.partial.as_deref()).chain(summary.log_legend());
        write(log, &summary.log().commented(comments))?;
        write(page, summary.html().as_bytes())
    }
}

fn partial_comment(reason: Option<&str>) -> impl Iterator<Item = String> {
    reason
        .map(|reason| format!("Partial: {reason}"))
        .into_iter()
}

pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    fs::write(path, bytes)
        .map_err(|error| format!("failed to write {}: {error}", path.display()))?;
    progress(&format!("wrote {}", path.display()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::Metric;

    #[test]
    fn joined_log_has_prefixed_tags_in_the_order_of_time() {
        let [late, early] = [1030.5, 1000.0].map(|start| {
            let (mut log, mut sample) = (HistogramLog::new("a run", start), Sample::default());
            sample.latencies.record(Metric::Produce, 5000);
            let second = Duration::from_secs(1);
            log.write(&sample.latencies, second, second).unwrap();
            log
        });
        let joined = HistogramLog::join(vec![("1.".into(), &late), ("2.".into(), &early)]);
        let text = String::from_utf8(joined.bytes).unwrap();
        let intervals = Vec::from_iter(text.lines().filter(|line| !line.starts_with('#')));
        assert_eq!(intervals.len(), 2);
        assert!(
            intervals[0].starts_with("Tag=2.produce,1.000,1.000,"),
            "{text}"
        );
        assert!(
            intervals[1].starts_with("Tag=1.produce,31.500,1.000,"),
            "{text}"
        );
    }
}
