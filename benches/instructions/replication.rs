//! What three brokers together spend on an idempotent `acks=all` request of four batches, until it is acknowledged, a
//! fetch session has consumed it and waits again, and all brokers are idle.
//!
//! Requests rotate over the leaders and their partitions, at 10,000 records/s on the cluster's clock, and timers fire.
//! They are encoded before the count begins, and every response is checked after it has ended.

use crate::machine::cluster::{Cluster, Connection};
use crate::{TIMES, TOPIC, WARM_UP, bench, requests};
use millstream::types::Uuid;
use millstream::wire::{
    CreateTopic, CreateTopicAssignment, CreateTopicConfig, CreateTopicsRequest, ErrorCode,
    FetchPartition, FetchRequest, FetchResponse, FetchTopic,
};

const FETCH: i16 = 17;
const BROKERS: usize = 3;
const BATCHES: usize = 4;
/// A group is the partitions of one request. Group `n` is led by broker `n % BROKERS`.
const GROUPS: usize = 24;
const VALUE_BYTES: usize = 1024;
const REQUEST_INTERVAL_US: u64 = 400;
/// The logs begin with up to so many batches. With equal lengths, work that is due every 64 KiB of a log would fall into
/// the count for all partitions or for none.
const STAGGER_BATCHES: usize = 60;
/// Room for all responses on one connection, so that the count includes no reallocation.
const RESPONSES_BYTES: usize = 4 << 20;
/// Enough for followers to begin fetching, or to learn a high watermark.
const SETTLE_US: u64 = 2_000_000;

/// The producer's and the consumer's connections to one broker.
struct Clients {
    producer: Connection,
    consumer: Connection,
    /// The session's next request, without partitions.
    fetch: FetchRequest<'static>,
}

/// One Produce request, and the Fetch request that follows its consumption.
struct Step {
    group: usize,
    produce: Vec<u8>,
    fetch: Vec<u8>,
}

/// Runs the case on a topic with this configuration.
pub fn replicate(config: &[(&str, &str)]) {
    let cluster = &mut Cluster::start(&std::env::temp_dir(), BROKERS);
    let topic = create_topic(cluster, config);
    cluster.run_to(cluster.now_us().next_multiple_of(SETTLE_US) + SETTLE_US);
    let epochs = in_sync_epochs(cluster);
    let mut clients: Vec<_> = (0..BROKERS)
        .map(|broker| Clients::connect(cluster, broker, topic))
        .collect();

    let stagger = (1..=STAGGER_BATCHES).flat_map(|sweep| 0..sweep * GROUPS / STAGGER_BATCHES);
    let groups = stagger.chain((0..GROUPS).cycle().take(WARM_UP + TIMES));
    let mut ends = [0; GROUPS];
    let encode = |group: usize| {
        let partitions: Vec<_> = partitions_of(group).collect();
        let batch = requests::idempotent_batch(ends[group], VALUE_BYTES);
        ends[group] += 1;
        Step {
            group,
            produce: requests::produce_to(TOPIC, &partitions, &batch),
            fetch: clients[group % BROKERS].next_fetch(topic, &partitions, ends[group].into()),
        }
    };
    let steps: Vec<_> = groups.map(encode).collect();

    let (mut remaining, mut next_us) = (steps.iter(), cluster.now_us());
    let mut run_step = || {
        let step = remaining.next().expect("one for each turn");
        clients[step.group % BROKERS].run(cluster, step);
        next_us += REQUEST_INTERVAL_US;
        cluster.run_to(next_us);
    };
    (WARM_UP + TIMES..steps.len()).for_each(|_| run_step());
    bench(run_step);

    for (broker, clients) in clients.iter().enumerate() {
        let groups = steps.iter().map(|step| step.group);
        clients.assert_responses(cluster, groups.filter(|group| group % BROKERS == broker));
    }
    cluster.run_to(cluster.now_us() + SETTLE_US);
    assert_replicas_equal(cluster, topic, &ends);
    assert_eq!(in_sync_epochs(cluster), epochs, "no ISR has changed");
}

impl Clients {
    /// Opens a session on the partitions that the broker leads, and leaves a fetch waiting.
    fn connect(cluster: &mut Cluster, broker: usize, topic: Uuid) -> Clients {
        let mut clients = Clients {
            producer: cluster.connect(broker, RESPONSES_BYTES),
            consumer: cluster.connect(broker, RESPONSES_BYTES),
            fetch: FetchRequest {
                session_epoch: 0,
                ..sessionless_fetch()
            },
        };
        let led: Vec<_> = (broker..GROUPS)
            .step_by(BROKERS)
            .flat_map(partitions_of)
            .collect();
        let response = cluster.ask(clients.consumer, &clients.next_fetch(topic, &led, 0));
        clients.fetch.session_id =
            requests::decoded::<FetchResponse<'_>>(FETCH, &response).session_id;
        assert_ne!(clients.fetch.session_id, 0);
        clients.fetch.max_wait_ms = 500;
        cluster.send(clients.consumer, &clients.next_fetch(topic, &[], 0));
        clients
    }

    fn next_fetch(&mut self, topic: Uuid, partitions: &[i32], offset: i64) -> Vec<u8> {
        let frame = fetch_frame(self.fetch.clone(), topic, partitions, offset);
        self.fetch.session_epoch += 1;
        frame
    }

    fn run(&self, cluster: &mut Cluster, step: &Step) {
        let before = [self.producer, self.consumer].map(|it| (it, cluster.received(it).len()));
        cluster.send(self.producer, &step.produce);
        cluster.run_until("the records are acknowledged and consumed", |cluster| {
            before
                .iter()
                .all(|&(it, bytes)| cluster.received(it).len() > bytes)
        });
        cluster.send(self.consumer, &step.fetch);
    }

    /// Panics unless the request for each of these groups has succeeded, and one fetch has returned exactly its batches.
    fn assert_responses(&self, cluster: &Cluster, groups: impl Iterator<Item = usize>) {
        let (mut acks, mut fetches) = (
            cluster.received(self.producer),
            cluster.received(self.consumer),
        );
        for group in groups {
            requests::assert_produced(take_frame(&mut acks));
            assert_batches(take_frame(&mut fetches), group, 1);
        }
        assert!(acks.is_empty() && fetches.is_empty());
    }
}

fn partitions_of(group: usize) -> impl Iterator<Item = i32> {
    (0..BATCHES).map(move |batch| (batch * GROUPS + group) as i32)
}

fn create_topic(cluster: &mut Cluster, config: &[(&str, &str)]) -> Uuid {
    let assignments = (0..GROUPS * BATCHES).map(|index| CreateTopicAssignment {
        partition_index: index as i32,
        broker_ids: (index..index + BROKERS)
            .map(|it| (it % BROKERS) as i32)
            .collect(),
    });
    let configs = config.iter().chain(&[("min.insync.replicas", "2")]);
    let configs = configs.map(|&(name, value)| CreateTopicConfig {
        name: name.into(),
        value: Some(value.into()),
    });
    let request = CreateTopicsRequest {
        topics: vec![CreateTopic {
            name: TOPIC.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            configs: configs.collect(),
        }],
        ..Default::default()
    };
    let admin = cluster.connect(0, 0);
    requests::created(&cluster.ask(admin, &requests::frame(7, &request)))
}

fn sessionless_fetch() -> FetchRequest<'static> {
    FetchRequest {
        min_bytes: 1,
        max_bytes: i32::MAX,
        session_epoch: -1,
        ..Default::default()
    }
}

fn fetch_frame(
    mut request: FetchRequest<'_>,
    topic_id: Uuid,
    partitions: &[i32],
    fetch_offset: i64,
) -> Vec<u8> {
    let partitions = partitions.iter().map(|&partition| FetchPartition {
        partition,
        fetch_offset,
        current_leader_epoch: 0,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    request.topics.push(FetchTopic {
        topic_id,
        partitions: partitions.collect(),
        ..Default::default()
    });
    requests::frame(FETCH, &request)
}

fn take_frame<'a>(stream: &mut &'a [u8]) -> &'a [u8] {
    let length = u32::from_be_bytes(*stream.first_chunk().expect("a response"));
    stream
        .split_off(..4 + length as usize)
        .expect("a whole response")
}

/// Panics unless a Fetch response has so many batches for each partition of the group, and no others.
fn assert_batches(frame: &[u8], group: usize, batches: usize) {
    let response: FetchResponse<'_> = requests::decoded(FETCH, frame);
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    let mut fetched: Vec<_> = partitions
        .inspect(|it| assert_eq!(it.error_code, ErrorCode::NONE))
        .filter(|it| !it.records.is_empty())
        .map(|it| (it.partition_index, it.records.len()))
        .collect();
    fetched.sort_unstable();
    let bytes = batches * requests::idempotent_batch(0, VALUE_BYTES).len();
    let expected: Vec<_> = partitions_of(group).map(|it| (it, bytes)).collect();
    assert_eq!(fetched, expected, "partitions and their bytes");
}

/// Reads every replica as a consumer. `ends` has the end offset of each group.
fn assert_replicas_equal(cluster: &mut Cluster, topic: Uuid, ends: &[i32]) {
    let readers: [_; BROKERS] = std::array::from_fn(|broker| cluster.connect(broker, 0));
    for (group, &end) in ends.iter().enumerate() {
        let partitions: Vec<_> = partitions_of(group).collect();
        let request = fetch_frame(sessionless_fetch(), topic, &partitions, 0);
        let responses = readers.map(|reader| cluster.ask(reader, &request));
        for response in &responses {
            assert_batches(response, group, end as usize);
            assert!(*response == responses[0], "{partitions:?} differ");
        }
    }
}

/// The partition epochs, which count the changes of an ISR. Panics unless every replica is in sync.
fn in_sync_epochs(cluster: &Cluster) -> Vec<i32> {
    let partitions = cluster.metadata().partitions();
    partitions
        .inspect(|(_, index, it)| assert_eq!(it.isr.len(), BROKERS, "{index:?}"))
        .map(|(_, _, it)| it.partition_epoch)
        .collect()
}
