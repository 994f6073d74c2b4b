//! Stories about the controller's decisions, one file per subject, and a cluster to tell them of.

mod anything;
mod balancer;
mod brokers;
mod cost;
mod early_failover;
mod elections;
mod handovers;
mod in_sync;
mod leaders;
mod logs;
mod mistakes;
mod moves;
mod successors;
mod unclean;

use super::{Cluster, Reassignment, Registration, Rules, Sessions};
use crate::metadata::announced_acks::EARLY_FAILOVER_FEATURE;
use crate::metadata::{
    Broker, Decision, Image, NewTopic, Partition, Refusal, TopicDefaults, bootstrap, config_record,
    create_topics, versions,
};
use crate::types::{NodeId, Now, Offset, PartitionIndex, Uuid};
use crate::wire::{
    AlterPartitionChange, AlterPartitionRequest, AlterPartitionResult, AlterPartitionTopic,
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, ErrorCode, InSyncReplica, MetadataRecord,
};
use millstream_model::fixtures::at_us;

const SESSION_MS: u64 = 9000;

/// A cluster whose controller is node 0, which is no broker.
struct World {
    image: Image,
    rules: Rules,
    sessions: Sessions,
    end: Offset,
    now: Now,
}

impl World {
    fn empty() -> World {
        let mut image = Image::new();
        let records = bootstrap(&[]);
        for record in &records {
            image.replay(record).expect("the first records");
        }
        let now = at_us(5_000_000);
        World {
            sessions: Sessions::new(SESSION_MS, &image, NodeId(0), now),
            image,
            rules: Rules {
                cluster_id: "c".into(),
                node: NodeId(0),
                unclean_leader_election: false,
            },
            end: Offset(records.len() as i64),
            now,
        }
    }

    /// Brokers 1 to `brokers`, all active, and a topic "t" of one partition with a replica on each.
    fn of(brokers: i32) -> World {
        let mut world = World::empty();
        let ids: Vec<i32> = (1..=brokers).collect();
        for id in &ids {
            world.join(*id);
        }
        world.create("t", &[&ids]);
        world
    }

    fn cluster(&self) -> Cluster<'_> {
        Cluster::new(&self.image, &self.rules)
    }

    fn unregister(&mut self, id: NodeId) -> Decision<Result<(), Refusal>> {
        let cluster = Cluster::new(&self.image, &self.rules);
        cluster.unregister(&mut self.sessions, id)
    }

    fn apply<T>(&mut self, decision: Decision<T>) -> T {
        for record in &decision.records {
            self.image.replay(record).expect("a decision follows");
        }
        self.end = self.end.plus(decision.records.len() as i64);
        decision.outcome
    }

    fn register(&mut self, asked: &Registration) -> Result<i64, Refusal> {
        let cluster = Cluster::new(&self.image, &self.rules);
        let decision = cluster.register(&mut self.sessions, self.now, self.end, asked);
        self.apply(decision)
    }

    /// A heartbeat of a broker that knows everything and wants to take part, but for what `set` changes.
    fn beat(
        &mut self,
        id: i32,
        set: impl FnOnce(&mut BrokerHeartbeatRequest),
    ) -> Result<BrokerHeartbeatResponse, Refusal> {
        let mut request = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: self.epoch(id),
            current_metadata_offset: self.end.0 - 1,
            ..Default::default()
        };
        set(&mut request);
        let cluster = Cluster::new(&self.image, &self.rules);
        let decision = cluster.heartbeat(&mut self.sessions, self.now, self.end, &request);
        self.apply(decision)
    }

    /// Registers a process that has never run before, and lets it take part.
    fn join(&mut self, id: i32) {
        self.register(&registration(id, 0)).expect("registered");
        let answer = self.beat(id, |_| {}).expect("heard");
        assert!(answer.is_caught_up && !answer.is_fenced);
    }

    /// These brokers fall silent until their sessions end; the others do not.
    fn lose(&mut self, lost: &[i32]) {
        for _ in 0..=SESSION_MS / 3000 {
            self.now.monotonic_us += 3_000_000;
            let others: Vec<i32> = self.active().filter(|id| !lost.contains(id)).collect();
            for id in others {
                self.beat(id, |_| {}).expect("heard");
            }
        }
        let fenced = self.fence_silent();
        assert_eq!(
            fenced,
            lost.iter().map(|id| NodeId(*id)).collect::<Vec<_>>()
        );
    }

    fn fence_silent(&mut self) -> Vec<NodeId> {
        let cluster = Cluster::new(&self.image, &self.rules);
        let decision = cluster.fence_silent(&mut self.sessions, self.now);
        self.apply(decision)
    }

    fn active(&self) -> impl Iterator<Item = i32> {
        let active = self.image.brokers().filter(|it| it.is_active());
        active.map(|it| it.id.0)
    }

    fn epoch(&self, id: i32) -> i64 {
        self.image.broker(NodeId(id)).map_or(-1, |it| it.epoch)
    }

    fn create(&mut self, name: &str, assignments: &[&[i32]]) {
        let topic = NewTopic {
            name: name.into(),
            partitions: -1,
            replication_factor: -1,
            assignments: (0..)
                .map(PartitionIndex)
                .zip(assignments.iter().map(|ids| nodes(ids)))
                .collect(),
            configs: Vec::new(),
        };
        let defaults = TopicDefaults {
            partitions: 1,
            replication_factor: 1,
        };
        let mut id = [0; 16];
        id[..4].copy_from_slice(&(self.end.0 as u32).to_be_bytes());
        let decision = create_topics(
            &self.image,
            &[topic],
            false,
            defaults,
            &|_| Ok(()),
            &mut || id,
        );
        self.apply(decision)[0].1.as_ref().expect("created");
    }

    /// Sets something for all brokers.
    fn configure(&mut self, name: &'static str, value: &'static str) {
        let record = config_record(4, "", name, Some(value));
        self.image.replay(&record).expect("a setting");
        self.end = self.end.plus(1);
    }

    /// Partition 0 of "t".
    fn partition(&self) -> &Partition {
        let topic = self.image.topic("t").expect("the topic");
        &topic.partitions[&PartitionIndex(0)]
    }

    /// Leader, in-sync set and eligible replicas of it.
    fn standing(&self) -> (i32, Vec<i32>, Vec<i32>) {
        let partition = self.partition();
        let ids = |of: &[NodeId]| of.iter().map(|id| id.0).collect();
        (partition.leader.0, ids(&partition.isr), ids(&partition.elr))
    }

    /// The request by which its leader asks for this in-sync set.
    fn wish(&self, isr: &[i32]) -> AlterPartitionRequest {
        let partition = self.partition();
        let member = |id: &i32| InSyncReplica {
            broker_id: *id,
            broker_epoch: self.epoch(*id),
        };
        AlterPartitionRequest {
            broker_id: partition.leader.0,
            broker_epoch: self.epoch(partition.leader.0),
            topics: vec![AlterPartitionTopic {
                topic_id: self.image.topic("t").expect("the topic").id,
                partitions: vec![AlterPartitionChange {
                    partition_index: 0,
                    leader_epoch: partition.leader_epoch.0,
                    new_isr_with_epochs: isr.iter().map(member).collect(),
                    leader_recovery_state: 0,
                    partition_epoch: partition.partition_epoch,
                    ..Default::default()
                }],
            }],
        }
    }

    fn alter(&mut self, request: &AlterPartitionRequest) -> AlterPartitionResult {
        let decision = self.cluster().alter_partitions(request);
        let mut answer = self.apply(decision).expect("a known broker");
        answer.topics.remove(0).partitions.remove(0)
    }

    /// The leader gets this in-sync set.
    fn sync(&mut self, isr: &[i32]) {
        let wish = self.wish(isr);
        assert_eq!(self.alter(&wish).error_code, ErrorCode::NONE);
    }
}

fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().map(|id| NodeId(*id)).collect()
}

/// The directory of a broker.
fn directory(id: i32) -> Uuid {
    Uuid([100 + id as u8; 16])
}

/// How a broker's process of this number registers, after no clean stop.
fn registration(id: i32, run: u8) -> Registration {
    let features = versions::FEATURES.iter();
    let features = features.map(|(name, min, max, _)| (name.to_string(), *min, *max));
    let features = features.chain([(EARLY_FAILOVER_FEATURE.to_owned(), 0, 0)]);
    Registration {
        cluster_id: "c".into(),
        previous_epoch: -1,
        is_migrating: false,
        broker: Broker {
            id: NodeId(id),
            incarnation: Uuid([run + 1; 16]),
            epoch: -1,
            endpoints: Vec::new(),
            features: features.collect(),
            rack: None,
            fenced: true,
            in_controlled_shutdown: false,
            log_dirs: vec![directory(id)],
            cordoned_log_dirs: None,
        },
    }
}

/// Moves a partition of topic `t`, or cancels its move.
fn reassignment(index: PartitionIndex, replicas: Option<&[i32]>) -> Reassignment {
    Reassignment {
        topic: "t".into(),
        index,
        replicas: replicas.map(nodes),
    }
}
