//! The clean stop. Shard 0 leads it: connections drain everywhere, then every log closes, then the
//! checkpoints and the marker are written, then the threads end. Nothing is closed while a shard
//! still has a connection that may ask.

use super::ControlPlane;
use super::checkpoints::{CLEANED, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};
use crate::controller_host::single::Controller;
use crate::log::{self, OffsetCheckpoint};
use crate::mail::{ClosedLog, Mail, Outbox, StopStep};
use crate::metadata::CleanShutdown;
use crate::shard_env::ShardEnv;
use crate::store::checkpoints::WriteAtShutdown;
use crate::types::{Now, Offset};

/// What a log directory is locked by.
pub const LOCK: &str = ".lock";

/// What shard 0 has heard from the others.
#[derive(Default)]
pub(super) struct StopReports {
    drained: u16,
    closing: bool,
    closed: u16,
    logs: Vec<ClosedLog>,
}

impl ControlPlane {
    /// A shard has no connection left.
    pub(crate) fn on_drained(&mut self, env: &mut ShardEnv, out: &mut Outbox) {
        self.stop_reports.drained += 1;
        self.advance_stop(env, out);
    }

    /// A shard has closed these logs.
    pub(crate) fn on_closed(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        logs: Vec<ClosedLog>,
        out: &mut Outbox,
    ) {
        self.stop_reports.closed += 1;
        self.stop_reports.logs.extend(logs);
        if self.stop_reports.closed == env.shards {
            match self.controller {
                Some(_) => self.with_controller(env, out, |controller, env, out| {
                    controller.leave_cluster(env, now, out)
                }),
                None => self.metadata_closed(env, out),
            }
        }
    }

    pub(super) fn advance_stop(&mut self, env: &mut ShardEnv, out: &mut Outbox) {
        self.close_when_idle(env, out);
        if self
            .controller
            .as_mut()
            .is_some_and(Controller::take_has_left)
        {
            self.metadata_closed(env, out);
        }
    }

    /// Has the logs closed once no connection is left and no change is on its way to the shards (its
    /// client may be gone).
    fn close_when_idle(&mut self, env: &ShardEnv, out: &mut Outbox) {
        let drained = self.stop_reports.drained == env.shards;
        let idle = self.controller.as_ref().is_none_or(Controller::is_idle);
        if drained && idle && !self.stop_reports.closing {
            self.stop_reports.closing = true;
            self.checkpoints.stop();
            if let Some(controller) = &mut self.controller {
                controller.close();
            }
            env.tell_all(|| Mail::Stop(StopStep::Close), out);
        }
    }

    /// The metadata log has heard the last of this broker: what is left are the files that tell the
    /// next start that all is well. The marker comes last, because Kafka believes it blindly, and
    /// only into log directories where every log was closed without an error.
    fn metadata_closed(&mut self, env: &mut ShardEnv, out: &mut Outbox) {
        let logs = std::mem::take(&mut self.stop_reports.logs);
        let broker_epoch = self.broker_epoch;
        let mut files = Vec::new();
        let mut markers = Vec::new();
        let mut unlink = Vec::new();
        let mut ledgers = Vec::new();
        for (log_dir, (path, _)) in env.placement.log_dirs.iter().enumerate() {
            // Of what lies on a failed disk nothing is known for sure: the next start looks itself.
            let has_failed_metadata = *path == env.config.metadata_log_dir
                && self.controller.as_ref().is_some_and(Controller::has_failed);
            if has_failed_metadata || env.failed_dirs.contains(&log_dir) {
                continue;
            }
            let here = || logs.iter().filter(|log| log.log_dir == log_dir);
            let mut checkpoint = |name: &str, offset: &dyn Fn(&ClosedLog) -> Option<Offset>| {
                let offsets: OffsetCheckpoint = here()
                    .filter_map(|log| {
                        let key = (log.topic.to_string(), log.partition.index.0);
                        Some((key, offset(log)?))
                    })
                    .collect();
                files.push((path.join(name), log::offsets_text(&offsets).into_bytes()));
            };
            checkpoint(RECOVERY_POINTS, &|log| Some(log.remembered.recovery_point));
            checkpoint(HIGH_WATERMARKS, &|log| Some(log.remembered.high_watermark));
            checkpoint(LOG_STARTS, &|log| {
                Some(log.remembered.log_start).filter(|it| *it > log.first_segment)
            });
            checkpoint(CLEANED, &|log| {
                Some(log.remembered.cleaned).filter(|it| *it > Offset(0))
            });
            if here().all(|log| log.remembered.clean) {
                let text = CleanShutdown { broker_epoch }.format();
                markers.push((path.join(CleanShutdown::NAME), text.into_bytes()));
            }
            ledgers.push(env.ledgers[log_dir].clone());
            unlink.push(path.join(LOCK));
        }
        let job = WriteAtShutdown {
            ledgers,
            checkpoints: files,
            markers,
            unlink,
        };
        self.check_files_and_stop(env, job, out);
    }
}
