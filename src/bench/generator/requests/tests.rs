//! Requesters against scripted responses, on a scripted clock.

use super::*;
use crate::sample::Metric;
use crate::schedule::Arrivals;
use millstream_client::clock::MILLISECOND_NS as MS;
use millstream_client::{ClientSecurity, Peer, Transport};
use millstream_formats::batch::Codec;
use millstream_formats::wire::{
    ApiVersionsResponse, Body, ErrorCode, FetchPartitionResponse, FetchRequest, FetchResponse,
    FetchTopicResponse, Message, ProducePartitionResponse, ProduceResponse, ProduceTopicResponse,
    Reader, Records, RequestHeader, encode_response,
};

const SET: Set = Set::Records {
    count: 2,
    value_bytes: 50,
};

struct Server(Connection);

impl Transport for Server {
    fn connection(&mut self, _: Peer) -> Option<&mut Connection> {
        Some(&mut self.0)
    }
}

impl Server {
    /// Reads the one queued request, queues the response, and returns the request's frame.
    fn respond<'a>(&mut self, body: &impl Body<'a>) -> Vec<u8> {
        let mut request = Vec::new();
        self.0.write_to(&mut request).unwrap();
        let header = RequestHeader::decode(&mut Reader::new([&request[4..]])).unwrap();
        let frame = encode_response(header.api_version, header.correlation_id, body).unwrap();
        self.0.read_from(&frame.bytes[..]).unwrap();
        request
    }
}

/// The first requester of a load over one partition that ends at offset 7. It is started at time 0.
struct Fixture {
    requester: Requester,
    server: Server,
    meter: Arc<Meter>,
    slices: Vec<Slice>,
}

impl Fixture {
    fn new(load: &Load, end_ms: u64) -> Fixture {
        let config = Config {
            client_id: TOPIC.into(),
            timeout: Duration::from_secs(1),
            security: ClientSecurity::default(),
        };
        let mut server = Server(Connection::new(&config, "server:9092").unwrap());
        server.respond(&ApiVersionsResponse::default());
        assert!(server.0.poll_response(0).unwrap().is_none());
        let meter = Arc::new(Meter::new(1000, 1));
        meter.begin_ns.store(0, Relaxed);
        meter.end_ns.store(end_ms * MS, Relaxed);
        let mut requester = requesters(load, &[7], &meter).unwrap().remove(0);
        requester.start(0);
        Fixture {
            requester,
            server,
            meter,
            slices: Vec::new(),
        }
    }

    fn poll(&mut self, now_ms: u64) {
        self.requester
            .poll(now_ms * MS, &mut self.server, &mut self.slices)
            .unwrap();
    }

    fn respond<'a>(&mut self, now_ms: u64, body: &impl Body<'a>) -> Result<Vec<u8>> {
        let request = self.server.respond(body);
        let response = self.server.0.poll_response(0)?.unwrap();
        self.requester
            .handle_response(now_ms * MS, response, &mut self.slices)?;
        Ok(request)
    }

    fn produce(&mut self, now_ms: u64, error_code: ErrorCode) -> Result<Vec<u8>> {
        let partition = ProducePartitionResponse {
            error_code,
            ..Default::default()
        };
        let topic = ProduceTopicResponse {
            partition_responses: vec![Default::default(), partition].into(),
            ..Default::default()
        };
        self.respond(
            now_ms,
            &ProduceResponse {
                responses: [topic].into(),
                ..Default::default()
            },
        )
    }

    /// Lets it fetch and responds with these bytes. Returns the offset that it requested.
    fn fetch(&mut self, now_ms: u64, bytes: &[u8]) -> Result<i64> {
        self.poll(now_ms);
        let partition = FetchPartitionResponse {
            records: Records::Bytes(bytes.into()),
            ..Default::default()
        };
        let topic = FetchTopicResponse {
            partitions: [partition].into(),
            ..Default::default()
        };
        let frame = self.respond(
            now_ms,
            &FetchResponse {
                responses: [topic].into(),
                ..Default::default()
            },
        )?;
        let mut reader = Reader::new([&frame[4..]]);
        RequestHeader::decode(&mut reader)?;
        Ok(FetchRequest::decode(&mut reader, FETCH_VERSION)?.topics[0].partitions[0].fetch_offset)
    }

    fn milliseconds(&self, metric: Metric) -> Vec<u64> {
        let values = self.slices[0]
            .latencies
            .get(metric)
            .unwrap()
            .iter_recorded();
        values.map(|value| value.value_iterated_to() / MS).collect()
    }
}

fn producing(per_s: f64) -> Load {
    let producers = Producers {
        pace: Pace::Open {
            per_s,
            arrivals: Arrivals::Constant,
        },
        is_stamped: true,
        ..Producers::closed(1, SET)
    };
    Load {
        producers: Some(producers),
        ..Load::new(1)
    }
}

/// A batch of two records that was due at 300 ms.
fn batch(offset: i64) -> Vec<u8> {
    let batch = Batches::new(Corpus::Random)
        .of_set(SET, Codec::None)
        .unwrap();
    [&offset.to_be_bytes(), &batch.stamped(300 * MS, 1)[8..]].concat()
}

#[test]
fn overdue_request_counts_from_its_due_time() {
    let mut fixture = Fixture::new(&producing(100.0), 30);
    for (sent_ms, answered_ms) in [(0, 200), (200, 201), (201, 205)] {
        assert!(!fixture.requester.is_idle());
        fixture.poll(sent_ms);
        fixture.produce(answered_ms, ErrorCode::NONE).unwrap();
    }
    assert!(fixture.requester.is_idle());
    assert_eq!(fixture.meter.produced_records.load(Relaxed), 6);
    assert_eq!(fixture.milliseconds(Metric::Produce), [185, 191, 200]);
    assert_eq!(fixture.milliseconds(Metric::ProduceService), [1, 4, 200]);
}

#[test]
fn unanswered_request_counts_with_the_time_it_waited() {
    let mut fixture = Fixture::new(&producing(10.0), 200);
    fixture.poll(100);
    assert_eq!(fixture.requester.abandon(500 * MS, &mut fixture.slices), 2);
    assert_eq!(fixture.milliseconds(Metric::Produce), [400, 500]);
}

#[test]
fn error_of_any_partition_is_fatal() {
    let mut fixture = Fixture::new(&producing(10.0), 200);
    fixture.poll(0);
    let error = fixture.produce(1, ErrorCode(6)).unwrap_err();
    assert!(error.to_string().contains("NOT_LEADER"), "{error}");
}

#[test]
fn tail_consumer_times_records_by_their_stamp_and_detects_a_gap() {
    let mut fixture = Fixture::new(
        &Load {
            tails: 1,
            ..producing(1.0)
        },
        1000,
    );
    let with_incomplete = [&batch(7), &batch(9)[..70]].concat();
    assert_eq!(fixture.fetch(450, &with_incomplete).unwrap(), 7);
    assert_eq!(fixture.meter.tail_records.load(Relaxed), 2);
    assert_eq!(fixture.milliseconds(Metric::EndToEnd), [150]);
    assert_eq!(fixture.fetch(451, &[]).unwrap(), 9);
    let error = fixture.fetch(452, &batch(10)).unwrap_err();
    assert!(error.to_string().contains("9 to 10 are missing"), "{error}");
}

#[test]
fn corrupt_batch_is_detected_only_with_verify() {
    let mut corrupt = batch(7);
    corrupt[100] ^= 1;
    for verify in [false, true] {
        let mut fixture = Fixture::new(
            &Load {
                tails: 1,
                verify,
                ..Load::new(1)
            },
            1000,
        );
        assert_eq!(fixture.fetch(400, &corrupt).is_err(), verify);
    }
}

#[test]
fn reader_wraps_repeats_or_stops_at_the_end() {
    let all = [0, 2, 4, 6].map(batch).concat();
    for (way, next) in [
        (Way::Around, Some(0)),
        (Way::At(3), Some(3)),
        (Way::Drain, None),
    ] {
        let readers = Some(Readers::closed(1, 1000, way));
        let mut fixture = Fixture::new(
            &Load {
                readers,
                ..Load::new(1)
            },
            1000,
        );
        fixture.fetch(5, &all).unwrap();
        fixture.poll(6);
        let requested = fixture
            .server
            .0
            .wants_write()
            .then(|| fixture.fetch(6, &[]).unwrap());
        assert_eq!(requested, next, "{way:?}");
        assert_eq!(
            fixture.meter.drained_ns.load(Relaxed) == 5 * MS,
            way == Way::Drain
        );
    }
}
