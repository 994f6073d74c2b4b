//! A consumer or follower at the end of all partitions of a topic, and a producer that appends to one at a time.

use crate::machine::Machine;
use crate::requests;
use millstream::types::{NodeId, Uuid};
use millstream::wire::{
    CreateTopic, CreateTopicAssignment, CreateTopicsRequest, FetchPartition, FetchReplicaState,
    FetchRequest, FetchResponse, FetchTopic,
};

const TOPIC: &str = "bench";
const FETCH: i16 = 17;
const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);
/// The partitions that take records in turn.
const ACTIVE: i32 = 64;

/// Who fetches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionReader {
    /// A consumer of a topic with one replica.
    Consumer,
    /// The second replica, for which `acks=all` waits.
    Follower,
}

/// A fetch and the produce that wakes it, each with its connection.
pub type Cycle = [(i32, Vec<u8>); 2];

/// The broker and its two clients.
pub struct TailSession {
    /// The broker.
    pub machine: Machine,
    /// The topic's id.
    pub topic: Uuid,
    /// The connection with the session.
    pub reader: i32,
    /// The producer's connection.
    pub producer: i32,
    replica: FetchReplicaState,
    id: i32,
    epoch: i32,
    appends: i32,
}

impl TailSession {
    /// Opens the session.
    pub fn open(reader: SessionReader, shards: u16, partitions: i32) -> TailSession {
        TailSession::open_with(reader, shards, partitions, &[])
    }

    /// The same on a broker with more settings.
    pub fn open_with(
        reader: SessionReader,
        shards: u16,
        partitions: i32,
        more: &[(&str, &str)],
    ) -> TailSession {
        // The follower sends no heartbeats.
        let settings = [("node.id", "1"), ("broker.session.timeout.ms", "3600000")];
        let mut machine =
            Machine::start(&std::env::temp_dir(), shards, &[&settings, more].concat());
        let (mut replicas, mut replica) = (vec![LEADER.0], FetchReplicaState::default());
        if reader == SessionReader::Follower {
            replicas.push(FOLLOWER.0);
            replica.replica_id = FOLLOWER.0;
            replica.replica_epoch = machine.register_peer(LEADER, FOLLOWER);
        }
        let assignments = (0..partitions).map(|partition_index| CreateTopicAssignment {
            partition_index,
            broker_ids: replicas.clone(),
        });
        let create = CreateTopicsRequest {
            topics: vec![CreateTopic {
                name: TOPIC.into(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: assignments.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let (reader, producer) = (machine.connect(), machine.connect());
        let topic = requests::created(&machine.ask(producer, &requests::frame(7, &create)));
        // After a large request, its connection resumes in a later round.
        machine.advance(1);
        let mut session = TailSession {
            machine,
            topic,
            reader,
            producer,
            replica,
            id: 0,
            epoch: 0,
            appends: 0,
        };
        let all: Vec<_> = (0..partitions).map(|partition| (partition, 0)).collect();
        let request = session.fetch(&all, 0);
        let response = session.machine.ask(reader, &request);
        session.id = requests::decoded::<FetchResponse<'_>>(FETCH, &response).session_id;
        session
    }

    /// The session's next request, with new offsets for these partitions.
    pub fn fetch(&mut self, offsets: &[(i32, i64)], max_wait_ms: i32) -> Vec<u8> {
        let partitions = offsets
            .iter()
            .map(|&(partition, fetch_offset)| FetchPartition {
                partition,
                fetch_offset,
                current_leader_epoch: 0,
                last_fetched_epoch: if fetch_offset > 0 { 0 } else { -1 },
                partition_max_bytes: 1 << 20,
                ..Default::default()
            });
        let topic = FetchTopic {
            topic_id: self.topic,
            partitions: partitions.collect(),
            ..Default::default()
        };
        let request = FetchRequest {
            replica_state: self.replica.clone(),
            max_wait_ms,
            min_bytes: 1,
            max_bytes: i32::MAX,
            session_id: self.id,
            session_epoch: self.epoch,
            topics: vec![topic].into(),
            ..Default::default()
        };
        self.epoch += 1;
        requests::frame(FETCH, &request)
    }

    /// A fetch that confirms the last record and waits, and the produce that wakes it, each with its connection.
    pub fn next_cycle(&mut self) -> Cycle {
        let last = self.appends - 1;
        let confirmed = (last >= 0).then_some((last % ACTIVE, i64::from(last / ACTIVE + 1)));
        let fetch = self.fetch(confirmed.as_slice(), 500);
        let produce = requests::produce(TOPIC, self.appends % ACTIVE, &requests::batch(1, 1000));
        self.appends += 1;
        [(self.reader, fetch), (self.producer, produce)]
    }

    /// Like [`TailSession::next_cycle`], with one idempotent record of that size for each active partition. The two do not mix.
    pub fn next_keyed_cycle(&mut self, value_bytes: usize) -> Cycle {
        let (partitions, round): (Vec<i32>, i32) = ((0..ACTIVE).collect(), self.appends / ACTIVE);
        let confirmed: Vec<_> = partitions
            .iter()
            .map(|partition| (*partition, i64::from(round)))
            .collect();
        let fetch = self.fetch(&confirmed, 500);
        let produce = requests::produce_to(
            TOPIC,
            &partitions,
            &requests::idempotent_batch(round, value_bytes),
        );
        self.appends += ACTIVE;
        [(self.reader, fetch), (self.producer, produce)]
    }

    /// Runs one more keyed cycle, and panics unless the fetch waits and then gets exactly the new records.
    pub fn assert_keyed_at_tail(&mut self, value_bytes: usize) {
        let bytes = requests::idempotent_batch(0, value_bytes).len();
        let cycle = self.next_keyed_cycle(value_bytes);
        let expected: Vec<_> = (0..ACTIVE).map(|partition| (partition, bytes)).collect();
        assert_eq!(self.fetched_in(cycle), expected);
    }

    /// Runs one more cycle, and panics unless the fetch waits and then gets exactly the new record.
    pub fn assert_at_tail(&mut self) {
        let expected = self.appends % ACTIVE;
        let cycle = self.next_cycle();
        assert_eq!(
            self.fetched_in(cycle),
            [(expected, requests::batch(1, 1000).len())]
        );
    }

    /// The partitions for which the cycle's fetch gets records, and their bytes. Panics unless it waits for them.
    fn fetched_in(&mut self, cycle: Cycle) -> Vec<(i32, usize)> {
        let [(reader, fetch), (producer, produce)] = cycle;
        assert!(
            self.machine.ask(reader, &fetch).is_empty(),
            "the fetch waits"
        );
        self.machine.send(producer, &produce);
        let frame = self.machine.ask(reader, &[]);
        let response: FetchResponse<'_> = requests::decoded(FETCH, &frame);
        let partitions = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        let mut with_records: Vec<_> = partitions
            .filter(|partition| !partition.records.is_empty())
            .map(|partition| (partition.partition_index, partition.records.len()))
            .collect();
        with_records.sort_unstable();
        with_records
    }
}
