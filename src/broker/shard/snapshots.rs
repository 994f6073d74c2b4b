//! Snapshots of the metadata log, and the end of what they make superfluous.
//!
//! The shard only copies the state, whose parts are shared, and has the file made and written elsewhere.
//! Where a snapshot ends, a segment ends too, so that the log can be cut there: only whole segments go.

use super::{ControlPlane, ControlTask, Outbox, Partitions, Waiting};
use crate::metadata::{self, LogPosition, Snapshot, SnapshotRules, State};
use crate::store::{Content, Task, TaskOutcome};
use crate::types::{Now, Offset, Timestamp};

/// The state of the metadata log, which becomes a snapshot when it is written.
#[derive(Debug)]
struct Unwritten(State);

impl Content for Unwritten {
    fn bytes(self: Box<Self>) -> Vec<u8> {
        self.0.snapshot()
    }
}

impl ControlPlane {
    /// When the next snapshot is to be begun.
    pub(super) fn metadata_snapshot_due_us(&self, partitions: &Partitions) -> Option<u64> {
        let controller = self.controller.as_ref()?;
        if controller.is_snapshotting
            || controller.failed
            || controller.reserve.is_missing()
            || self.is_closing()
        {
            return None;
        }
        controller.snapshots.due_us(&partitions.snapshot_rules())
    }

    /// Has what the metadata log says written down as a snapshot.
    pub(super) fn snapshot_metadata(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        let controller = self.controller.as_mut().expect("shard 0 has it due");
        controller.is_snapshotting = true;
        controller.snapshots.begin(now);
        controller.store.end_segment();
        let state = controller.active.state.clone();
        let position = state.position;
        let name = metadata::snapshot_name(position);
        let task = Task::Write {
            path: controller.store.directory().join(name),
            content: Box::new(Unwritten(state)),
        };
        partitions.submit_task(
            Waiting::Control(ControlTask::MetadataSnapshot(position, now.wall)),
            task,
            out,
        );
    }

    /// The snapshot is durable: older ones may go, and the log before the oldest one that stays.
    pub(super) fn metadata_snapshotted(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        (position, made): (LogPosition, Timestamp),
        outcome: TaskOutcome,
        out: &mut Outbox,
    ) {
        let rules = partitions.snapshot_rules();
        let controller = self.controller.as_mut().expect("shard 0 has begun it");
        controller.is_snapshotting = false;
        let TaskOutcome::Written(written) = outcome else {
            unreachable!("a snapshot is written")
        };
        let directory = controller.store.directory().to_owned();
        let bytes = match written {
            Ok(bytes) => bytes,
            Err(error) => {
                controller.write_errors += 1;
                let name = metadata::snapshot_name(position);
                tracing::warn!("{}: {error}", directory.join(name).display());
                return;
            }
        };
        controller.snapshots.add(Snapshot {
            position,
            bytes,
            made,
        });
        let segments = controller.store.log().segments();
        let segments: Vec<_> = segments.map(|it| (it.base, it.size)).collect();
        let gone = controller.snapshots.expire(&rules, &segments, now.wall);
        if gone.is_empty() {
            return;
        }
        let start = controller.snapshots.start();
        controller
            .store
            .delete_records(start, &mut out.operations)
            .expect("a snapshot holds only what is committed");
        let unlink = gone.into_iter().map(metadata::snapshot_name);
        let unlink = unlink.map(|name| directory.join(name)).collect();
        let files = Vec::new();
        partitions.submit_task(
            Waiting::Control(ControlTask::MetadataCut),
            Task::Replace { files, unlink },
            out,
        );
        self.cut_metadata_log(out);
    }

    /// Removes the segments that lie before the oldest snapshot, but for one that is still being closed.
    pub(super) fn cut_metadata_log(&mut self, out: &mut Outbox) {
        let controller = self.controller.as_mut().expect("shard 0 has the log");
        controller.store.remove_before_start(&mut out.operations);
    }

    /// Nothing reads them any more: their files go at once.
    pub(super) fn metadata_segments_deleted(
        &mut self,
        partitions: &mut Partitions,
        segments: Vec<Offset>,
        out: &mut Outbox,
    ) {
        let controller = self.controller.as_ref().expect("shard 0 has the log");
        let task = Task::UnlinkDeleted {
            directory: controller.store.directory().to_owned(),
            segments,
        };
        partitions.submit_task(Waiting::Control(ControlTask::MetadataCut), task, out);
    }
}

impl Partitions {
    fn snapshot_rules(&self) -> SnapshotRules {
        SnapshotRules {
            bytes_between: self.config.metadata_bytes_between_snapshots,
            interval_ms: self.config.metadata_snapshot_interval_ms,
            retention_bytes: self.config.metadata_retention_bytes,
            retention_ms: self.config.metadata_retention_ms,
        }
    }

    /// What stays of the old files goes with the next ones.
    pub(super) fn metadata_cut(&mut self, outcome: TaskOutcome) {
        if let TaskOutcome::Finished(Err(error)) = outcome {
            tracing::warn!("old files of the metadata log stay: {error}");
        }
    }
}
