//! One connection's requests: when they are due, which are in flight, and their latency.

use super::batches::Template;
use super::fetcher::Fetcher;
use super::meter::{Meter, Slice};
use super::{Pace, Producers, Spread, TOPIC};
use crate::generator::direct::SERVER;
use crate::sample::Metric;
use crate::schedule::{Arrivals, Schedule};
use bytes::Bytes;
use millstream_client::clock::{SECOND_NS, wall_ms};
use millstream_client::{Connection, Error, NEVER, Response, Result, Transport};
use millstream_formats::types::Few;
use millstream_formats::wire::{
    ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic, Records,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The last version without tagged fields. It is fixed so that all servers get the same bytes.
pub const PRODUCE_VERSION: i16 = 7;

/// A Produce request for these partitions of [`TOPIC`].
pub fn produce_request<'a>(
    acks: i16,
    partitions: impl IntoIterator<Item = (i32, Records<'a>)>,
) -> ProduceRequest<'a> {
    let partitions = partitions.into_iter();
    let topic = ProduceTopic {
        name: TOPIC.into(),
        partition_data: partitions
            .map(|(index, records)| ProducePartition { index, records })
            .collect(),
        ..Default::default()
    };
    ProduceRequest {
        transactional_id: None,
        acks,
        timeout_ms: 30_000,
        topic_data: [topic].into(),
    }
}

/// Fails if any partition of a Produce response has an error.
pub fn check_produced(response: Response<'_>) -> Result<()> {
    let body: ProduceResponse = response.body()?;
    let mut partitions = body
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses);
    match partitions.find(|partition| !partition.error_code.is_none()) {
        None => Ok(()),
        Some(partition) => Err(Error::Broker {
            operation: format!("produce to {TOPIC}-{}", partition.index),
            code: partition.error_code,
            message: None,
        }),
    }
}

pub(super) enum Kind {
    Producer(Sender),
    Consumer(Fetcher),
}

/// Chooses the batches and the partition of each Produce request.
pub(super) struct Sender {
    config: Producers,
    templates: Arc<[Template]>,
    next_template: usize,
    partition: usize,
    partitions: usize,
}

struct Sent {
    due_ns: u64,
    sent_ns: u64,
    records: u64,
    bytes: u64,
}

pub(crate) struct Requester {
    kind: Kind,
    pace: Pace,
    /// Its index among the connections that share the rate of `pace`, and their number.
    rank: (usize, usize),
    /// `NEVER` before it is started.
    start_ns: u64,
    /// An overdue request stays in the schedule until it can be sent.
    schedule: Option<Schedule>,
    in_flight: VecDeque<Sent>,
    meter: Arc<Meter>,
    pub(crate) is_connected: bool,
}

impl Requester {
    pub(super) fn new(
        kind: Kind,
        pace: Pace,
        rank: (usize, usize),
        meter: Arc<Meter>,
    ) -> Requester {
        Requester {
            kind,
            pace,
            rank,
            start_ns: NEVER,
            schedule: None,
            in_flight: VecDeque::new(),
            meter,
            is_connected: false,
        }
    }

    pub(super) fn is_reader(&self) -> bool {
        matches!(&self.kind, Kind::Consumer(fetcher) if !fetcher.is_tail())
    }

    fn is_tail(&self) -> bool {
        matches!(&self.kind, Kind::Consumer(fetcher) if fetcher.is_tail())
    }

    pub(super) fn start(&mut self, start_ns: u64) {
        self.start_ns = start_ns;
        if let Pace::Open { per_s, arrivals } = self.pace {
            let (index, count) = self.rank;
            // Constant arrivals are staggered, so that they interleave evenly. Poisson processes add up as they are.
            let offset_ns = match arrivals {
                Arrivals::Constant => (index as f64 * SECOND_NS as f64 / per_s) as u64,
                Arrivals::Poisson => 0,
            };
            let (own, first_ns) = (per_s / count as f64, start_ns.saturating_add(offset_ns));
            self.schedule = Some(Schedule::new(arrivals, own, first_ns, index as u64 + 1));
        }
    }

    /// Whether every request that counts has completed. It is meaningful after the end of the measurement.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_tail() || self.in_flight.is_empty() && self.next_due(NEVER).is_none()
    }

    /// Records the requests without a response with the time that they have waited, and returns their number.
    pub(super) fn abandon(&mut self, now_ns: u64, slices: &mut Vec<Slice>) -> u64 {
        let mut count = 0;
        if !self.is_tail() {
            let mut sent = self
                .in_flight
                .iter()
                .map(|sent| sent.due_ns)
                .collect::<Vec<_>>()
                .into_iter();
            while let Some(due_ns) = sent.next().or_else(|| self.take_due(NEVER)) {
                let waited_ns = now_ns.saturating_sub(due_ns);
                self.meter
                    .time(slices, self.metrics().0, due_ns, waited_ns, 1);
                count += 1;
            }
        }
        count
    }

    /// Sends the requests that are due, and returns the next deadline.
    pub(crate) fn poll(
        &mut self,
        now_ns: u64,
        transport: &mut dyn Transport,
        slices: &mut Vec<Slice>,
    ) -> Result<u64> {
        let Some(connection) = transport.connection(SERVER) else {
            return Ok(NEVER);
        };
        self.is_connected = true;
        let (in_flight_max, has_responses) = match &self.kind {
            Kind::Producer(sender) => (sender.config.in_flight, sender.config.acks != 0),
            Kind::Consumer(_) => (1, true),
        };
        // Without responses, the socket is the only backpressure.
        while self.in_flight.len() < in_flight_max && (has_responses || !connection.wants_write()) {
            let Some(due_ns) = self.take_due(now_ns) else {
                return Ok(self.next_due(now_ns).unwrap_or(NEVER));
            };
            let (records, bytes) = match &mut self.kind {
                Kind::Producer(sender) => sender.send(due_ns, connection)?,
                Kind::Consumer(fetcher) => fetcher.send(connection).map(|()| (0, 0))?,
            };
            let sent = Sent {
                due_ns,
                sent_ns: now_ns,
                records,
                bytes,
            };
            if !has_responses {
                connection.expect_no_response();
                self.count_produced(&sent, now_ns, slices);
                if self.schedule.is_some() {
                    self.meter
                        .time(slices, Metric::Produce, due_ns, now_ns - due_ns, 1);
                }
                return Ok(now_ns);
            }
            self.in_flight.push_back(sent);
        }
        Ok(NEVER)
    }

    /// Every error is fatal: a retry would distort the measurement.
    pub(crate) fn handle_response(
        &mut self,
        now_ns: u64,
        response: Response<'_>,
        slices: &mut Vec<Slice>,
    ) -> Result<()> {
        let sent = self
            .in_flight
            .pop_front()
            .expect("a connection matches responses to requests");
        match &mut self.kind {
            Kind::Producer(_) => {
                check_produced(response)?;
                self.count_produced(&sent, now_ns, slices);
            }
            Kind::Consumer(fetcher) => {
                fetcher.handle_response(now_ns, response, &self.meter, slices)?
            }
        }
        if !self.is_tail() {
            let (latency, service) = self.metrics();
            for (metric, since_ns) in [(latency, sent.due_ns), (service, sent.sent_ns)] {
                self.meter
                    .time(slices, metric, sent.due_ns, now_ns - since_ns, 1);
            }
        }
        Ok(())
    }

    fn next_due(&self, now_ns: u64) -> Option<u64> {
        let due_ns = self
            .schedule
            .as_ref()
            .map_or(now_ns.max(self.start_ns), Schedule::next_ns);
        let end_ns = match &self.kind {
            Kind::Consumer(fetcher) if fetcher.is_done() => 0,
            Kind::Consumer(fetcher) if fetcher.is_tail() => NEVER,
            _ => self.meter.end_ns.load(Relaxed),
        };
        (due_ns < end_ns).then_some(due_ns)
    }

    fn take_due(&mut self, now_ns: u64) -> Option<u64> {
        let due_ns = self.next_due(now_ns).filter(|due_ns| *due_ns <= now_ns)?;
        self.schedule
            .as_mut()
            .map_or(Some(due_ns), |schedule| schedule.take(now_ns))
    }

    /// The latency from the due time, and the service time.
    fn metrics(&self) -> (Metric, Metric) {
        match self.kind {
            Kind::Producer(_) => (Metric::Produce, Metric::ProduceService),
            Kind::Consumer(_) => (Metric::Fetch, Metric::FetchService),
        }
    }

    fn count_produced(&self, sent: &Sent, now_ns: u64, slices: &mut Vec<Slice>) {
        self.meter.add_bytes(sent.bytes);
        self.meter.produced_records.fetch_add(sent.records, Relaxed);
        if let Some(slice) = self.meter.slice(slices, now_ns) {
            slice.produced += 1;
            slice.produced_records += sent.records;
            slice.produced_bytes += sent.bytes;
        }
    }
}

impl Sender {
    pub(super) fn new(
        config: &Producers,
        index: usize,
        partitions: usize,
        templates: Arc<[Template]>,
    ) -> Sender {
        let first = match config.spread {
            Spread::Fixed(shift) => index + shift,
            Spread::InTurn | Spread::Keys(_) => index * partitions / config.connections,
        };
        Sender {
            config: config.clone(),
            templates,
            next_template: index,
            partition: first % partitions,
            partitions,
        }
    }

    /// Queues the next request. Returns its records and the bytes of its batches.
    fn send(&mut self, due_ns: u64, connection: &mut Connection) -> Result<(u64, u64)> {
        let template = &self.templates[self.next_template % self.templates.len()];
        let timestamp_ms = self.config.is_stamped.then(wall_ms);
        let batches = template
            .batches
            .iter()
            .map(|(_, batch)| match timestamp_ms {
                Some(timestamp_ms) => batch.stamped(due_ns, timestamp_ms),
                None => batch.bytes.clone(),
            });
        let batches: Few<Bytes> = batches.collect();
        let holes = template.batches.iter().map(|(partition, batch)| {
            (
                partition.unwrap_or(self.partition as i32),
                Records::Hole(batch.bytes.len()),
            )
        });
        connection.send_as(
            PRODUCE_VERSION,
            &produce_request(self.config.acks, holes),
            &batches,
        )?;
        self.next_template += 1;
        if self.config.spread == Spread::InTurn {
            self.partition = (self.partition + 1) % self.partitions;
        }
        Ok((
            template.records,
            batches.iter().map(|batch| batch.len() as u64).sum(),
        ))
    }
}
