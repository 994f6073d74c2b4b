//! The threads that close files. The last close of a file may free its pages and blocks, and so wait for its disk. Each of
//! several log directories therefore has a thread of its own.

use super::files::close_descriptor;
use crate::io::Closer;
use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use millstream_auth::internal::lock;
use std::os::fd::RawFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long [`wait`] waits for the reapers of log directories, one of which may hang.
const LOG_DIR_TIMEOUT: Duration = Duration::from_millis(250);

/// Those that have been started.
static REAPERS: Mutex<Vec<Arc<Reaper>>> = Mutex::new(Vec::new());

/// Hands descriptors to its thread.
pub(super) struct Reaper {
    log_dir: Option<usize>,
    closing: Sender<Closing>,
}

enum Closing {
    Descriptor(RawFd),
    /// The sender is dropped when everything before it is closed.
    Barrier(Sender<()>),
}

/// The reaper of a log directory, or that of all other files. Its thread starts at the first use.
pub(super) fn of(log_dir: Option<usize>) -> Arc<Reaper> {
    let mut reapers = lock(&REAPERS);
    if let Some(reaper) = reapers.iter().find(|it| it.log_dir == log_dir) {
        return reaper.clone();
    }
    let reaper = Arc::new(Reaper::start(log_dir));
    reapers.push(reaper.clone());
    reaper
}

/// Returns when the files are closed that were handed over before.
pub(super) fn wait() {
    let barriers = Vec::from_iter(lock(&REAPERS).iter().map(|it| (it.log_dir, it.barrier())));
    let deadline = Instant::now() + LOG_DIR_TIMEOUT;
    for (log_dir, passed) in barriers {
        let _ = match log_dir {
            Some(_) => passed.recv_deadline(deadline).ok(),
            None => passed.recv().ok(),
        };
    }
}

impl Reaper {
    fn start(log_dir: Option<usize>) -> Reaper {
        let (closing, queue) = unbounded();
        let name = log_dir.map_or("reaper".into(), |it| format!("reaper-{it}"));
        // If the thread cannot start, the queue's end is dropped with the closure, and sending fails. Each
        // file is then closed by the thread that drops its last handle.
        let started = std::thread::Builder::new().name(name).spawn(move || {
            // It can start before the broker blocks these, and one that it received would kill the process.
            super::signals::stop_signals()
                .thread_block()
                .expect("the signals are valid");
            for closing in queue {
                match closing {
                    Closing::Descriptor(number) => close_descriptor(number),
                    Closing::Barrier(done) => drop(done),
                }
            }
        });
        if let Err(error) = started {
            warn!("files close on the shards: {error}");
        }
        Reaper { log_dir, closing }
    }

    /// Disconnects when everything is closed that was handed over before.
    fn barrier(&self) -> Receiver<()> {
        let (done, passed) = bounded(0);
        let _ = self.closing.send(Closing::Barrier(done));
        passed
    }
}

impl Closer for Reaper {
    fn close(&self, number: i32) {
        if self.closing.send(Closing::Descriptor(number)).is_err() {
            close_descriptor(number);
        }
    }
}
