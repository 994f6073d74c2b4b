//! Follows the metadata log of other nodes' quorum.
//!
//! Only what is committed counts: batches behind the quorum's high watermark are kept apart until it has passed them,
//! and are dropped when another leader has others. The committed state never goes backwards: on each connection the
//! controller first has to show that it continues this history ([`super::lineage`]).

mod tasks;

use super::Leader;
use super::lineage::{self, LastBatch};
use super::stored_metadata::{StoredMetadata, is_complete};
use crate::batch;
use crate::io::Pieces;
use crate::limits::{METADATA_BYTES_MAX, PUBLISHED_METADATA_BYTES};
use crate::mail::HISTORY_REJECTED;
use crate::metadata::{LogPosition, METADATA_TOPIC_NAME, State};
use crate::mutation::{Mutation, planted};
use crate::types::{Few, LeaderEpoch, NodeId, Offset, TopicId, Uuid};
use crate::wire::{
    ErrorCode, FetchEpochEndOffset, FetchPartition, FetchReplicaState, FetchRequest, FetchResponse,
    FetchSnapshotId, FetchSnapshotPartition, FetchSnapshotRequest, FetchSnapshotResponse,
    FetchSnapshotTopic, FetchTopic, Records,
};
use std::fmt;
use tasks::Replayed;
pub use tasks::{Task, TaskResult};

/// How long the leader may hold a fetch back while there is nothing new, in ms.
pub const WAIT_MS: i32 = 500;

/// The metadata log as a broker without a controller of its own reads it.
pub struct Observer {
    node: NodeId,
    cluster_id: String,
    /// Identifies this replica of the log to the controllers.
    directory: Uuid,
    /// What the committed part of the log leads to.
    state: State,
    /// Whole batches behind it that are not known to be committed.
    tail: Vec<u8>,
    /// Where the tail ends.
    end: LogPosition,
    /// The snapshot that is being read.
    loading: Option<Loading>,
    /// Unknown directly after a snapshot.
    last_batch: Option<LastBatch>,
    check: Check,
    unsaved: Option<Unsaved>,
    work: Work,
}

/// Nothing is fetched until a [`Task`] has ended.
enum Work {
    None,
    Due(Box<Task>),
    /// A snapshot counts only if its controller is still the one that is asked.
    Running {
        is_same_controller: bool,
    },
}

/// Whether the controller on this connection continues the committed history.
#[derive(Clone, Copy, PartialEq)]
enum Check {
    Pending,
    Passed,
    /// The next fetch tells the controller so.
    Failed,
}

/// Committed metadata that the broker's copy lacks.
pub struct Unsaved {
    /// The state before the batches; never inside a metadata transaction.
    pub base: State,
    /// They lead to the observer's state.
    pub batches: Vec<u8>,
}

struct Loading {
    id: LogPosition,
    bytes: Vec<u8>,
}

/// What an answer means.
#[derive(PartialEq, Debug)]
pub enum Heard {
    /// The next request can follow.
    GoOn,
    /// The controller leads this cluster and has all that is committed here.
    Verified,
    /// The controller belongs to another cluster.
    ForeignCluster,
    /// The controller lacks committed metadata, as this shows. The next fetch tells it so.
    LostHistory(String),
    /// It has been told.
    Reported,
    /// Another node leads the quorum.
    LedBy(Leader),
    /// The node that was asked cannot say now.
    Refused(ErrorCode),
}

/// The size of a snapshot that is larger than any that this broker takes. The broker cannot go on.
#[derive(Debug)]
pub struct SnapshotTooLarge(i64);

impl fmt::Display for SnapshotTooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.0;
        write!(
            f,
            "the snapshot of the metadata has {bytes} bytes, more than {METADATA_BYTES_MAX}"
        )
    }
}

impl Observer {
    /// Continues from the broker's copy of the log.
    pub fn new(
        node: NodeId,
        cluster_id: String,
        directory: Uuid,
        stored: StoredMetadata,
    ) -> Observer {
        Observer {
            node,
            cluster_id,
            directory,
            end: stored.state.position,
            state: stored.state,
            tail: Vec::new(),
            loading: None,
            last_batch: stored.last_batch,
            check: Check::Pending,
            unsaved: None,
            work: Work::None,
        }
    }

    /// The cluster, as far as it is committed.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The id of this broker's cluster.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// What was committed since the last call. Waits for the end of a metadata transaction.
    pub fn take_unsaved(&mut self) -> Option<Unsaved> {
        self.unsaved.take_if(|_| is_complete(&self.state))
    }

    pub fn has_task(&self) -> bool {
        !matches!(self.work, Work::None)
    }

    /// The task that the last response has led to. Its result goes to [`Observer::on_task_done`].
    pub fn take_task(&mut self) -> Option<Box<Task>> {
        let running = Work::Running {
            is_same_controller: true,
        };
        match std::mem::replace(&mut self.work, running) {
            Work::Due(task) => return Some(task),
            other => self.work = other,
        }
        None
    }

    /// Returns what a snapshot shows of its controller.
    pub fn on_task_done(&mut self, result: TaskResult) -> Option<Heard> {
        let Work::Running { is_same_controller } = std::mem::replace(&mut self.work, Work::None)
        else {
            unreachable!("a task was taken")
        };
        match result {
            TaskResult::Replayed(replayed) => self.take_replayed(replayed),
            _ if !is_same_controller => {}
            TaskResult::Regressed(evidence) => return Some(self.reject(evidence)),
            TaskResult::Loaded(snapshot) => {
                self.check = Check::Passed;
                if snapshot.position != self.state.position {
                    self.restart_from(snapshot);
                }
            }
        }
        None
    }

    /// Asks for what follows. `None` while a snapshot is being read.
    pub fn fetch(
        &self,
        leader: LeaderEpoch,
        bytes_max: i32,
        wait_ms: i32,
    ) -> Option<FetchRequest<'_>> {
        if self.loading.is_some() {
            return None;
        }
        let from = self.batch_to_compare().map_or(self.end, |last| last.before);
        let partition = FetchPartition {
            partition: 0,
            current_leader_epoch: leader.0,
            fetch_offset: from.end.0,
            last_fetched_epoch: from.epoch.0,
            partition_max_bytes: bytes_max,
            replica_directory_id: self.directory,
            high_watermark: match self.check {
                Check::Failed => HISTORY_REJECTED.0,
                Check::Pending | Check::Passed => self.state.position.end.0,
            },
            ..Default::default()
        };
        Some(FetchRequest {
            cluster_id: self.claimed_cluster().map(Into::into),
            replica_state: FetchReplicaState {
                replica_id: self.node.0,
                replica_epoch: -1,
            },
            max_wait_ms: if self.check == Check::Passed {
                wait_ms
            } else {
                0
            },
            max_bytes: bytes_max,
            session_epoch: -1,
            topics: Few::from_buf([FetchTopic {
                topic_id: TopicId::METADATA_TOPIC,
                partitions: Few::from_buf([partition]),
                ..Default::default()
            }]),
            ..Default::default()
        })
    }

    /// Asks for the next part of the snapshot that is being read.
    pub fn fetch_snapshot(
        &self,
        leader: LeaderEpoch,
        bytes_max: i32,
    ) -> Option<FetchSnapshotRequest<'_>> {
        let loading = self.loading.as_ref()?;
        let partition = FetchSnapshotPartition {
            partition: 0,
            current_leader_epoch: leader.0,
            snapshot_id: FetchSnapshotId {
                end_offset: loading.id.end.0,
                epoch: loading.id.epoch.0,
            },
            position: loading.bytes.len() as i64,
            replica_directory_id: self.directory,
        };
        Some(FetchSnapshotRequest {
            cluster_id: self.claimed_cluster().map(Into::into),
            replica_id: self.node.0,
            max_bytes: bytes_max,
            topics: vec![FetchSnapshotTopic {
                name: METADATA_TOPIC_NAME.into(),
                partitions: vec![partition],
            }],
        })
    }

    /// Takes the answer to [`Observer::fetch`]; its records lie in `frame`.
    pub fn fetched(&mut self, response: &FetchResponse<'_>, frame: &Pieces) -> Heard {
        if self.check == Check::Failed {
            return Heard::Reported;
        }
        if response.error_code == ErrorCode::INCONSISTENT_CLUSTER_ID {
            return Heard::ForeignCluster;
        }
        let partition = response
            .responses
            .first()
            .and_then(|topic| topic.partitions.first());
        let Some(partition) = partition else {
            return Heard::Refused(response.error_code);
        };
        if partition.error_code != ErrorCode::NONE {
            let (id, epoch) = (
                partition.current_leader.leader_id,
                partition.current_leader.leader_epoch,
            );
            let endpoint = response.node_endpoints.iter().find(|it| it.node_id == id);
            let leader = endpoint.and_then(|at| Leader::new(id, epoch, &at.host, at.port));
            return match leader {
                Some(leader) => Heard::LedBy(leader),
                None => Heard::Refused(partition.error_code),
            };
        }
        if partition.diverging_epoch != FetchEpochEndOffset::default() {
            // Batches that were not committed: the log goes on behind those that are.
            if self.end == self.state.position {
                let FetchEpochEndOffset { epoch, end_offset } = partition.diverging_epoch;
                return self.reject(format!(
                    "its log diverges after offset {end_offset}, epoch {epoch}"
                ));
            }
            self.tail.clear();
            self.end = self.state.position;
            return Heard::GoOn;
        }
        if partition.snapshot_id.end_offset >= 0 {
            let id = position(&partition.snapshot_id);
            if id.end > Offset::MAX {
                return Heard::Refused(ErrorCode::OFFSET_OUT_OF_RANGE);
            }
            if !lineage::can_follow(self.state.position, id) {
                let LogPosition { end, epoch } = id;
                return self.reject(format!("its snapshot ends at offset {end}, epoch {epoch}"));
            }
            self.loading = Some(Loading {
                id,
                bytes: Vec::new(),
            });
            return Heard::GoOn;
        }
        let mut records = Vec::new();
        if let Records::Range { start, length } = partition.records {
            append(&mut records, frame, start, length);
        }
        let mut known_bytes = 0;
        if let Some(last) = self.batch_to_compare() {
            let first = batch::scan(&records).next().map(|(_, header)| header);
            let is_intact = first.is_some_and(|header| header.crc_holds(&records[..header.size()]));
            if !records.is_empty() && !is_intact {
                return Heard::Refused(ErrorCode::CORRUPT_MESSAGE);
            }
            if first != Some(last.header) {
                let offset = last.before.end;
                return self.reject(format!("its log lacks the batch at offset {offset}"));
            }
            known_bytes = last.header.size();
        }
        self.check = Check::Passed;
        self.take(&records[known_bytes..]);
        self.commit(Offset(partition.high_watermark));
        Heard::Verified
    }

    /// Takes the answer to [`Observer::fetch_snapshot`].
    ///
    /// # Errors
    /// When the log cannot be followed.
    pub fn snapshot_fetched(
        &mut self,
        response: &FetchSnapshotResponse<'_>,
        frame: &Pieces,
    ) -> Result<Heard, SnapshotTooLarge> {
        if response.error_code == ErrorCode::INCONSISTENT_CLUSTER_ID {
            return Ok(Heard::ForeignCluster);
        }
        let partition = response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        let error = match partition {
            Some(partition) if response.error_code == ErrorCode::NONE => partition.error_code,
            _ => response.error_code,
        };
        let Some(partition) = partition.filter(|_| error == ErrorCode::NONE) else {
            // The snapshot may be gone, or the leader another: a fetch tells where to go on.
            self.loading = None;
            return Ok(Heard::Refused(error));
        };
        let Some(loading) = &mut self.loading else {
            return Ok(Heard::GoOn);
        };
        if partition.size > METADATA_BYTES_MAX as i64 {
            return Err(SnapshotTooLarge(partition.size));
        }
        let is_next = partition.position == loading.bytes.len() as i64
            && position(&partition.snapshot_id) == loading.id;
        let Records::Range { start, length } = partition.unaligned_records else {
            self.loading = None;
            return Ok(Heard::Refused(ErrorCode::UNKNOWN_SERVER_ERROR));
        };
        if !is_next || length == 0 {
            self.loading = None;
            return Ok(Heard::Refused(ErrorCode::UNKNOWN_SERVER_ERROR));
        }
        append(&mut loading.bytes, frame, start, length);
        if (loading.bytes.len() as i64) < partition.size {
            return Ok(Heard::GoOn);
        }
        let loaded = self.loading.take().expect("just seen");
        let task = Task::Load(self.state.clone(), loaded.id, loaded.bytes);
        self.work = Work::Due(Box::new(task));
        Ok(Heard::GoOn)
    }

    /// Another process may be asked from here on: it has to show that it has what is committed, and may lack the rest.
    pub fn turn_to_another(&mut self) {
        if let Work::Running { is_same_controller } = &mut self.work {
            *is_same_controller = false;
        }
        self.check = Check::Pending;
        self.loading = None;
        self.tail.clear();
        self.end = self.state.position;
    }

    fn claimed_cluster(&self) -> Option<&str> {
        (!planted(Mutation::AnyControllerObeyed)).then_some(&self.cluster_id)
    }

    fn batch_to_compare(&self) -> Option<LastBatch> {
        self.last_batch.filter(|_| self.check == Check::Pending)
    }

    fn reject(&mut self, evidence: String) -> Heard {
        if planted(Mutation::AnyControllerObeyed) {
            self.restart_from(State::new());
            return Heard::GoOn;
        }
        self.check = Check::Failed;
        Heard::LostHistory(evidence)
    }

    fn restart_from(&mut self, snapshot: State) {
        self.unsaved = Some(Unsaved {
            base: snapshot.clone(),
            batches: Vec::new(),
        });
        self.last_batch = None;
        self.tail.clear();
        self.end = snapshot.position;
        self.state = snapshot;
    }

    /// Takes whole batches that follow on the tail; the rest is fetched again.
    fn take(&mut self, records: &[u8]) {
        let before = self.tail.len();
        self.tail.extend_from_slice(records);
        let mut sound = before;
        let mut scan = batch::scan(&self.tail[before..]);
        while let Some((_, header)) = scan.next() {
            // The leader sends whole batches from the one that holds the offset on.
            if header.base_offset != self.end.end {
                break;
            }
            sound = before + scan.position();
            self.end = LogPosition {
                end: header.next_offset(),
                epoch: header.leader_epoch,
            };
        }
        self.tail.truncate(sound);
    }

    /// Has a task replay the batches below the high watermark.
    fn commit(&mut self, high_watermark: Offset) {
        let headers = batch::scan(&self.tail).map(|(_, header)| header);
        let committed = headers.take_while(|header| header.next_offset() <= high_watermark);
        let bytes: usize = committed.map(|header| header.size()).sum();
        if bytes > 0 {
            let batches = self.tail.drain(..bytes).collect();
            self.work = Work::Due(Box::new(Task::Replay(self.state.clone(), batches)));
        }
    }

    fn take_replayed(&mut self, replayed: Replayed) {
        let before = std::mem::replace(&mut self.state, replayed.state);
        // A batch that was damaged on its way is fetched again.
        if replayed.is_cut || self.tail.is_empty() {
            self.tail.clear();
            self.end = self.state.position;
        }
        self.last_batch = replayed.last_batch.or(self.last_batch);
        // While the disk stalls, a snapshot stands in for the batches that pile up.
        self.unsaved.take_if(|unsaved| {
            unsaved.batches.len() > PUBLISHED_METADATA_BYTES && is_complete(&before)
        });
        let unsaved = self.unsaved.get_or_insert_with(|| Unsaved {
            base: before,
            batches: Vec::new(),
        });
        unsaved.batches.extend_from_slice(&replayed.batches);
    }
}

fn position(id: &FetchSnapshotId) -> LogPosition {
    LogPosition::new(id.end_offset, id.epoch)
}

/// Adds a range of a frame.
fn append(bytes: &mut Vec<u8>, frame: &Pieces, start: usize, length: usize) {
    let before = bytes.len();
    bytes.resize(before + length, 0);
    frame.copy_at(start, &mut bytes[before..]);
}
