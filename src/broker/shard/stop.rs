//! The clean stop. Shard 0 leads it: connections drain everywhere, then every log closes, then the
//! checkpoints and the marker are written, then the threads end. Nothing is closed while a shard
//! still has a connection that may ask.

use super::checkpoints::{CLEANED, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};
use super::mail::{ClosedLog, Mail, StopStep};
use super::{ControlPlane, ControlTask, Controller, Life, Outbox, Partitions, Shard, Waiting};
use crate::log::{self, OffsetCheckpoint};
use crate::metadata::CleanShutdown;
use crate::store::{Task, TaskOutcome};
use crate::types::{Now, Offset, ShardId};

/// What a log directory is locked by.
pub const LOCK: &str = ".lock";

/// How far the stop has come on this shard.
#[derive(Default)]
pub(super) enum Stopping {
    /// Not at all.
    #[default]
    No,
    /// Logs are being closed. This slot was the last one found open.
    Closing { open_slot: usize },
    /// All is said; the thread may end.
    Ended,
}

/// What shard 0 has heard from the others.
#[derive(Default)]
pub(super) struct StopReports {
    drained: u16,
    closing: bool,
    closed: u16,
    logs: Vec<ClosedLog>,
}

impl ControlPlane {
    /// Whether logs are being closed: nothing is changed any more.
    pub(super) fn is_closing(&self) -> bool {
        self.stop_reports.closing
    }

    /// Has the logs closed once no connection is left and no change is on its way to the shards (its
    /// client may be gone).
    pub(super) fn close_when_idle(&mut self, partitions: &Partitions, out: &mut Outbox) {
        let drained = self.stop_reports.drained == partitions.shards;
        let idle = self.controller.as_ref().is_none_or(Controller::is_idle);
        if drained && idle && !self.is_closing() {
            self.stop_reports.closing = true;
            self.checkpoints.stop();
            partitions.tell_all(|| Mail::Stop(StopStep::Close), out);
        }
    }

    /// The metadata log has heard the last of this broker: what is left are the files that tell the
    /// next start that all is well. The marker comes last, because Kafka believes it blindly, and
    /// only into log directories where every log was closed without an error.
    pub(super) fn metadata_closed(&mut self, partitions: &mut Partitions, out: &mut Outbox) {
        let logs = std::mem::take(&mut self.stop_reports.logs);
        let broker_epoch = self.broker_epoch;
        let mut files = Vec::new();
        let mut markers = Vec::new();
        let mut unlink = Vec::new();
        for (log_dir, (path, _)) in partitions.placement.log_dirs.iter().enumerate() {
            // Of what lies on a failed disk nothing is known for sure: the next start looks itself.
            let has_failed_metadata = *path == partitions.config.metadata_log_dir
                && self
                    .controller
                    .as_ref()
                    .is_some_and(|controller| controller.failed);
            if has_failed_metadata || partitions.failed_dirs.contains(&log_dir) {
                continue;
            }
            unlink.push(path.join(LOCK));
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
        }
        files.extend(markers);
        partitions.submit_task(
            Waiting::Control(ControlTask::Farewell),
            Task::Replace { files, unlink },
            out,
        );
    }
}

impl Partitions {
    /// Whether this shard closes its logs, or has.
    pub(super) fn is_stopping(&self) -> bool {
        !matches!(self.stopping, Stopping::No)
    }

    fn close_when_quiet(&mut self, slot: u32, out: &mut Outbox) {
        let partition = self.slot(slot);
        if !partition.is_quiet() {
            return;
        }
        partition.life = match partition.store.close(&mut out.operations) {
            true => Life::Closing,
            false => Life::Closed,
        };
    }

    /// Whether the stop has closed every log. This is asked once for each, so the search resumes where it ended.
    fn has_closed_all(&mut self) -> bool {
        let Stopping::Closing { open_slot } = &mut self.stopping else {
            return false;
        };
        let open = (*open_slot..self.slots.len())
            .chain(0..*open_slot)
            .find(|slot| {
                self.slots[*slot].as_ref().is_some_and(|partition| {
                    partition.life != Life::Closed || !partition.is_quiet()
                })
            });
        *open_slot = open.unwrap_or(0);
        open.is_none()
    }

    pub(super) fn farewell_said(&mut self, outcome: TaskOutcome, out: &mut Outbox) {
        if let TaskOutcome::Finished(Err(error)) = outcome {
            tracing::error!("the stop is not a clean one: {error}");
        }
        self.tell_all(|| Mail::Stop(StopStep::End), out);
    }

    pub(super) fn tell_all(&self, mail: impl Fn() -> Mail, out: &mut Outbox) {
        for shard in 0..self.shards {
            out.mail.push_back((ShardId(shard), mail()));
        }
    }
}

impl Shard {
    /// The broker stops, and its connections are about to end. What waits for other brokers or for members of
    /// groups would wait in vain.
    pub fn begin_leaving(&mut self, out: &mut Outbox) {
        self.partitions.is_leaving = true;
        self.coordinators
            .give_all_groups_up(&mut self.partitions, out);
        self.partitions.give_shared_acks_up(out);
        self.partitions.reject_held_batches(out);
    }

    /// This shard has no connection left.
    pub fn drained(&mut self, out: &mut Outbox) {
        // No further image is installed, and other shards' clients must not wait for one.
        self.release_admin_responses(Offset(i64::MAX), out);
        out.mail
            .push_back((ShardId(0), Mail::Stop(StopStep::Drained)));
    }

    /// The epoch of this broker's registration, for the next start (shard 0).
    pub fn set_broker_epoch(&mut self, epoch: i64) {
        self.control.broker_epoch = epoch;
    }

    /// Whether the thread may end.
    pub fn has_ended(&self) -> bool {
        matches!(self.partitions.stopping, Stopping::Ended)
    }

    pub(super) fn stop_step(&mut self, now: Now, step: StopStep, out: &mut Outbox) {
        match step {
            StopStep::Drained => {
                self.control.stop_reports.drained += 1;
                self.control.close_when_idle(&self.partitions, out);
            }
            StopStep::Close => {
                self.partitions.stopping = Stopping::Closing { open_slot: 0 };
                let slots: Vec<u32> = self.partitions.roster.slots().collect();
                for slot in slots {
                    self.cleaner
                        .give_compaction_up(&mut self.partitions, slot, out);
                    self.partitions.close_when_quiet(slot, out);
                }
                self.report_closed(out);
            }
            StopStep::Closed(logs) => {
                self.control.stop_reports.closed += 1;
                self.control.stop_reports.logs.extend(logs);
                if self.control.stop_reports.closed == self.partitions.shards {
                    match self.control.controller {
                        Some(_) => self.control.leave_cluster(&mut self.partitions, now, out),
                        None => self.control.metadata_closed(&mut self.partitions, out),
                    }
                }
            }
            StopStep::Drain => unreachable!("connections are the worker's"),
            StopStep::End => self.partitions.stopping = Stopping::Ended,
        }
    }

    /// Goes on with what waited for this partition to have nothing in flight.
    pub(super) fn slot_is_quiet(&mut self, slot: u32, out: &mut Outbox) {
        let stopping = matches!(self.partitions.stopping, Stopping::Closing { .. });
        let partition = self.partitions.slot(slot);
        if !partition.is_quiet() {
            return;
        }
        match partition.life {
            Life::Serving | Life::Cutting(_) | Life::Moving(_) if stopping => {
                self.partitions.close_when_quiet(slot, out);
                self.report_closed(out);
            }
            Life::Serving => {}
            Life::Cutting(_) => self.partitions.go_on_cutting(slot, out),
            Life::Moving(step) => self
                .moves
                .go_on_placing(&mut self.partitions, slot, step, out),
            // A read was begun before, or went on, when its log was closed already.
            Life::Closed => self.report_closed(out),
            Life::Closing => {
                partition.life = Life::Closed;
                self.report_closed(out);
            }
            Life::Dying { .. } => {
                self.bury_when_quiet(slot, out);
                self.report_closed(out);
            }
        }
    }

    /// Tells shard 0 once all partitions are closed and nothing is in flight, neither theirs nor a task.
    pub(super) fn report_closed(&mut self, out: &mut Outbox) {
        if !self.partitions.has_closed_all() || !self.partitions.waiting.is_empty() {
            return;
        }
        let logs = self.partitions.slots.drain(..).flatten().map(|partition| {
            let first_segment = partition.store.first_segment();
            ClosedLog {
                log_dir: partition.log_dir,
                topic: partition.topic.clone(),
                partition: partition.id,
                first_segment,
                remembered: partition.store.remembered(),
            }
        });
        // Before the first image no log was opened: the files go on saying what they said.
        let found = (self.partitions.id == ShardId(0)).then(|| std::mem::take(&mut self.found));
        let found = found.into_iter().flatten().map(|(id, found)| ClosedLog {
            log_dir: found.log_dir,
            topic: found.topic,
            partition: id,
            first_segment: Offset(0),
            remembered: found.remembered,
        });
        let logs = logs.chain(self.missing.closed()).chain(found).collect();
        self.partitions.roster.clear();
        self.partitions.stopping = Stopping::No;
        out.mail
            .push_back((ShardId(0), Mail::Stop(StopStep::Closed(logs))));
    }
}
