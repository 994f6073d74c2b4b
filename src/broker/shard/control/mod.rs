//! The state that exists once per broker: the acceptor, the controller, checkpoint files, the
//! quarantine's sweeper and the progress of the shutdown. Shard 0 runs it; every shard reaches it by a
//! [`ControlMessage`].

mod acceptor;
mod checkpoints;
mod log_dirs;
mod quarantine;
mod space;
mod stop;

pub(crate) use acceptor::{Accepted, Acceptor, Candidate, serves_nodes};
pub use checkpoints::{
    CLEANED, Checkpoint, Checkpoints, HIGH_WATERMARKS, Known, LOG_STARTS, RECOVERY_POINTS,
};
pub(super) use quarantine::Sweeper;
pub(super) use space::{DiskSpace, SpaceReader};
pub use stop::LOCK;

use crate::config::BrokerConfig;
use crate::controller::Loss;
use crate::controller_host::active_slot::Call;
use crate::controller_host::single::{Controller, ControllerFigures};
use crate::controller_host::voter::VoterHost;
use crate::mail::{ControlMessage, Outbox};
use crate::metadata::State;
use crate::shard_env::ShardEnv;
use crate::types::{NodeId, Now};
use log_dirs::LogDirWatch;
use stop::StopReports;

pub(super) struct ControlPlane {
    pub(super) acceptor: Acceptor,
    /// On shard 0 of a broker that is its own controller.
    pub(super) controller: Option<Controller>,
    /// On shard 0 of a controller in a quorum of several.
    pub(super) voter: Option<Box<VoterHost>>,
    /// The broker epoch for the clean-shutdown marker.
    pub(super) broker_epoch: i64,
    pub(super) checkpoints: Checkpoints,
    pub(super) sweeper: Sweeper,
    pub(super) log_dirs: LogDirWatch,
    pub(super) space: DiskSpace,
    stop_reports: StopReports,
}

impl ControlPlane {
    pub(super) fn new(
        config: &BrokerConfig,
        controller: Option<Controller>,
        checkpoints: Checkpoints,
    ) -> ControlPlane {
        ControlPlane {
            acceptor: Acceptor::new(config.shards),
            controller,
            voter: None,
            broker_epoch: -1,
            checkpoints,
            sweeper: Sweeper::default(),
            log_dirs: LogDirWatch::default(),
            space: DiskSpace::default(),
            stop_reports: StopReports::default(),
        }
    }

    #[inline(never)]
    pub(super) fn handle_message(
        &mut self,
        env: &ShardEnv,
        now: Now,
        message: ControlMessage,
        out: &mut Outbox,
    ) {
        match message {
            ControlMessage::Durable {
                log_dir,
                topic,
                partition,
                recovery_point,
            } => {
                self.checkpoints
                    .note_durable(env, now, log_dir, topic, partition, recovery_point);
            }
            ControlMessage::Cleaned {
                log_dir,
                topic,
                partition,
                cleaned,
            } => {
                self.checkpoints
                    .note_cleaned(env, now, log_dir, topic, partition, cleaned);
            }
            ControlMessage::Cut { from, log } => self.checkpoints.note_cut(from, &log, out),
            ControlMessage::Place { from, log } => {
                self.checkpoints.note_place(env, now, from, *log, out)
            }
            ControlMessage::HighWatermarks(marks) => {
                self.checkpoints.note_high_watermarks(env, now, marks)
            }
            ControlMessage::LogStart {
                log_dir,
                topic,
                partition,
                log_start,
                first_segment,
            } => {
                let kept = (log_start > first_segment).then_some(log_start);
                self.checkpoints
                    .note_log_start(env, now, log_dir, topic, partition, kept);
            }
            ControlMessage::ConnectionMigrated { from, to } => self.acceptor.migrated(from, to),
            ControlMessage::Quarantine(event) => self.sweeper.handle_event(event),
            ControlMessage::WriteLogStart {
                from,
                log_dir,
                partition,
                log_start,
            } => self
                .checkpoints
                .write_log_start(from, log_dir, partition, log_start, out),
            ControlMessage::Lower { from, slot, log } => {
                self.checkpoints.lower_checkpoints(from, slot, &log, out)
            }
        }
    }

    pub(super) fn controller(&mut self) -> &mut Controller {
        self.controller
            .as_mut()
            .expect("shard 0 owns the metadata log")
    }

    pub(super) fn report_lost_broker(&mut self, id: NodeId, epoch: i64, loss: Loss) {
        match &mut self.voter {
            Some(host) => host.on_broker_lost(id, epoch, loss),
            None => self.controller().on_broker_lost(id, epoch, loss),
        }
    }

    /// The committed metadata of the controller or the voter on this shard.
    pub(super) fn committed(&self) -> Option<&State> {
        match &self.voter {
            Some(host) => host.voter().is_member().then(|| host.voter().state()),
            None => self.controller.as_ref().map(Controller::state),
        }
    }

    /// The figures of the active controller, if this node is that.
    pub(super) fn controller_figures(&self) -> Option<ControllerFigures> {
        match &self.controller {
            Some(controller) => Some(controller.figures()),
            None => self.voter.as_ref()?.figures(),
        }
    }

    /// Acts on the controller. A shutdown may have waited for what it does.
    pub(super) fn with_controller(
        &mut self,
        env: &mut ShardEnv,
        out: &mut Outbox,
        act: impl FnOnce(&mut Controller, &mut ShardEnv, &mut Outbox),
    ) {
        act(self.controller(), env, out);
        self.advance_stop(env, out);
    }

    #[inline]
    pub(super) fn controller_due_us(&self, env: &ShardEnv) -> Option<u64> {
        match &self.controller {
            Some(controller) => controller.poll_timeout(env),
            None => self.voter.as_ref()?.poll_timeout(),
        }
    }

    pub(super) fn on_controller_timeout(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        match &mut self.voter {
            Some(host) => host.handle_timeout(env, now, out),
            None => self.with_controller(env, out, |controller, env, out| {
                controller.handle_timeout(env, now, out)
            }),
        }
    }

    /// Passes a call to the active controller, if this node is that.
    pub(super) fn call_controller(
        &mut self,
        env: &ShardEnv,
        now: Now,
        call: Call,
        out: &mut Outbox,
    ) {
        match (&mut self.voter, &mut self.controller) {
            (Some(host), _) => host.call(now, &env.config, call, out),
            (_, Some(controller)) => controller.call(now, &env.config, call, out),
            (None, None) => call.refuse(out),
        }
    }
}
