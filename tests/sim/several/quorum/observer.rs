//! Fetches the metadata log like a broker, from whichever node claims to lead, and shows the ledger what it is served.

use super::connections::Connections;
use super::ledger::Ledger;
use crate::conversation::Answer;
use crate::network::Told;
use crate::several::plan::Plan;
use crate::world::{Actor, Stage};
use millstream::batch::scan;
use millstream::metadata::{LogPosition, METADATA_TOPIC_NAME, State};
use millstream::types::{Few, LeaderEpoch, Offset, Uuid};
use millstream::wire::{
    ApiKey, ErrorCode, FetchPartition, FetchRequest, FetchResponse, FetchSnapshotId,
    FetchSnapshotPartition, FetchSnapshotRequest, FetchSnapshotResponse, FetchSnapshotTopic,
    FetchTopic, Records,
};
use std::cell::RefCell;
use std::rc::Rc;

#[derive(Default)]
struct Replica {
    state: State,
    /// The epoch that the last response named.
    epoch: i32,
    /// The snapshot that is to be fetched next.
    snapshot: Option<FetchSnapshotId>,
}

pub struct Observer {
    timeout_us: u64,
    replica: Replica,
    /// Each request with the position that it was sent at.
    connections: Connections<LogPosition>,
    ledger: Rc<RefCell<Ledger>>,
}

impl Observer {
    pub fn new(plan: &Plan, ledger: Rc<RefCell<Ledger>>) -> Observer {
        Observer {
            timeout_us: plan.timeout_us,
            replica: Replica::default(),
            connections: Connections::new("observer", plan, false),
            ledger,
        }
    }

    fn send(&mut self, stage: &mut Stage<'_>) {
        let Some(connection) = self.connections.pick(1, &self.ledger.borrow(), stage) else {
            return;
        };
        let (position, current_leader_epoch) = (self.replica.state.position, self.replica.epoch);
        if let Some(snapshot_id) = self.replica.snapshot.take() {
            let request = FetchSnapshotRequest {
                topics: vec![FetchSnapshotTopic {
                    name: METADATA_TOPIC_NAME.into(),
                    partitions: vec![FetchSnapshotPartition {
                        current_leader_epoch,
                        snapshot_id,
                        ..Default::default()
                    }],
                }],
                ..Default::default()
            };
            return connection.conversation.ask(stage, 1, &request, 0, position);
        }
        let request = FetchRequest {
            max_wait_ms: (self.timeout_us / 2_000) as i32,
            topics: Few::from_buf([FetchTopic {
                topic_id: Uuid::METADATA_TOPIC,
                partitions: Few::from_buf([FetchPartition {
                    current_leader_epoch,
                    fetch_offset: position.end.0,
                    last_fetched_epoch: position.epoch.0,
                    partition_max_bytes: i32::MAX,
                    ..Default::default()
                }]),
                ..Default::default()
            }]),
            ..Default::default()
        };
        connection
            .conversation
            .ask(stage, 17, &request, 0, position);
    }
}

impl Replica {
    /// Returns whether the node has served the request.
    fn on_fetch(&mut self, answer: &Answer<LogPosition>, ledger: &mut Ledger) -> bool {
        let response: FetchResponse<'_> = answer.body();
        assert_eq!(response.error_code, ErrorCode::NONE);
        let (partition, asked) = (&response.responses[0].partitions[0], answer.asked.what);
        self.epoch = partition.current_leader.leader_epoch;
        if partition.diverging_epoch.end_offset >= 0 {
            assert!(
                self.epoch < asked.epoch.0,
                "the history of the leader of epoch {} lacks {asked:?}",
                self.epoch
            );
            return false;
        }
        if asked == self.state.position {
            self.snapshot = Some(partition.snapshot_id.clone()).filter(|id| id.end_offset >= 0);
            let batches = bytes(answer, &partition.records);
            for (start, header) in scan(batches) {
                assert_eq!(header.base_offset, self.state.position.end);
                let replayed = self
                    .state
                    .replay_log(&batches[start..start + header.size()]);
                assert_eq!(replayed, Ok(header.size()));
                ledger.served(&self.state);
                ledger.count("fetched batches");
            }
        }
        partition.error_code.is_none()
    }

    fn on_snapshot(&mut self, answer: &Answer<LogPosition>, ledger: &mut Ledger) -> bool {
        let response: FetchSnapshotResponse<'_> = answer.body();
        assert_eq!(response.error_code, ErrorCode::NONE);
        let partition = &response.topics[0].partitions[0];
        if !partition.error_code.is_none() {
            return false;
        }
        let position = LogPosition {
            end: Offset(partition.snapshot_id.end_offset),
            epoch: LeaderEpoch(partition.snapshot_id.epoch),
        };
        let snapshot = bytes(answer, &partition.unaligned_records);
        self.state = State::from_snapshot(snapshot, position).expect("a snapshot in one part");
        ledger.served(&self.state);
        ledger.count("fetched snapshots");
        true
    }
}

fn bytes<'a>(answer: &'a Answer<LogPosition>, records: &Records<'_>) -> &'a [u8] {
    match records {
        Records::Range { start, length } => &answer.frame[*start..start + length],
        _ => &[],
    }
}

impl Actor for Observer {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        self.connections.told(told, stage, |answer| {
            let ledger = &mut self.ledger.borrow_mut();
            match answer.asked.key {
                ApiKey::FETCH => self.replica.on_fetch(answer, ledger),
                _ => self.replica.on_snapshot(answer, ledger),
            }
        });
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        if self.connections.is_idle() || stage.random.one_in(4) {
            self.send(stage);
        }
        let pause_us = stage.random.below(self.timeout_us * 2 / 3);
        stage.after(pause_us, 0);
    }
}
