//! Snapshots of the metadata log, and the end of what they make superfluous.
//!
//! The shard only copies the state, whose parts are shared, and has the file made and written elsewhere.
//! Where a snapshot ends, a segment ends too, so that the log can be cut there: only whole segments go.

use super::Controller;
use crate::config::BrokerConfig;
use crate::mail::Outbox;
use crate::metadata::{self, LogPosition, Snapshot, SnapshotRules, State};
use crate::shard_env::ShardEnv;
use crate::store::Content;
use crate::store::jobs::{Replace, UnlinkDeleted, Write};
use crate::types::{Now, Offset, Timestamp};
use std::io;

const LOG_TARGET: &str = "millstream::controller::host::snapshots";

/// What stays of the old files goes with the next ones.
const OLD_FILES_STAY: &str = "old files of the metadata log stay";

/// The state of the metadata log, which becomes a snapshot when it is written.
#[derive(Debug)]
struct Unwritten(State);

impl Content for Unwritten {
    fn bytes(self: Box<Self>) -> Vec<u8> {
        self.0.snapshot()
    }
}

impl Controller {
    /// When the next snapshot is to be begun.
    pub(crate) fn metadata_snapshot_due_us(&self, env: &ShardEnv) -> Option<u64> {
        if self.is_snapshotting || self.failed || self.reserve.is_missing() || self.is_closing {
            return None;
        }
        self.snapshots.due_us(&snapshot_rules(&env.config))
    }

    /// Has what the metadata log says written down as a snapshot.
    pub(crate) fn snapshot_metadata(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        self.is_snapshotting = true;
        self.snapshots.begin(now);
        self.store.end_segment();
        let state = self.state.clone();
        let position = state.position;
        let name = metadata::snapshot_name(position);
        let job = Write {
            path: self.store.directory().join(name),
            content: Box::new(Unwritten(state)),
        };
        let made = now.wall;
        env.submit(
            job,
            out,
            move |controller: &mut Controller, env, now, written, out| {
                controller.metadata_snapshotted(env, now, (position, made), written, out)
            },
        );
    }

    /// The snapshot is durable: older ones may go, and the log before the oldest one that stays.
    fn metadata_snapshotted(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        (position, made): (LogPosition, Timestamp),
        written: io::Result<u64>,
        out: &mut Outbox,
    ) {
        let rules = snapshot_rules(&env.config);
        self.is_snapshotting = false;

        let directory = self.store.directory().to_owned();
        let bytes = match written {
            Ok(bytes) => bytes,
            Err(error) => {
                self.write_errors += 1;
                let name = metadata::snapshot_name(position);
                warn!(target: LOG_TARGET, "{}: {error}", directory.join(name).display());
                return;
            }
        };
        self.snapshots.add(Snapshot {
            position,
            bytes,
            made,
        });
        let segments = self.store.log().segments();
        let segments: Vec<_> = segments.map(|it| (it.base, it.size)).collect();
        let gone = self.snapshots.expire(&rules, &segments, now.wall);
        if gone.is_empty() {
            return;
        }
        let start = self.snapshots.start();
        self.store
            .advance_log_start(start, &mut out.operations)
            .expect("a snapshot holds only what is committed");
        let unlink = gone.into_iter().map(metadata::snapshot_name);
        let unlink = unlink.map(|name| directory.join(name)).collect();
        let files = Vec::new();
        env.submit_cleanup(Replace { files, unlink }, OLD_FILES_STAY, out);
        self.cut_metadata_log(out);
    }

    /// Removes the segments that lie before the oldest snapshot, but for one that is still being closed.
    pub(super) fn cut_metadata_log(&mut self, out: &mut Outbox) {
        self.store.delete_old_segments(&mut out.operations);
    }

    /// Nothing reads them any more: their files go at once.
    pub(super) fn metadata_segments_deleted(
        &mut self,
        env: &mut ShardEnv,
        segments: Vec<Offset>,
        out: &mut Outbox,
    ) {
        let job = UnlinkDeleted {
            directory: self.store.directory().to_owned(),
            segments,
        };
        env.submit_cleanup(job, OLD_FILES_STAY, out);
    }
}

fn snapshot_rules(config: &BrokerConfig) -> SnapshotRules {
    SnapshotRules {
        bytes_between: config.metadata_bytes_between_snapshots,
        interval_ms: config.metadata_snapshot_interval_ms,
        retention_bytes: config.metadata_retention_bytes,
        retention_ms: config.metadata_retention_ms,
    }
}
