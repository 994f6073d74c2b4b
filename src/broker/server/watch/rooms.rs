//! The free space of the log directories, for scrapes and the console. A directory whose disk hangs has its last known
//! figures, so that it hides no other metric.

use crate::io::Disk;
use crate::monitoring::LogDirRoom;
use crate::sys::{Files, monotonic_us};
use millstream_auth::internal::lock;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

/// How long after its start a measurement is waited for, in microseconds.
const PATIENCE_US: u64 = 500_000;

pub(super) struct Rooms(Vec<Arc<Directory>>);

struct Directory {
    path: PathBuf,
    state: Mutex<State>,
    has_ended: Condvar,
}

#[derive(Default)]
struct State {
    /// The size and the free bytes.
    last: Option<(u64, u64)>,
    /// The start of the measurement in flight. There is one at most.
    began_us: Option<u64>,
}

impl Rooms {
    pub(super) fn new(log_dirs: &[PathBuf]) -> Rooms {
        let directories = log_dirs.iter().map(|path| Directory {
            path: path.clone(),
            state: Mutex::default(),
            has_ended: Condvar::new(),
        });
        Rooms(directories.map(Arc::new).collect())
    }

    pub(super) fn measure(&self) -> Vec<LogDirRoom> {
        self.0.iter().for_each(Directory::begin);
        self.0.iter().map(|it| it.await_figures()).collect()
    }
}

impl Directory {
    fn begin(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        if state.began_us.is_some() {
            return;
        }
        let directory = self.clone();
        let thread = std::thread::Builder::new().name("free-space".into());
        let spawned = thread.spawn(move || {
            let space = Files.space(&directory.path).ok();
            *lock(&directory.state) = State {
                last: space.map(|it| (it.total, it.usable)),
                began_us: None,
            };
            directory.has_ended.notify_all();
        });
        state.began_us = spawned.is_ok().then(monotonic_us);
    }

    fn await_figures(&self) -> LogDirRoom {
        let state = lock(&self.state);
        let began_us = state.began_us;
        let left_us = began_us.map_or(0, |us| (us + PATIENCE_US).saturating_sub(monotonic_us()));
        let is_running = |state: &mut State| state.began_us == began_us;
        let waited =
            (self.has_ended).wait_timeout_while(state, Duration::from_micros(left_us), is_running);
        LogDirRoom {
            path: self.path.display().to_string(),
            room: waited.expect("no holder panics").0.last,
        }
    }
}
