//! The last hour of throughput and lag.
//!
//! A history is sampled with its viewer's credentials, from that viewer's first call on, so it holds only what that
//! user may see.

use crate::http::Server;
use crate::kafka::View;
use crate::kafka::topics::Place;
use crate::traffic::TrafficHour;
use crate::viewer::Viewer;
use millstream_auth::internal::lock;
use millstream_client::clock::{SECOND_NS, now_ns, wall_ms};
use millstream_client::diagnostics::{Sections, Traffic};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const RETAINED_MS: i64 = 3_600_000;
const INTERVAL_NS: u64 = 10 * SECOND_NS;
/// Before the second sample, which gives the first rates.
const FIRST_INTERVAL_NS: u64 = 2 * SECOND_NS;
/// Also the longest time between two looks for expired sessions.
const INTERVAL_MAX_NS: u64 = 60 * SECOND_NS;
/// Topics, and groups, that have a history. A series takes up to 6 KB.
const SERIES_MAX: usize = 2000;
/// Groups whose lag is also sampled in seconds, which fetches records: those that were opened last.
const WATCHED_GROUPS_MAX: usize = 8;

/// Values over time. NaN marks a sample that failed.
#[derive(Default)]
pub struct Series(VecDeque<(i64, f64)>);

impl Series {
    fn push(&mut self, at_ms: i64, value: Option<f64>) {
        let value = value.unwrap_or(f64::NAN);
        let last_two = self.0.iter().rev().take(2);
        // A run of equal values needs only its ends.
        if last_two
            .filter(|(_, last)| last.to_bits() == value.to_bits())
            .count()
            == 2
        {
            self.0.pop_back();
        }
        self.0.push_back((at_ms, value));
        let oldest_ms = at_ms - RETAINED_MS;
        while self.0.get(1).is_some_and(|(ms, _)| *ms <= oldest_ms) {
            self.0.pop_front();
        }
        self.0[0].0 = self.0[0].0.max(oldest_ms);
    }

    pub fn last(&self) -> Option<f64> {
        self.0
            .back()
            .map(|(_, value)| *value)
            .filter(|value| !value.is_nan())
    }

    /// Pairs of time and value.
    pub fn points(&self) -> Value {
        self.0.iter().map(|point| json!(point)).collect()
    }
}

/// A counter and its rate per second.
#[derive(Default)]
pub struct Rate {
    previous: Option<(u64, u64)>,
    pub series: Series,
}

impl Rate {
    /// `reading` is a monotonic time in microseconds and the counter. One that goes back starts over.
    fn push(&mut self, at_ms: i64, reading: Option<(u64, u64)>) {
        let rate = self.previous.zip(reading).and_then(|(before, now)| {
            let elapsed_us = now.0.checked_sub(before.0).filter(|us| *us > 0)?;
            Some(now.1.checked_sub(before.1)? as f64 * 1e6 / elapsed_us as f64)
        });
        if rate.is_some() || !self.series.0.is_empty() {
            self.series.push(at_ms, rate);
        }
        self.previous = reading;
    }
}

/// The throughput of one broker.
#[derive(Default)]
pub struct Throughput {
    pub records_in: Rate,
    pub bytes_in: Rate,
    pub bytes_out: Rate,
}

impl Throughput {
    fn push(&mut self, at_ms: i64, reading: Option<(u64, Traffic)>) {
        let of = |counter: fn(Traffic) -> u64| reading.map(|(us, traffic)| (us, counter(traffic)));
        self.records_in
            .push(at_ms, of(|traffic| traffic.records_in));
        self.bytes_in.push(at_ms, of(|traffic| traffic.bytes_in));
        self.bytes_out.push(at_ms, of(|traffic| traffic.bytes_out));
    }
}

/// What one user has seen of the cluster.
#[derive(Default)]
pub struct History {
    pub brokers: BTreeMap<i32, Throughput>,
    /// What the brokers have kept themselves.
    pub traffic: BTreeMap<i32, TrafficHour>,
    /// Offsets appended per second.
    pub topics: BTreeMap<String, Rate>,
    pub lag_records: BTreeMap<String, Series>,
    /// The age of the oldest unconsumed record of the watched groups, the most recently opened first.
    pub lag_seconds: VecDeque<(String, Series)>,
    /// When the next sample is due; `None` before the first call.
    due_ns: Option<u64>,
    has_sample: bool,
}

impl History {
    /// Starts the sampling, and returns whether it was not running.
    pub fn activate(&mut self) -> bool {
        let is_new = self.due_ns.is_none();
        self.due_ns.get_or_insert(0);
        is_new
    }

    /// Has a group's lag sampled in seconds too, and returns the samples so far.
    pub fn watch(&mut self, group: &str) -> &Series {
        let known = self.lag_seconds.iter().position(|(id, _)| id == group);
        let watched = known.and_then(|index| self.lag_seconds.remove(index));
        self.lag_seconds.truncate(WATCHED_GROUPS_MAX - 1);
        self.lag_seconds
            .push_front(watched.unwrap_or_else(|| (group.to_owned(), Series::default())));
        &self.lag_seconds[0].1
    }
}

/// Runs the samples of all viewers on the calling thread, at low priority.
pub fn sample_forever(server: &Server) {
    millstream::sys::cpu::lower_priority();
    loop {
        let due = server
            .access
            .viewers()
            .into_iter()
            .filter_map(sample_if_due);
        let next_ns = due.fold(now_ns() + INTERVAL_MAX_NS, u64::min);
        std::thread::park_timeout(Duration::from_nanos(next_ns.saturating_sub(now_ns())));
    }
}

/// Returns when the viewer's next sample is due.
fn sample_if_due(viewer: Arc<Viewer>) -> Option<u64> {
    viewer.client.close_old_connections();
    let due_ns = lock(&viewer.history).due_ns?;
    let started_ns = now_ns();
    if started_ns < due_ns {
        return Some(due_ns);
    }
    match View::new(&viewer.client, None) {
        Ok(view) => {
            sample_brokers(&viewer, &view);
            sample_offsets(&viewer, &view);
        }
        Err(error) => tracing::debug!("console: no sample of the history: {error}"),
    }
    let mut history = lock(&viewer.history);
    let interval_ns = if std::mem::replace(&mut history.has_sample, true) {
        // A large cluster is sampled less often.
        (20 * (now_ns() - started_ns)).clamp(INTERVAL_NS, INTERVAL_MAX_NS)
    } else {
        FIRST_INTERVAL_NS
    };
    Some(*history.due_ns.insert(now_ns() + interval_ns))
}

fn sample_brokers(viewer: &Viewer, view: &View<'_>) {
    let diagnostics = view.diagnostics(view.brokers.keys().copied(), Sections::NONE, None);
    let (mut history, at_ms) = (lock(&viewer.history), wall_ms());
    for node in diagnostics.keys() {
        history.brokers.entry(*node).or_default();
    }
    history.brokers.retain(|node, throughput| {
        let reading = diagnostics.get(node);
        throughput.push(
            at_ms,
            reading.map(|broker| (broker.monotonic_us, broker.traffic)),
        );
        let mut rates = throughput.bytes_in.series.0.iter();
        reading.is_some() || rates.any(|(_, rate)| !rate.is_nan())
    });
}

fn sample_offsets(viewer: &Viewer, view: &View<'_>) {
    let groups = view.groups();
    let (committed, share_lags) = view.committed(&groups[..groups.len().min(SERIES_MAX)]);
    let names: Vec<&str> = view.snapshot.topics.keys().map(String::as_str).collect();
    let ends = view.offsets(&view.partitions_of(&names), Place::HighWatermark);
    let (at_ms, at_us) = (wall_ms(), now_ns() / 1000);
    let watched: Vec<String> = {
        let history = lock(&viewer.history);
        history
            .lag_seconds
            .iter()
            .map(|(id, _)| id.clone())
            .collect()
    };
    let mut lags = view.lags(&committed, &share_lags, &ends);
    let of_watched = lags
        .iter_mut()
        .filter(|(id, _)| watched.iter().any(|it| it == *id));
    view.find_waiting(of_watched.map(|(_, lags)| lags), |_, _| true);
    let now_ms = wall_ms();

    let mut history = lock(&viewer.history);
    history
        .topics
        .retain(|name, _| view.snapshot.topics.contains_key(name));
    for (name, topic) in &view.snapshot.topics {
        if history.topics.len() < SERIES_MAX || history.topics.contains_key(name) {
            let reading = ends.sum(name, topic).map(|sum| (at_us, sum.unsigned_abs()));
            history
                .topics
                .entry(name.clone())
                .or_default()
                .push(at_ms, reading);
        }
    }
    // A group whose coordinator is down keeps its series until only failed samples are left.
    history.lag_records.retain(|id, series| {
        if !committed.contains_key(id) {
            series.push(at_ms, None);
        }
        committed.contains_key(id) || series.0.iter().any(|(_, lag)| !lag.is_nan())
    });
    for id in committed.keys() {
        if history.lag_records.len() < 2 * SERIES_MAX || history.lag_records.contains_key(id) {
            let lag = lags[id.as_str()].total().map(|records| records as f64);
            history
                .lag_records
                .entry(id.clone())
                .or_default()
                .push(at_ms, lag);
        }
    }
    for (id, series) in history
        .lag_seconds
        .iter_mut()
        .filter(|(id, _)| watched.contains(id))
    {
        let age_ms = lags.get(id.as_str()).and_then(|lags| lags.age_ms(now_ms));
        series.push(at_ms, age_ms.map(|ms| ms as f64 / 1e3));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_keeps_an_hour_and_only_the_ends_of_a_run() {
        let (mut rising, mut flat) = (Series::default(), Series::default());
        for at_ms in (0..=2 * RETAINED_MS).step_by(10_000) {
            rising.push(at_ms, Some(at_ms as f64 / 2.0));
            flat.push(at_ms, Some(7.0));
        }
        assert_eq!((rising.0.len(), rising.0[0].0), (361, RETAINED_MS));
        assert_eq!(flat.0, [(RETAINED_MS, 7.0), (2 * RETAINED_MS, 7.0)]);
    }

    #[test]
    fn rate_has_a_gap_where_its_broker_restarted() {
        let mut rate = Rate::default();
        for (second, count) in [(1, 100), (3, 300), (4, 5), (5, 25)] {
            rate.push(second as i64, Some((second * 1_000_000, count)));
        }
        let expected = json!([[3, 100.0], [4, null], [5, 20.0]]);
        assert_eq!(rate.series.points(), expected);
    }
}
