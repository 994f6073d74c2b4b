//! The memory and the bandwidth that all compaction passes of a broker share.
//!
//! A pass keeps the part of the memory that it began with. The bandwidth is divided among those that are running. A pass
//! that waits for a hanging disk gives both back, and no other begins in its log directory meanwhile.

use crate::io::{Loan, Semaphore};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Stands for all of the cleaner's memory, whose setting is dynamic.
const MEMORY_UNITS: usize = 1 << 20;

/// Clones refer to the same resources.
#[derive(Clone)]
pub(crate) struct CleanerResources {
    memory: Semaphore,
    running: Arc<AtomicUsize>,
    /// By log directory.
    stuck: Vec<Arc<AtomicUsize>>,
}

/// One of so many equal parts of the memory, or a place in the queue for it.
pub(super) struct Share {
    pub(super) parts: u16,
    loan: Loan,
}

/// Counts a pass until it is dropped.
pub(super) struct Counted(Arc<AtomicUsize>);

impl CleanerResources {
    pub(crate) fn new(log_dirs: usize) -> CleanerResources {
        CleanerResources {
            memory: Semaphore::new(MEMORY_UNITS),
            running: Arc::default(),
            stuck: (0..log_dirs).map(|_| Arc::default()).collect(),
        }
    }

    pub(super) fn request(&self, parts: u16) -> Share {
        let loan = self.memory.request(MEMORY_UNITS / usize::from(parts));
        Share { parts, loan }
    }

    pub(super) fn count_running(&self) -> Counted {
        Counted::new(&self.running)
    }

    /// Each running pass's part of `bytes_per_second`.
    pub(super) fn divide(&self, bytes_per_second: f64) -> f64 {
        bytes_per_second / self.running.load(Relaxed).max(1) as f64
    }

    /// Whether a stuck pass could keep those of another log directory waiting.
    pub(super) fn has_several_log_dirs(&self) -> bool {
        self.stuck.len() > 1
    }

    pub(super) fn count_stuck(&self, log_dir: usize) -> Counted {
        Counted::new(&self.stuck[log_dir])
    }

    pub(super) fn is_stuck(&self, log_dir: usize) -> bool {
        self.stuck[log_dir].load(Relaxed) > 0
    }
}

impl Share {
    pub(super) fn is_granted(&self) -> bool {
        self.loan.is_granted()
    }
}

impl Counted {
    fn new(counter: &Arc<AtomicUsize>) -> Counted {
        counter.fetch_add(1, Relaxed);
        Counted(counter.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
