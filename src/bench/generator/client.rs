//! A producer or consumer of the generator, and the recording of its results.

use super::ClockOffset;
use super::paths::Paths;
use super::prebuilt::{Prebuilt, origin_of, unwrap_sequence};
use super::reader::Reader;
use super::requests::{Requester, Slice};
use super::source::Source;
use crate::causes::{Affected, Span};
use crate::ledger::Ledger;
use crate::payload::Stamp;
use crate::sample::{Metric, Sample, Volume};
use millstream_client::internal::{
    AcknowledgedBatch, Delivery, FetchListener, ProduceListener, ShareListener,
};
use millstream_client::reactor::Event;
use millstream_client::{
    Error, Metadata, NEVER, Peer, Response, Result, Retries, Transport, consumer,
};
use millstream_formats::batch::{Header, Record};
use std::sync::Arc;

pub(super) enum Role {
    Producer(Box<Source>),
    Consumer(Reader),
    /// A producer or consumer of whole requests.
    Requester(Box<Requester>),
    /// A client other than a consumer, after a fatal error.
    Failed,
}

pub(super) struct Client {
    pub(super) role: Role,
    pub(super) topic: usize,
    /// The index of a consumer's group within its topic.
    pub(super) group: Option<usize>,
    pub(super) ledger: Ledger,
}

/// The results of one thread.
#[derive(Default)]
pub(super) struct Recorder {
    pub(super) run_id: u32,
    pub(super) clock: ClockOffset,
    /// With it, consumers count and time batches by their headers.
    pub(super) prebuilt: Option<Arc<Prebuilt>>,
    /// Consume mode counts the records of other producers too, and times fetches.
    pub(super) is_consume_mode: bool,
    /// Operations that began earlier belong to another phase, and their latency is not recorded.
    pub(super) since_ns: u64,
    pub(super) sample: Sample,
    pub(super) paths: Paths,
    /// The results of requesters.
    pub(super) slices: Vec<Slice>,
    pub(super) acknowledged: u64,
    pub(super) consumed: u64,
    pub(super) skipped: u64,
}

impl Client {
    pub(super) fn poll(
        &mut self,
        now_ns: u64,
        transport: &mut dyn Transport,
        recorder: &mut Recorder,
    ) -> Result<u64> {
        match &mut self.role {
            Role::Producer(source) => {
                source.is_connected = source.is_connected || source.producer.connect(transport);
                source.append_due(now_ns, &mut recorder.sample.latencies);
                let mut listener = Listener {
                    recorder,
                    ledger: &mut self.ledger,
                    producer: source.origin(),
                    now_ns,
                };
                let send_ns = source
                    .producer
                    .poll_detailed(now_ns, transport, &mut listener)?;
                Ok(source.end_turn(now_ns, send_ns))
            }
            Role::Consumer(consumer) => consumer.poll(now_ns, transport),
            Role::Requester(requester) => requester.poll(now_ns, transport, &mut recorder.slices),
            Role::Failed => Ok(NEVER),
        }
    }

    /// Records the path and the throttle time of a response, before it is handled.
    pub(super) fn observe(
        &self,
        (sent_ns, now_ns): (u64, u64),
        peer: Peer,
        response: Response<'_>,
        Recorder { paths, sample, .. }: &mut Recorder,
    ) {
        let Peer::Leader(node) = peer else {
            return;
        };
        let (affects, totals, was_caught_up) = match &self.role {
            Role::Consumer(it) => (Affected::Consumers, &mut sample.fetches, it.is_caught_up()),
            _ => (Affected::All, &mut sample.produces, false),
        };
        paths.on_response(node, (sent_ns, now_ns), response, was_caught_up);
        totals.record(&paths.current);
        if let Some(time_ms) = sample.throttling.observe(response) {
            paths.on_throttle(now_ns, time_ms);
            sample.add_span(Span::throttle(
                paths.current.connection,
                now_ns,
                time_ms,
                affects,
            ));
        }
    }

    pub(super) fn handle_event(
        &mut self,
        now_ns: u64,
        peer: Peer,
        event: Event<'_>,
        recorder: &mut Recorder,
    ) -> Result<()> {
        let mut listener = Listener {
            recorder,
            ledger: &mut self.ledger,
            producer: 0,
            now_ns,
        };
        match (&mut self.role, event) {
            (Role::Producer(source), Event::Response(response)) => {
                listener.producer = source.origin();
                source
                    .producer
                    .handle_response_detailed(now_ns, peer, response, &mut listener)
            }
            (Role::Producer(source), Event::Disconnected(error)) => {
                source.producer.handle_disconnect(peer, error)
            }
            (Role::Consumer(consumer), event) => {
                consumer.handle_event(now_ns, peer, event, &mut listener)
            }
            (Role::Requester(requester), Event::Response(response)) => {
                requester.handle_response(now_ns, response, &mut listener.recorder.slices)
            }
            (Role::Requester(_), Event::Disconnected(error)) => Err(error),
            (Role::Failed, _) | (_, Event::Ready) => Ok(()),
        }
    }

    pub(super) fn handle_metadata(&mut self, metadata: &Metadata) {
        match &mut self.role {
            Role::Producer(source) => source.producer.handle_metadata(metadata),
            Role::Consumer(consumer) => consumer.handle_metadata(metadata),
            Role::Requester(_) | Role::Failed => {}
        }
    }

    pub(super) fn take_retries(&mut self) -> Retries {
        match &mut self.role {
            Role::Producer(source) => source.producer.take_retries(),
            Role::Consumer(consumer) => consumer.take_retries(),
            Role::Requester(_) | Role::Failed => Retries::default(),
        }
    }

    /// Stops after a fatal error. A consumer still leaves its group, so that the group can be deleted.
    pub(super) fn fail(&mut self) {
        match &mut self.role {
            Role::Consumer(consumer) => consumer.close(),
            role => *role = Role::Failed,
        }
    }
}

struct Listener<'a> {
    recorder: &'a mut Recorder,
    ledger: &'a mut Ledger,
    /// Of the record that is being timed.
    producer: u32,
    now_ns: u64,
}

impl Listener<'_> {
    fn time(&mut self, metric: Metric, start_ns: u64) {
        let is_timed = start_ns >= self.recorder.since_ns;
        let Recorder { sample, paths, .. } = self.recorder;
        if is_timed {
            let elapsed_ns = self.now_ns.saturating_sub(start_ns);
            sample.latencies.record(metric, elapsed_ns);
        }
        let (time, origin) = ((start_ns, self.now_ns), (self.producer, &paths.current));
        sample
            .cohorts
            .record(is_timed.then_some(metric), time, origin);
    }
}

impl ProduceListener for Listener<'_> {
    fn acknowledged(&mut self, batch: &AcknowledgedBatch<'_>) {
        let records = batch.record_count as u64;
        self.ledger.add(
            (self.producer, batch.partition),
            batch.first_record..batch.first_record + records,
        );
        self.recorder.acknowledged += records;
        self.recorder.sample.produced.add(Volume {
            records,
            bytes: batch.value_bytes as u64,
            batch_bytes: batch.batch_bytes as u64,
        });
        for due_ns in batch.created_ns {
            self.time(Metric::Produce, *due_ns);
        }
    }

    fn committed(&mut self, requested_ns: u64) {
        self.recorder.sample.transactions += 1;
        self.recorder.paths.on_commit(self.now_ns);
        self.time(Metric::Commit, requested_ns);
    }
}

impl consumer::Listener for Listener<'_> {
    fn record(&mut self, partition: usize, record: &Record<'_>) {
        let value = record.value.unwrap_or_default();
        if let Some(stamp) = Stamp::find(record, self.recorder.run_id) {
            self.ledger.add(
                (stamp.producer, partition),
                stamp.sequence..stamp.sequence.saturating_add(1),
            );
            self.producer = stamp.producer;
            self.time(Metric::EndToEnd, self.recorder.clock.to_local(stamp.due_ns));
        } else if !self.recorder.is_consume_mode {
            return;
        }
        self.recorder.consumed += 1;
        self.recorder.sample.consumed.add(Volume {
            records: 1,
            bytes: value.len() as u64,
            batch_bytes: 0,
        });
    }

    fn fetched(&mut self, sent_ns: u64) {
        if self.recorder.is_consume_mode {
            self.time(Metric::Fetch, sent_ns);
        }
    }

    fn skipped(&mut self, offsets: u64) {
        self.recorder.skipped += offsets;
    }
}

impl FetchListener for Listener<'_> {
    fn batch(&mut self, partition: usize, header: &Header) {
        let Some(prebuilt) = &self.recorder.prebuilt else {
            return self.received(header.size());
        };
        let Some(origin) = origin_of(header) else {
            return;
        };
        let (stream, records) = ((origin, partition), header.record_count.max(0) as u64);
        let first = unwrap_sequence(header.base_sequence, self.ledger.end_of(stream));
        self.ledger.add(stream, first..first + records);
        let due_ns = prebuilt.due_ns(stream, header);
        self.recorder.consumed += records;
        self.recorder.sample.consumed.add(Volume {
            records,
            bytes: prebuilt.value_bytes(records),
            batch_bytes: header.size() as u64,
        });
        self.producer = origin;
        self.time(Metric::EndToEnd, self.recorder.clock.to_local(due_ns));
    }

    fn reads_records(&self) -> bool {
        self.recorder.prebuilt.is_none()
    }
}

impl ShareListener for Listener<'_> {
    fn received(&mut self, batch_bytes: usize) {
        self.recorder.sample.consumed.batch_bytes += batch_bytes as u64;
    }

    fn record(&mut self, delivery: &Delivery<'_>) -> bool {
        consumer::Listener::record(self, delivery.partition as usize, delivery.record);
        true
    }

    fn fetched(&mut self, sent_ns: u64) -> bool {
        self.recorder.sample.acknowledgements += 1;
        consumer::Listener::fetched(self, sent_ns);
        true
    }

    /// Records that are delivered again count as duplicates.
    fn unacknowledged(&mut self, _: u64, _: &Error) {}
}
