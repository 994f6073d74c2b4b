//! What SIGTERM and SIGINT ask of a running broker: the first one a clean stop, a later one the end at once.
//!
//! One request to stop often comes as two signals: timeout(1) signals its child and then its process group, and
//! after Ctrl-C in a terminal a wrapper (npm, a container's init) passes on what the broker has got as well. So
//! a signal shortly after the first belongs to it.

use crate::sys;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

/// What comes so soon after the first signal is the same request, microseconds. Programs leave well below a
/// millisecond between the two, on a crowded machine tens of them. An operator who loses patience takes longer.
const SAME_REQUEST_US: u64 = 300_000;

/// What to do about a signal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Demand {
    /// Stop cleanly.
    Stop,
    /// Nothing: the stop is under way.
    Nothing,
    /// End the process as it stands.
    EndAtOnce,
}

/// The signals so far.
#[derive(Default)]
struct Signals {
    first_us: Option<u64>,
}

impl Signals {
    /// One has come at `now_us` on the monotonic clock.
    fn take(&mut self, now_us: u64) -> Demand {
        match self.first_us {
            None => {
                self.first_us = Some(now_us);
                Demand::Stop
            }
            Some(first_us) if now_us < first_us + SAME_REQUEST_US => Demand::Nothing,
            Some(_) => Demand::EndAtOnce,
        }
    }
}

/// How far the start has come.
enum Stage {
    /// No directory has been changed, so the process may simply exit.
    Waiting,
    /// The directories are being opened, and only the shards can close them.
    Opening { is_stop_asked: bool },
    /// The function starts the clean shutdown.
    Running(Box<dyn Fn() + Send>),
}

/// Handles the signals from the beginning of the start, which may wait for other nodes without a limit. Their default
/// action does not suffice for that: it does not apply to a container's first process, or to a signal that the parent
/// has blocked or ignored.
#[derive(Clone)]
pub(super) struct StopHandler(Arc<Mutex<Stage>>);

impl StopHandler {
    /// Call it before starting any thread. Until [`StopHandler::defer`], a signal ends the process with status 0.
    pub(super) fn install() -> io::Result<StopHandler> {
        sys::signals::block()?;
        let handler = StopHandler(Arc::new(Mutex::new(Stage::Waiting)));
        let (shared, mut signals) = (handler.clone(), Signals::default());
        sys::signals::on_stop(move |signal| match signals.take(sys::monotonic_us()) {
            Demand::Stop => {
                info!("{signal}: stopping");
                shared.stop();
            }
            Demand::Nothing => info!("{signal} again, together with the first: stopping"),
            Demand::EndAtOnce => {
                warn!("{signal} again: ending without a clean stop");
                sys::log_output::flush_and_exit(1);
            }
        })?;
        Ok(handler)
    }

    /// Keeps a request to stop for [`StopHandler::deliver_to`].
    pub(super) fn defer(&self) {
        *self.stage() = Stage::Opening {
            is_stop_asked: false,
        };
    }

    /// Calls `stop` when a signal asks for it, or now if one has.
    pub(super) fn deliver_to(&self, stop: impl Fn() + Send + 'static) {
        let mut stage = self.stage();
        if let Stage::Opening { is_stop_asked } = *stage
            && is_stop_asked
        {
            stop();
        }
        *stage = Stage::Running(Box::new(stop));
    }

    fn stop(&self) {
        match &mut *self.stage() {
            Stage::Waiting => sys::log_output::flush_and_exit(0),
            Stage::Opening { is_stop_asked } => *is_stop_asked = true,
            Stage::Running(stop) => stop(),
        }
    }

    fn stage(&self) -> MutexGuard<'_, Stage> {
        self.0.lock().expect("a panic ends the process")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_that_come_together_are_one_request_and_a_later_one_ends_at_once() {
        let mut signals = Signals::default();
        let after_us = [0, 200, 60_000, SAME_REQUEST_US, 2 * SAME_REQUEST_US];
        let demands = after_us.map(|us| signals.take(5_000_000 + us));
        use Demand::*;
        assert_eq!(demands, [Stop, Nothing, Nothing, EndAtOnce, EndAtOnce]);
    }

    #[test]
    fn stop_that_is_asked_for_while_the_directories_open_reaches_the_shards() {
        let handler = StopHandler(Arc::new(Mutex::new(Stage::Waiting)));
        let (sender, stops) = crossbeam_channel::unbounded();
        handler.defer();
        handler.stop();
        handler.deliver_to(move || sender.send(()).unwrap());
        assert_eq!(stops.len(), 1);
    }
}
