//! What the runner needs from a load generator, whether that runs in this process or on workers.

use super::{ScheduleEnd, Status};
use crate::Result;
use crate::report::WorkerLoad;
use crate::sample::Sample;
use crate::settings::Rate;
use millstream_client::admin::Admin;
use std::sync::Arc;

/// After a fatal error, results may be incomplete and [`Control::check`] fails. Times are on this process's clock.
pub(crate) trait Control {
    /// The first fatal error of a client or a worker.
    fn failure(&self) -> Option<&String>;

    fn check(&self) -> Result<()> {
        self.failure()
            .map_or(Ok(()), |error| Err(error.as_str().into()))
    }

    fn last_retried_error(&self) -> Option<String>;

    /// Starts a phase with a new schedule, and discards what has not been sampled.
    fn produce(&mut self, rate: Rate, end: ScheduleEnd);

    /// Ends the schedule at this time. Records that were due before it are still sent.
    fn stop_at(&self, stop_ns: u64);

    /// Gives up the overdue records, and returns their number.
    fn abandon(&self) -> u64;

    fn pause_consumers(&self, is_paused: bool);

    /// Whether all consumers have reached these offsets, given by topic and partition.
    fn has_consumed(&self, offsets: Arc<[Vec<i64>]>) -> bool;

    /// When the current sample began.
    fn sampled_ns(&self) -> u64;

    fn take_sample(&mut self) -> Sample;

    fn status(&self) -> Status;

    /// Each worker's part of the samples of the current phase.
    fn worker_loads(&self) -> Vec<WorkerLoad>;

    /// The numbers of missing and of duplicate records, summed over the groups.
    fn audit(&self) -> (u64, u64);

    /// Commits open transactions, leaves the groups and closes the fetch sessions, as far as the cluster responds.
    fn close(self: Box<Self>, admin: &mut Admin);
}
