//! `millstream stats --trace`: some seconds of all brokers in Chrome's JSON trace event format, which Perfetto opens.
//!
//! A broker is a process, and each of its tracks a thread. Times are microseconds since the epoch, on each broker's clock.
//! Perfetto drops slices that overlap without nesting, so waits that overlap go on further tracks.

use super::{Histories, per_second, percentiles, slowness_us, stall_json};
use crate::failure::Failure;
use crate::output::Out;
use crate::time;
use millstream::types::Timestamp;
use millstream_client::internal::{History, Second, Stage, Stall, group_by};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

/// How much a trace has before and after its subject.
const MARGIN_US: i64 = 5_000_000;

/// A trace and what it is about.
pub(crate) struct Trace {
    /// The slowest second, or the time that the user has named.
    subject: Range<i64>,
    /// The broker of the slowest second.
    slowest_node: Option<i32>,
    events: Vec<Value>,
    /// Processes and threads share one series of ids, as they do in Linux.
    last_id: u32,
}

impl Trace {
    /// The time `around`, or else the slowest second of any broker.
    pub(crate) fn new(
        histories: &Histories,
        around: Option<Timestamp>,
        stage: Stage,
    ) -> Result<Trace, Failure> {
        let seconds = || {
            let brokers = histories.brokers.iter();
            brokers.flat_map(|history| history.seconds.iter().map(|it| (history.node, it)))
        };
        let slowest = seconds().max_by_key(|(_, second)| slowness_us(second, stage));
        let (node, slowest) = slowest.ok_or_else(|| {
            Failure::new("no broker has completed a second yet").advise("try again")
        })?;
        let named_us = around.map(|time| time.0.saturating_mul(1_000));
        let mut trace = Trace {
            subject: named_us.map_or_else(|| span_of(slowest), |at_us| at_us..at_us),
            slowest_node: around.is_none().then_some(node),
            events: Vec::new(),
            last_id: 0,
        };
        let mut window = trace.subject.clone();
        if around.is_none() {
            // A stall is listed in the second in which it ended.
            let starts = slowest.stalls.iter().map(|stall| stall.at_us);
            window.start = starts.fold(window.start, i64::min);
        }
        let window = window.start.saturating_sub(MARGIN_US)..window.end.saturating_add(MARGIN_US);
        if !seconds().any(|(_, second)| overlap(&span_of(second), &window)) {
            let starts = seconds().map(|(_, second)| second.at_ms);
            let first = time::format(Timestamp(starts.min().unwrap_or(0)));
            return Err(Failure::new("no broker has a second near that time")
                .advise(format!("the history reaches from {first} until now")));
        }
        for history in &histories.brokers {
            trace.add_broker(history, &window);
        }
        Ok(trace)
    }

    pub(crate) fn into_json(self) -> Value {
        let mut document = json!({ "displayTimeUnit": "ms" });
        document["traceEvents"] = self.events.into();
        document
    }

    pub(super) fn save(self, path: &Path, out: &mut Out) -> Result<(), Failure> {
        let (at_ms, node) = (self.subject.start / 1_000, self.slowest_node);
        let (at, name) = (time::format(Timestamp(at_ms)), path.display().to_string());
        std::fs::write(path, format!("{}\n", self.into_json()))
            .map_err(|error| Failure::new(format!("failed to write {name}: {error}")))?;
        if out.json {
            return out.document(&json!({ "path": name, "at_ms": at_ms, "slowest_node": node }));
        }
        let subject = match node {
            Some(node) => format!("the slowest second, {at} on broker {node}"),
            None => at,
        };
        out.line(format!("wrote {name}: the time around {subject}"))
    }

    fn add_broker(&mut self, history: &History, window: &Range<i64>) {
        self.last_id += 1;
        let pid = self.last_id;
        let args = json!({ "name": format!("broker {}", history.node) });
        self.events
            .push(json!({ "ph": "M", "name": "process_name", "pid": pid, "args": args }));
        let seconds = history.seconds.iter();
        let seconds = Vec::from_iter(seconds.filter(|it| overlap(&span_of(it), window)));
        if self.slowest_node == Some(history.node) {
            let tid = self.add_track(pid, "slowest second");
            self.add_slice(
                (pid, tid),
                "slowest second",
                &self.subject.clone(),
                json!({}),
            );
        }
        self.add_stalls(pid, history, window);
        self.add_events(pid, &seconds);
        self.add_counters(pid, &seconds);
    }

    fn add_stalls(&mut self, pid: u32, history: &History, window: &Range<i64>) {
        let stalls = history.seconds.iter().flat_map(|second| &second.stalls);
        for (shard, mut all) in group_by(stalls.map(|stall| (stall.shard, stall))) {
            all.sort_by_key(|stall| stall.at_us);
            let (waits, stalls): (Vec<&Stall>, Vec<&Stall>) =
                all.into_iter().partition(|stall| stall.is_wait);
            let stalled = spans_of_stalls(&stalls);
            let waited = Vec::from_iter(waits.iter().map(|it| span_of_wait(it, &stalled)));
            for (kind, stalls, spans) in [("stalls", stalls, stalled), ("waits", waits, waited)] {
                // The id of each track, and the end of its last slice.
                let mut tracks: Vec<(u32, i64)> = Vec::new();
                let slices = stalls.into_iter().zip(spans);
                for (stall, span) in slices.filter(|(_, span)| overlap(span, window)) {
                    let free = tracks.iter().position(|(_, end)| *end <= span.start);
                    let index = free.unwrap_or_else(|| {
                        tracks.push((self.add_track(pid, &format!("shard {shard} {kind}")), 0));
                        tracks.len() - 1
                    });
                    tracks[index].1 = span.end;
                    let track = (pid, tracks[index].0);
                    self.add_slice(track, stall.cause.name(), &span, arguments(stall));
                }
            }
        }
    }

    /// The broker knows only an event's second, so it is shown at that second's beginning.
    fn add_events(&mut self, pid: u32, seconds: &[&Second]) {
        let events = seconds.iter().flat_map(|second| {
            let (events, ts) = (second.events.iter(), span_of(second).start);
            events.map(move |(event, count)| (*event, (ts, *count)))
        });
        for (event, counts) in group_by(events) {
            let tid = self.add_track(pid, event.name());
            self.events.extend(counts.into_iter().map(|(ts, count)| {
                let args = json!({ "count": count, "meaning": event.text() });
                json!({ "ph": "i", "s": "t", "name": event.name(), "pid": pid, "tid": tid, "ts": ts, "args": args })
            }));
        }
    }

    fn add_counters(&mut self, pid: u32, seconds: &[&Second]) {
        let stages = seconds.iter().flat_map(|second| &second.stages);
        let stages = BTreeSet::from_iter(stages.map(|it| it.stage));
        for second in seconds {
            let ts = span_of(second).start;
            let mut add = |name: &str, args: Value| {
                self.events
                    .push(json!({ "ph": "C", "name": name, "pid": pid, "ts": ts, "args": args }));
            };
            let rate = |count| per_second(count, second).round();
            let ms = |us: u64| us as f64 / 1e3;
            add("records", json!({ "in/s": rate(second.records_in) }));
            add("requests", json!({ "in/s": rate(second.requests) }));
            let (received, sent) = (rate(second.bytes_received), rate(second.bytes_sent));
            add("bytes", json!({ "in/s": received, "out/s": sent }));
            add("steal", json!({ "ms": ms(second.steal_us) }));
            if second.active_shards > 0 {
                add("shards", json!({ "active": second.active_shards }));
            }
            for (shard, percent) in second.busy_percent.iter().enumerate() {
                add(&format!("shard {shard}"), json!({ "busy %": percent }));
            }
            for stage in &stages {
                // A counter keeps its value until the next one, so a second without any has zeros.
                let it = percentiles(second, *stage).copied().unwrap_or_default();
                let [p50, p99, max] = [it.p50_us, it.p99_us, it.max_us].map(ms);
                let args = json!({ "p50 ms": p50, "p99 ms": p99, "max ms": max });
                add(stage.name(), args);
            }
        }
    }

    fn add_track(&mut self, pid: u32, name: &str) -> u32 {
        self.last_id += 1;
        let (tid, args) = (self.last_id, json!({ "name": name }));
        self.events.push(
            json!({ "ph": "M", "name": "thread_name", "pid": pid, "tid": tid, "args": args }),
        );
        tid
    }

    fn add_slice(&mut self, (pid, tid): (u32, u32), name: &str, span: &Range<i64>, args: Value) {
        let (ts, dur) = (span.start, span.end.saturating_sub(span.start));
        self.events.push(
            json!({ "ph": "X", "name": name, "pid": pid, "tid": tid, "ts": ts, "dur": dur, "args": args }),
        );
    }
}

/// What the slice's place does not say already.
fn arguments(stall: &Stall) -> Value {
    let mut arguments = stall_json(stall);
    arguments["cause"] = stall.cause.text().into();
    if let Some(members) = arguments.as_object_mut() {
        members.retain(|name, value| {
            !value.is_null() && !matches!(name.as_str(), "at_us" | "shard" | "is_wait")
        });
    }
    arguments
}

/// One shard's stalls in order. Each ends before the next begins, though rounded times may overlap by a microsecond.
fn spans_of_stalls(stalls: &[&Stall]) -> Vec<Range<i64>> {
    let next_starts = stalls.iter().skip(1).map(|it| it.at_us).chain([i64::MAX]);
    let spans = stalls.iter().map(|it| span(it.at_us, it.duration_us));
    let spans = spans.zip(next_starts);
    spans
        .map(|(span, next)| span.start..span.end.min(next))
        .collect()
}

/// A wait's duration leaves out its shard's stalls, which are given in order. Its slice includes them.
fn span_of_wait(wait: &Stall, stalled: &[Range<i64>]) -> Range<i64> {
    let mut span = span(wait.at_us, wait.duration_us);
    let first = stalled.partition_point(|stall| stall.end <= span.start);
    for stall in &stalled[first..] {
        if stall.start >= span.end {
            break;
        }
        let within_us = stall.end.saturating_sub(stall.start.max(span.start));
        span.end = span.end.saturating_add(within_us.max(0));
    }
    span
}

fn span_of(second: &Second) -> Range<i64> {
    let length_us = second.length_ms.saturating_mul(1_000);
    span(second.at_ms.saturating_mul(1_000), length_us)
}

fn span(at_us: i64, length_us: u64) -> Range<i64> {
    at_us..at_us.saturating_add_unsigned(length_us)
}

fn overlap(a: &Range<i64>, b: &Range<i64>) -> bool {
    a.start < b.end && b.start < a.end
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stall(at_us: i64, duration_us: u64, is_wait: bool) -> Stall {
        Stall {
            at_us,
            duration_us,
            is_wait,
            ..Stall::default()
        }
    }

    /// A minute of one broker, with these stalls in its second 30.
    fn histories(stalls: Vec<Stall>) -> Histories {
        let seconds = (0..60).map(|index| Second {
            at_ms: index * 1_000,
            length_ms: 1_000,
            ..Second::default()
        });
        let mut seconds = Vec::from_iter(seconds);
        seconds[30].stalls = stalls;
        Histories {
            cluster_id: String::new(),
            brokers: vec![History {
                seconds,
                ..History::default()
            }],
            missing: Vec::new(),
        }
    }

    #[test]
    fn waits_span_their_stalls_and_never_overlap_on_a_track() {
        let histories = histories(vec![
            stall(30_000_000, 20, true),
            stall(30_000_010, 100, false),
            stall(30_000_115, 50, true),
            stall(30_000_120, 10, true),
        ]);
        let trace = Trace::new(&histories, None, Stage::Produce).unwrap();
        assert_eq!(trace.subject, 30_000_000..31_000_000);
        let slices = trace.events.iter().filter(|it| it["name"] == "unknown");
        let slices: Value = slices.map(|it| json!([it["tid"], it["dur"]])).collect();
        assert_eq!(slices, json!([[3, 100], [4, 120], [5, 50], [4, 10]]));
        let counters = trace.events.iter().filter(|it| it["name"] == "records");
        assert_eq!(counters.count(), 11);
    }

    #[test]
    fn extreme_times_do_not_overflow() {
        let histories = histories(vec![
            stall(i64::MIN, u64::MAX, false),
            stall(i64::MIN, u64::MAX, true),
            stall(i64::MAX, u64::MAX, true),
        ]);
        assert!(Trace::new(&histories, None, Stage::Produce).is_ok());
        assert!(Trace::new(&histories, Some(Timestamp(i64::MAX)), Stage::Produce).is_err());
    }
}
