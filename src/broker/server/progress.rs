//! Logs how far a long start has come.

use crate::shard::LogCounts;
use crossbeam_channel::{RecvTimeoutError, bounded};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A start that takes longer says how far it is, and again each time this has passed.
const INTERVAL: Duration = Duration::from_secs(2);

/// Reports on a start until the shards run, and counts the logs that they open. `Debug` shows the counts.
#[derive(Default)]
#[non_exhaustive]
pub struct Progress {
    counts: Arc<LogCounts>,
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Progress")
            .field("open", &self.counts.open)
            .field("all", &self.counts.all)
            .finish()
    }
}

impl Progress {
    pub(super) fn counts(&self) -> Arc<LogCounts> {
        self.counts.clone()
    }

    /// Does the work, and tells how far it is in the meantime.
    pub(super) fn tell_during<T>(&self, work: impl FnOnce() -> T) -> T {
        let (done, is_done) = bounded::<()>(0);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                while is_done.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    info!("starting: reading the metadata log and the log directories");
                }
            });
            let result = work();
            drop(done);
            result
        })
    }
}
