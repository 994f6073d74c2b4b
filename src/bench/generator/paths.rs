//! Turns each Produce and Fetch response of one thread into the [`Path`] of its request.

use crate::causes::{ConnectionId, Path, PathStage, Step};
use millstream_client::Response;
use millstream_client::clock::MILLISECOND_NS;
use millstream_formats::internal::RequestTrace;
use millstream_formats::wire::ApiKey;
use std::collections::BTreeMap;

/// What earlier responses of a connection say about the next one.
#[derive(Default)]
struct ConnectionState {
    /// How far this machine's monotonic clock is ahead of the broker's.
    offset_ns: Option<i128>,
    throttled_until_ns: u64,
    /// When the last fetch had found its records.
    looked_up_ns: Option<u64>,
}

#[derive(Default)]
pub(super) struct Paths {
    /// That of the response which is being handled.
    pub(super) current: Path,
    connections: BTreeMap<(u32, i32), ConnectionState>,
    /// By client: when it last had to retry, and when it last ended a transaction.
    failures_ns: BTreeMap<u32, u64>,
    commits_ns: BTreeMap<u32, u64>,
}

impl Paths {
    pub(super) fn new(thread: u32) -> Paths {
        let mut paths = Paths::default();
        paths.current.connection.thread = thread;
        paths
    }

    pub(super) fn thread(&self) -> u32 {
        self.current.connection.thread
    }

    pub(super) fn on_failure(&mut self, client: usize, now_ns: u64) {
        self.failures_ns.insert(client as u32, now_ns);
    }

    /// The current response has ended a transaction.
    pub(super) fn on_commit(&mut self, now_ns: u64) {
        self.commits_ns
            .insert(self.current.connection.client, now_ns);
    }

    /// Begins an empty path, which is all that a request without a response has.
    pub(super) fn reset(&mut self, client: usize) {
        let mut steps = std::mem::take(&mut self.current.steps);
        steps.clear();
        self.current = Path {
            connection: ConnectionId {
                client: client as u32,
                node: -1,
                ..self.current.connection
            },
            steps,
            ..Path::default()
        };
    }

    /// Fills in the current path. `was_caught_up` if the consumer's previous fetches reached the ends of their logs.
    pub(super) fn on_response(
        &mut self,
        node: i32,
        (sent_ns, now_ns): (u64, u64),
        response: Response<'_>,
        was_caught_up: bool,
    ) {
        let path = &mut self.current;
        let client = path.connection.client;
        let state = self.connections.entry((client, node)).or_default();
        let before_sent = |at_ns: u64| sent_ns.saturating_sub(at_ns);
        path.connection.node = node;
        path.round_trip_ns = now_ns.saturating_sub(sent_ns);
        path.failure_ns = self.failures_ns.get(&client).copied().map(before_sent);
        path.commit_ns = self.commits_ns.get(&client).copied().map(before_sent);
        let looked_up_ns = state.looked_up_ns.take();
        path.caught_up_ns = looked_up_ns.filter(|_| was_caught_up).map(before_sent);
        let has_tags = matches!(
            (response.api, response.version),
            (ApiKey::PRODUCE, 9..) | (ApiKey::FETCH, 12..)
        );
        match has_tags
            .then(|| RequestTrace::find(response.frame))
            .flatten()
        {
            Some(trace) => state.add_traced(path, sent_ns, &trace),
            None => state.add_untraced(path, sent_ns),
        }
    }

    /// The current response has a throttle time. Such a fetch response is empty although there may be records.
    pub(super) fn on_throttle(&mut self, now_ns: u64, time_ms: u32) {
        let ConnectionId { client, node, .. } = self.current.connection;
        let state = self.connections.entry((client, node)).or_default();
        state.looked_up_ns = None;
        state.throttled_until_ns = now_ns + u64::from(time_ms) * MILLISECOND_NS;
    }
}

/// Adds steps by their ends, and cuts them to the round trip.
struct Steps<'a> {
    path: &'a mut Path,
    sent_ns: u64,
    /// Since the request was sent.
    elapsed_ns: u64,
}

impl Steps<'_> {
    fn push(&mut self, stage: PathStage, shard: Option<u16>, until_ns: i128) {
        let round_trip_ns = i128::from(self.path.round_trip_ns);
        let elapsed_ns = (until_ns - i128::from(self.sent_ns)).clamp(0, round_trip_ns) as u64;
        if elapsed_ns > self.elapsed_ns {
            let duration_ns = elapsed_ns - std::mem::replace(&mut self.elapsed_ns, elapsed_ns);
            self.path.steps.push(Step(stage, shard, duration_ns as f32));
        }
    }

    fn finish(mut self, stage: PathStage) {
        let end_ns = self.sent_ns + self.path.round_trip_ns;
        self.push(stage, None, end_ns.into());
    }
}

impl ConnectionState {
    fn add_untraced(&self, path: &mut Path, sent_ns: u64) {
        let mut steps = Steps {
            path,
            sent_ns,
            elapsed_ns: 0,
        };
        steps.push(PathStage::Quota, None, self.throttled_until_ns.into());
        steps.finish(PathStage::Untraced);
    }

    fn add_traced(&mut self, path: &mut Path, sent_ns: u64, trace: &RequestTrace) {
        let start_ns = i128::from(trace.start_us) * 1000;
        // A request arrives after it is sent, and its response leaves before it is received.
        let lowest_ns = i128::from(sent_ns) - start_ns - i128::from(trace.arrival_us) * 1000;
        let highest_ns = i128::from(sent_ns + path.round_trip_ns)
            - start_ns
            - i128::from(trace.duration_us()) * 1000;
        let offset_ns = match self.offset_ns {
            // The broker runs on this machine.
            _ if (lowest_ns..=highest_ns).contains(&0) => 0,
            known => known.unwrap_or(lowest_ns.midpoint(highest_ns)),
        };
        let offset_ns = offset_ns.max(lowest_ns).min(highest_ns);
        self.offset_ns = Some(offset_ns);
        path.follower = trace.follower;
        let mut steps = Steps {
            path,
            sent_ns,
            elapsed_ns: 0,
        };
        let mut at_ns = start_ns + offset_ns;
        steps.push(PathStage::NetworkOut, None, at_ns);
        for step in &trace.steps {
            let stage = PathStage::from(step.stage);
            if stage == PathStage::EarlierRequests {
                self.looked_up_ns = Some(sent_ns + steps.elapsed_ns);
            }
            at_ns += i128::from(step.duration_us) * 1000;
            steps.push(stage, Some(step.shard), at_ns);
        }
        steps.finish(PathStage::NetworkBack);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use PathStage::{NetworkBack, NetworkOut, Quota, Untraced};
    use millstream_formats::internal::{TraceStage, TraceStep};

    /// The steps of a produce in microseconds, with a trace that begins at `start_us` unless it has no steps.
    fn steps(
        paths: &mut Paths,
        [sent_us, received_us]: [u64; 2],
        [start_us, arrival_us]: [u64; 2],
        stages: &[(TraceStage, u32)],
    ) -> Vec<(PathStage, u32)> {
        let step = |(stage, duration_us): &(TraceStage, u32)| TraceStep {
            stage: *stage,
            shard: 0,
            duration_us: *duration_us,
        };
        let trace = RequestTrace {
            start_us,
            arrival_us: arrival_us as u32,
            follower: None,
            steps: stages.iter().map(step).collect(),
        };
        let response = Response {
            api: ApiKey::PRODUCE,
            version: 13,
            frame: &trace.encode(),
        };
        paths.reset(0);
        paths.on_response(1, (sent_us * 1000, received_us * 1000), response, false);
        let steps = paths.current.steps.iter();
        Vec::from_iter(steps.map(|Step(stage, _, ns)| (*stage, (ns / 1e3) as u32)))
    }

    #[test]
    fn the_steps_fill_the_round_trip_on_any_clock() {
        let sync = [(TraceStage::Sync, 60)];
        let with = |out, back| {
            [
                (NetworkOut, out),
                (PathStage::Sync, 60),
                (NetworkBack, back),
            ]
        };
        let local = &mut Paths::new(1);
        assert_eq!(steps(local, [100, 200], [110, 0], &sync), with(10, 30));
        let remote = &mut Paths::new(1);
        assert_eq!(steps(remote, [100, 200], [9110, 0], &sync), with(20, 20));
        assert_eq!(steps(remote, [300, 900], [9310, 0], &sync), with(20, 520));
        let absurd = [(TraceStage::Sync, u32::MAX)];
        assert_eq!(
            steps(remote, [1000, 1100], [u64::MAX, 7], &absurd),
            [(PathStage::Sync, 100)]
        );
    }

    #[test]
    fn a_throttle_time_counts_from_the_sending_of_the_request() {
        let paths = &mut Paths::new(1);
        let throttled = [(TraceStage::Quota, 500)];
        assert_eq!(
            steps(paths, [300, 610], [100, 210], &throttled),
            [(Quota, 300), (NetworkBack, 10)]
        );
        paths.on_throttle(1_000_000, 1);
        assert_eq!(
            steps(paths, [1400, 2100], [0, 0], &[]),
            [(Quota, 600), (Untraced, 100)]
        );
    }
}
