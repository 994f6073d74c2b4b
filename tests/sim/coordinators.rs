//! A transaction coordinator whose load fails, whose append is refused, or whose leader epoch changes.

use crate::alone::{Alone, disk};
use crate::disk::SimDisk;
use millstream::batch::{self, Builder};
use millstream::io::{Operation, Pieces};
use millstream::metadata::{OFFSETS_TOPIC_NAME, Resource};
use millstream::shard::{Answer, Ask};
use millstream::txn::{
    self, AddMode, AddPartitions, Call, End, InitProducer, Outcome, Producer, Reply, State,
};
use millstream::types::{
    LeaderEpoch, Offset, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, Uuid,
};
use millstream::wire::{ConfigRecord, ErrorCode, MetadataRecord, PartitionRecord, TopicRecord};
use std::path::Path;
use std::sync::Arc;

const STATE: PartitionId = first_partition(1);
const DATA: [PartitionId; 2] = [first_partition(2), first_partition(3)];
const PRODUCER: Producer = Producer {
    id: ProducerId(7),
    epoch: ProducerEpoch(0),
};
const EMPTY: Result<State, ErrorCode> = Ok(State::Empty);

const fn first_partition(topic: u8) -> PartitionId {
    PartitionId {
        topic: Uuid([topic; 16]),
        index: PartitionIndex(0),
    }
}

fn topic(id: PartitionId, name: &str) -> MetadataRecord<'static> {
    MetadataRecord::Topic(TopicRecord {
        name: name.to_owned().into(),
        topic_id: id.topic,
    })
}

/// The partition is on brokers 1 and 2, and only its leader is in sync.
fn led(id: PartitionId, leader: i32, epoch: i32) -> MetadataRecord<'static> {
    let record = PartitionRecord {
        partition_id: id.index.0,
        topic_id: id.topic,
        replicas: vec![1, 2],
        isr: vec![leader],
        leader,
        leader_epoch: epoch,
        partition_epoch: epoch,
        ..Default::default()
    };
    record.into()
}

/// Broker 1, which coordinates in epoch 5 and knows transactional id "a".
struct Node {
    alone: Alone,
    disk: Arc<SimDisk>,
}

impl Node {
    fn new() -> Node {
        let disk = disk();
        let alone = Alone::new(disk.clone());
        let mut node = Node { alone, disk };
        node.apply(&[topic(STATE, txn::TOPIC_NAME), led(STATE, 1, 5)]);
        assert_eq!(node.call(init("a")), Reply::Producer(Ok(PRODUCER)));
        node
    }

    /// Applies metadata, and lets ten seconds pass.
    fn apply(&mut self, records: &[MetadataRecord<'_>]) {
        self.alone.take_records(records);
        self.alone.settle();
    }

    fn send(&mut self, call: Call) -> u64 {
        let (partition, call) = (STATE, Box::new(call));
        self.alone.ask(Ask::Transaction { partition, call })
    }

    fn reply(&mut self, ticket: u64) -> Reply {
        self.alone.deliver();
        self.alone.finish();
        match self.alone.answer(ticket) {
            Answer::Transaction(reply) => *reply,
            other => panic!("{other:?} is not from a transaction coordinator"),
        }
    }

    fn call(&mut self, call: Call) -> Reply {
        let ticket = self.send(call);
        self.reply(ticket)
    }

    fn add(&mut self, topic: &str) -> ErrorCode {
        let call = Call::AddPartitions(AddPartitions {
            transactional_id: "a".into(),
            producer: PRODUCER,
            partitions: vec![(topic.into(), PartitionIndex(0))],
            mode: AddMode::Add,
        });
        match self.call(call) {
            Reply::Partitions(_, codes) => codes[0],
            other => panic!("{other:?} does not answer AddPartitions"),
        }
    }

    fn state(&mut self, id: &str) -> Result<State, ErrorCode> {
        match self.call(Call::Describe(id.into())) {
            Reply::Described(described) => described.map(|described| described.state),
            other => panic!("{other:?} does not answer Describe"),
        }
    }

    fn list(&mut self) -> Reply {
        let ticket = self.alone.ask(Ask::ListTransactions(Arc::default()));
        self.reply(ticket)
    }

    /// Begins a load whose reads fail with this errno.
    fn fail_load(&mut self, errno: i32) {
        self.apply(&[led(STATE, 2, 6)]);
        self.alone.load_errno = Some(errno);
        self.alone.take_records(&[led(STATE, 1, 7)]);
        self.alone.finish();
    }

    fn set_segment_bytes(&mut self, bytes: &'static str) {
        let setting = ConfigRecord {
            resource_type: Resource::TOPIC,
            resource_name: txn::TOPIC_NAME.into(),
            name: "internal.segment.bytes".into(),
            value: Some(bytes.into()),
        };
        self.apply(&[setting.into()]);
    }

    /// The coordinator epoch of each marker in a topic that holds nothing else.
    fn marker_epochs(&self, topic: &str) -> Vec<i32> {
        let path = format!("/data/{topic}-0/{:020}.log", 0);
        let log = self.disk.content(Path::new(&path)).unwrap();
        // The epoch ends the record's value, which only the count of headers follows.
        let ends = batch::scan(&log).map(|(position, header)| position + header.size() - 1);
        ends.map(|end| i32::from_be_bytes(log[end - 4..end].try_into().unwrap()))
            .collect()
    }

    /// Replicates an abort marker of the producer from broker 2.
    fn follow_marker(&mut self, id: PartitionId, coordinator_epoch: u8) {
        let mut marker = Builder::new(Offset(0), LeaderEpoch(0))
            .producer(PRODUCER.id, PRODUCER.epoch, -1)
            .transactional()
            .control();
        let now = self.alone.now;
        marker.push_control(now.wall, 0, &[0, 0, 0, 0, 0, coordinator_epoch]);
        let records = Pieces::from(&marker.finish()[..]);
        self.alone.shard.append_fetched(now, id, records);
        self.alone.settle();
    }
}

fn init(id: &str) -> Call {
    Call::InitProducer(InitProducer {
        transactional_id: id.into(),
        timeout_ms: 900_000,
        expected: None,
        fresh_id: Some(PRODUCER.id),
    })
}

fn commit() -> Call {
    Call::End(End {
        transactional_id: "a".into(),
        producer: PRODUCER,
        outcome: Outcome::Commit,
        bumps_epoch: false,
        fresh_id: None,
    })
}

#[test]
fn a_failed_load_is_retried_and_blocks_listings_only_briefly() {
    let mut node = Node::new();
    node.fail_load(libc::EMFILE);
    let loading = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
    assert_eq!(node.state("a"), Err(loading));
    assert_eq!(node.list(), Reply::Listed(Err(loading)));
    node.alone.settle();
    assert_eq!(node.state("a"), Err(ErrorCode::NOT_COORDINATOR));
    assert_eq!(node.list(), Reply::Listed(Ok(Vec::new())));
    node.alone.load_errno = None;
    node.alone.settle();
    assert_eq!(node.state("a"), EMPTY);
}

#[test]
fn retries_of_a_load_end_with_the_leadership_or_the_disk() {
    let mut node = Node::new();
    node.fail_load(libc::EMFILE);
    node.apply(&[led(STATE, 2, 8)]);
    assert_eq!(node.state("a"), Err(ErrorCode::NOT_COORDINATOR));

    let mut node = Node::new();
    node.fail_load(libc::EIO);
    node.alone.settle();
    assert_eq!(node.list(), Reply::Listed(Ok(Vec::new())));
}

#[test]
fn a_stalled_group_coordinator_does_not_hold_transactions_back() {
    let mut node = Node::new();
    node.apply(&[topic(DATA[0], OFFSETS_TOPIC_NAME), led(DATA[0], 2, 0)]);
    node.follow_marker(DATA[0], 4);
    node.alone.load_errno = Some(libc::EMFILE);
    node.alone.take_records(&[led(DATA[0], 1, 1)]);
    assert_eq!(node.add(OFFSETS_TOPIC_NAME), ErrorCode::NONE);
    node.call(commit());
    node.alone.settle();
    assert_eq!(node.state("a"), Ok(State::Complete(Outcome::Commit)));
}

/// A marker with epoch 5 would not fence the late markers of a coordinator in epoch 6.
#[test]
fn pending_markers_get_the_epoch_of_a_reelected_coordinator() {
    let mut node = Node::new();
    node.apply(&[topic(DATA[0], "t"), led(DATA[0], 2, 0)]);
    assert_eq!(node.add("t"), ErrorCode::NONE);
    node.call(commit());
    node.apply(&[led(STATE, 1, 7)]);
    node.apply(&[led(DATA[0], 1, 1)]);
    assert_eq!(node.marker_epochs("t"), [7]);
    assert_eq!(node.state("a"), Ok(State::Complete(Outcome::Commit)));
}

#[test]
fn a_fenced_coordinator_sends_no_markers_until_it_is_reelected() {
    let mut node = Node::new();
    for (id, name) in DATA.into_iter().zip(["fencing", "late"]) {
        node.apply(&[topic(id, name), led(id, 2, 0)]);
        assert_eq!(node.add(name), ErrorCode::NONE);
    }
    node.follow_marker(DATA[0], 6);
    node.call(commit());
    node.apply(&[led(DATA[0], 1, 1)]);
    node.apply(&[led(DATA[1], 1, 1)]);
    assert_eq!(node.marker_epochs("late"), [0; 0]);
    assert_eq!(node.state("a"), Ok(State::Prepare(Outcome::Commit)));
    node.apply(&[led(STATE, 1, 6)]);
    assert_eq!(node.marker_epochs("fencing"), [6, 6]);
    assert_eq!(node.marker_epochs("late"), [6]);
}

#[test]
fn a_state_that_exceeds_a_segment_is_rejected_without_a_reload() {
    let (mut node, name) = (Node::new(), "t".repeat(240));
    node.apply(&[topic(DATA[0], &name), led(DATA[0], 2, 0)]);
    node.set_segment_bytes("300");
    assert_eq!(node.add(&name), ErrorCode::UNKNOWN_SERVER_ERROR);
    assert_eq!(node.state("a"), EMPTY);
}

#[test]
fn a_reload_after_a_refused_append_replays_the_staged_records() {
    let (mut node, name) = (Node::new(), "t".repeat(240));
    node.apply(&[topic(DATA[0], &name), led(DATA[0], 2, 0)]);
    assert_eq!(node.add(&name), ErrorCode::NONE);
    node.set_segment_bytes("300");
    node.send(init("staged"));
    let refused = node.send(commit());
    // Reads complete, and the append does not.
    let (alone, mut appends) = (&mut node.alone, Vec::new());
    for _ in 0..20 {
        alone.shard.end_round(alone.now, &mut alone.out);
        let operations = &mut alone.out.operations;
        appends.extend(operations.extract_if(.., |(_, it)| matches!(it, Operation::Append { .. })));
        alone.finish_operations();
    }
    assert_eq!(appends.len(), 1);
    alone.out.operations.extend(appends);
    alone.settle();
    let not_coordinator = Reply::Producer(Err(ErrorCode::NOT_COORDINATOR));
    assert_eq!(node.reply(refused), not_coordinator);
    assert_eq!(node.state("staged"), EMPTY);
    assert_eq!(node.state("a"), Ok(State::Ongoing));
}
