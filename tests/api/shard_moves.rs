//! Partitions move between the shards of a running broker, under pipelined producers and a fetch session. No client
//! gets an error, and every record is read once and in order.

use crate::broker::{Broker, Directory, Topic, lone_replica_shard};
use crate::client::{
    FETCH, PRODUCE, fetch_request, fetch_topic, fetched, produce_request, produce_topic,
};
use crate::members::{Member, all_loaded, offsets, until};
use crate::metrics::ask;
use crate::records::{batch, builder, now_ms, seen};
use crate::share_sessions::{ACCEPT, ShareMember, queue};
use crate::three::Three;
use crate::transactor::Transactor;
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream::wire::{
    ErrorCode, FetchRequest, FetchResponse, InitProducerIdRequest, InitProducerIdResponse,
    ListGroupsRequest, ListGroupsResponse, ProduceRequest, ProduceResponse,
};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(90);
/// Requests in flight per producer.
const PIPELINE: i32 = 32;

type Partition<'a> = (&'a Topic, i32);

struct Producer<'a> {
    acks: i16,
    is_idempotent: bool,
    /// Each request has a record for each of them.
    partitions: &'a [Partition<'a>],
}

impl Producer<'_> {
    /// Writes the values `NUMBER SEQUENCE` until it is stopped, and then `NUMBER end`.
    fn run(&self, number: usize, broker: &Broker, stop: &AtomicBool) {
        let mut client = broker.client();
        let id = self.is_idempotent.then(|| {
            let response: InitProducerIdResponse =
                client.call(5, &InitProducerIdRequest::default());
            assert_eq!(response.error_code, ErrorCode::NONE);
            ProducerId(response.producer_id)
        });
        let (mut in_flight, mut is_last) = (0, false);
        for sequence in 0.. {
            if is_last {
                break;
            }
            is_last = stop.load(Relaxed);
            let value = if is_last {
                format!("{number} end")
            } else {
                format!("{number} {sequence}")
            };
            let mut builder = id.map_or_else(builder, |id| {
                builder().producer(id, ProducerEpoch(0), sequence)
            });
            builder.push(Timestamp(now_ms()), None, Some(value.as_bytes()), &[]);
            let batch = builder.finish();
            let topics = self.partitions.iter();
            let request = ProduceRequest {
                topic_data: topics
                    .map(|(topic, index)| produce_topic(topic, vec![(*index, batch.clone())]))
                    .collect(),
                ..produce_request(self.acks, self.partitions[0].0, Vec::new())
            };
            client.send(PRODUCE, &request);
            in_flight += 1;
            while in_flight > if is_last { 0 } else { PIPELINE } {
                in_flight -= 1;
                let response: ProduceResponse = client.receive_earlier(PRODUCE, in_flight);
                let results = response
                    .responses
                    .iter()
                    .flat_map(|topic| &topic.partition_responses);
                let errors: Vec<_> = results.map(|result| result.error_code).collect();
                assert_eq!(errors, vec![ErrorCode::NONE; self.partitions.len()]);
            }
        }
    }
}

/// Follows the partitions in one fetch session, up to the last record of each producer.
fn consume(broker: &Broker, partitions: &[Partition<'_>], producers: &[Producer<'_>]) {
    let mut client = broker.client();
    let mut offsets = vec![0; partitions.len()];
    let mut sequences = vec![vec![0; producers.len()]; partitions.len()];
    let mut ends_missing: usize = producers.iter().map(|it| it.partitions.len()).sum();
    let (mut session_id, mut changed): (i32, Vec<usize>) = (0, (0..partitions.len()).collect());
    let deadline = Instant::now() + 2 * PATIENCE;
    for session_epoch in 0.. {
        assert!(
            Instant::now() < deadline,
            "{ends_missing} last records are missing"
        );
        let named = changed
            .drain(..)
            .map(|at| fetch_topic(partitions[at].0, &[(partitions[at].1, offsets[at])]));
        let request = FetchRequest {
            session_id,
            session_epoch,
            max_wait_ms: 500,
            topics: named.collect(),
            ..fetch_request(partitions[0].0, &[])
        };
        client.send(FETCH, &request);
        let (response, frame) = client.receive::<FetchResponse>(FETCH);
        assert_eq!(response.error_code, ErrorCode::NONE);
        session_id = response.session_id;
        let topics = response.responses.iter();
        let ids: Vec<_> = topics
            .flat_map(|topic| topic.partitions.iter().map(|_| topic.topic_id))
            .collect();
        for (id, result) in ids.into_iter().zip(fetched(response, frame)) {
            assert_eq!(result.response.error_code, ErrorCode::NONE);
            let is_it = |(topic, index): &Partition<'_>| {
                (topic.id, *index) == (id, result.response.partition_index)
            };
            let at = partitions.iter().position(is_it).expect("it was asked for");
            changed.push(at);
            for record in seen(result.records) {
                assert_eq!(record.offset, offsets[at]);
                offsets[at] += 1;
                let (number, sequence) = record.value.split_once(' ').expect("two words");
                let next =
                    &mut sequences[at][number.parse::<usize>().expect("a producer's number")];
                match sequence {
                    "end" => ends_missing -= 1,
                    _ => assert_eq!(
                        sequence,
                        next.to_string(),
                        "of producer {number} at {}",
                        record.offset
                    ),
                }
                *next += 1;
            }
        }
        if ends_missing == 0 {
            return;
        }
    }
}

/// The sum of a metric's samples.
fn total(broker: &Broker, name: &str) -> u64 {
    let page = ask(
        broker.metrics_port(),
        b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n",
    );
    let samples = page
        .lines()
        .filter(|line| line.split(['{', ' ']).next() == Some(name));
    samples
        .filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok())
        .sum()
}

fn moves(broker: &Broker) -> u64 {
    total(broker, "millstream_shard_moves_total")
}

/// Runs the producers and a consumer until the condition holds.
fn load_until(
    broker: &Broker,
    partitions: &[Partition<'_>],
    producers: &[Producer<'_>],
    condition: impl Fn() -> bool,
) {
    let stop = &AtomicBool::new(false);
    thread::scope(|scope| {
        let consumer = scope.spawn(|| consume(broker, partitions, producers));
        for (number, producer) in producers.iter().enumerate() {
            scope.spawn(move || producer.run(number, broker, stop));
        }
        let deadline = Instant::now() + PATIENCE;
        while !condition() && Instant::now() < deadline && !consumer.is_finished() {
            thread::sleep(Duration::from_millis(250));
        }
        stop.store(true, Relaxed);
    });
}

/// Loads two partitions of one shard until one of them has moved, and a little longer.
fn assert_separated(broker: &Broker, hot: &[Partition<'_>; 2]) {
    let producers = [
        Producer {
            acks: -1,
            is_idempotent: true,
            partitions: hot,
        },
        Producer {
            acks: 1,
            is_idempotent: false,
            partitions: hot,
        },
        Producer {
            acks: -1,
            is_idempotent: false,
            partitions: &hot[..1],
        },
        Producer {
            acks: -1,
            is_idempotent: false,
            partitions: &hot[1..],
        },
    ];
    load_until(broker, hot, &producers, || moves(broker) > 0);
    assert_eq!(moves(broker), 1, "{}", broker.said());
    let is_logged = |(topic, index): &Partition<'_>| {
        broker
            .said()
            .contains(&format!("moved {}-{index} from shard", topic.name))
    };
    assert!(hot.iter().any(is_logged), "{}", broker.said());
}

#[test]
fn two_hot_partitions_of_one_shard_are_separated_without_an_error() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=2"]);
    // A new topic's partitions alternate between the shards.
    let topic = broker.topic("hot", 4);
    assert_separated(&broker, &[(&topic, 0), (&topic, 2)]);
    let ends = |broker: &Broker| {
        [0, 2].map(|index| {
            broker
                .client()
                .fetch(&topic, index, 0)
                .response
                .high_watermark
        })
    };
    let before = ends(&broker);
    broker.stop();
    let broker = Broker::start(&directory, &["num.shards=2"]);
    assert_eq!(ends(&broker), before);
    broker.stop();
}

#[test]
fn a_leader_moves_while_producers_wait_for_its_followers() {
    let three = Three::start(&[]);
    let topics = ["a", "b", "c"].map(|name| three.topic_on(name, &[1, 2]));
    let pairs =
        [(0, 1), (0, 2), (1, 2)].map(|(first, second)| [(&topics[first], 0), (&topics[second], 0)]);
    let shares_shard =
        |pair: &&[Partition<'_>; 2]| lone_replica_shard(pair[0].0) == lone_replica_shard(pair[1].0);
    let hot = pairs
        .iter()
        .find(shares_shard)
        .expect("three partitions on two shards");
    for (topic, _) in hot {
        three.wait_for_leader(topic, 1);
    }
    assert_separated(three.broker(1), hot);
    for (topic, _) in hot {
        until(
            || three.log(1, topic) == three.log(2, topic),
            |is_equal| *is_equal,
        );
    }
}

#[test]
fn a_load_activates_the_second_shard_and_a_pause_gathers_the_partitions_again() {
    let directory = Directory::new();
    let settings = [
        "num.shards=2",
        "millstream.shard.active.min=1",
        "millstream.shard.gather.ms=1000",
        "millstream.journal.bytes=1048576",
    ];
    let broker = Broker::start(&directory, &settings);
    let topics = [
        broker.topic("buffered", 8),
        broker.topic_with("durable", 8, &[("flush.messages", "1")]),
    ];
    let partitions = topics
        .iter()
        .flat_map(|topic| (0..8).map(move |index| (topic, index)));
    let partitions = Vec::from_iter(partitions);
    let producers = [(-1, 16), (-1, 16), (1, 8), (1, 8)].map(|(acks, count)| Producer {
        acks,
        is_idempotent: acks == -1,
        partitions: &partitions[..count],
    });
    let active = || total(&broker, "millstream_active_shards");
    assert_eq!((active(), moves(&broker)), (1, 0));
    load_until(&broker, &partitions, &producers, || {
        moves(&broker) >= 8 && total(&broker, "millstream_connections_migrated_total") >= 2
    });
    assert!(
        broker.said().contains("active shards changes from 1 to 2"),
        "{}",
        broker.said()
    );
    until(
        || (active(), moves(&broker)),
        |(active, moves)| *active == 1 && *moves >= 16,
    );
    assert!(total(&broker, "millstream_active_shards_changes_total") >= 2);
    broker.stop();
}

/// Clients of the three coordinators and of a share partition. Each has something pending between two steps.
struct Coordinated {
    topic: Topic,
    member: Member,
    transactor: Transactor,
    worker: ShareMember,
    steps: i64,
}

impl Coordinated {
    fn new(broker: &Broker, name: &str) -> Coordinated {
        let lock = [("share.record.lock.duration.ms", "60000")];
        let topic = queue(broker, name, 1, &lock);
        let transactor = Transactor::new(broker, &format!("{name}-transactions"));
        all_loaded(broker);
        let mut member = Member::of(broker, name);
        member.session_timeout_ms = 300_000;
        member.settle(b"");
        let mut clients = Coordinated {
            transactor,
            worker: ShareMember::new(broker, &topic, 1, "worker"),
            topic,
            member,
            steps: 0,
        };
        clients.begin(broker);
        clients
    }

    /// Acquires a new record, and opens a transaction.
    fn begin(&mut self, broker: &Broker) {
        broker.client().append(&self.topic, 0, batch(&["task"]));
        let acquired = until(|| self.worker.take(1), |it| !it.is_empty());
        assert_eq!(acquired, [(self.steps, self.steps, 1)]);
        let added = self.transactor.commit_offset(5, &self.topic, self.steps);
        assert_eq!(added, ErrorCode::NONE);
    }

    /// Completes what is pending. A coordinator that was loaded again, or a lock that was lost, gives an error.
    fn step(&mut self, broker: &Broker) {
        let offset = self.steps;
        self.worker.acknowledge(&[(offset, offset, &[ACCEPT])]);
        assert_eq!(self.member.heartbeat(), ErrorCode::NONE);
        assert_eq!(
            self.member.commit(&self.topic, &[(0, offset)]),
            ErrorCode::NONE
        );
        assert_eq!(
            offsets(&mut broker.client(), &self.topic.name, &self.topic, &[0]),
            [offset]
        );
        assert_eq!(self.transactor.end(5, true), ErrorCode::NONE);
        assert_eq!(self.transactor.offset(&self.topic, true), Ok(offset));
        self.steps += 1;
        self.begin(broker);
    }
}

#[test]
fn coordinators_and_share_partitions_follow_the_active_shards_without_an_error() {
    const GROUPS: usize = 4;
    /// Half of the partitions: four of each internal topic, the queues, and the load's.
    const MOVES: u64 = (3 * 4 + GROUPS as u64 + 8) / 2;
    let directory = Directory::new();
    let settings = [
        "num.shards=2",
        "millstream.shard.active.min=1",
        "millstream.shard.gather.ms=1000",
        "offsets.topic.num.partitions=4",
        "transaction.state.log.num.partitions=4",
        "share.coordinator.state.topic.num.partitions=4",
        "group.initial.rebalance.delay.ms=0",
    ];
    let broker = &Broker::start(&directory, &settings);
    let names: [String; GROUPS] = std::array::from_fn(|number| format!("group-{number}"));
    let mut groups = names.each_ref().map(|name| Coordinated::new(broker, name));
    // Scrapes without a pause would keep both shards active.
    let state = || {
        thread::sleep(Duration::from_millis(250));
        (total(broker, "millstream_active_shards"), moves(broker))
    };
    until(state, |(active, _)| *active == 1);
    let mut step = || {
        groups.iter_mut().for_each(|clients| clients.step(broker));
        let listed: ListGroupsResponse = broker.client().call(5, &ListGroupsRequest::default());
        assert_eq!(
            (listed.error_code, listed.groups.len()),
            (ErrorCode::NONE, 2 * GROUPS)
        );
    };

    let topic = broker.topic("load", 8);
    let partitions = Vec::from_iter((0..8).map(|index| (&topic, index)));
    let producers = [(); 4].map(|()| Producer {
        acks: 1,
        is_idempotent: false,
        partitions: &partitions,
    });
    let (before, stop) = (moves(broker), &AtomicBool::new(false));
    thread::scope(|scope| {
        let clients = scope.spawn(|| {
            while !stop.load(Relaxed) {
                step();
            }
        });
        load_until(broker, &partitions, &producers, || {
            moves(broker) >= before + MOVES || clients.is_finished()
        });
        stop.store(true, Relaxed);
    });
    assert!(moves(broker) >= before + MOVES, "{}", broker.said());
    until(state, |(active, moves)| {
        *active == 1 && *moves >= before + 2 * MOVES
    });
    step();
}
