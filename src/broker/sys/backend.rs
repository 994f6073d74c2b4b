//! The two ways in which a kernel waits for sockets and disks, behind one interface.

use super::epoll::Epoll;
use super::error::KernelError;
use super::inflight::{Finished, InFlight};
use super::kernel::KernelConfig;
use super::uring::Uring;
use super::waker::Waker;

/// Which of them a kernel uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BackendKind {
    Uring,
    Epoll,
}

impl BackendKind {
    /// As `millstream.io.backend` spells it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            BackendKind::Uring => "io_uring",
            BackendKind::Epoll => "epoll",
        }
    }

    /// Whether this process can use it.
    pub(crate) fn probe(self) -> Result<(), KernelError> {
        self.probe_for(1)
    }

    /// Whether so many shards can use it at once.
    pub(crate) fn probe_for(self, shards: usize) -> Result<(), KernelError> {
        let config = KernelConfig::default();
        let first = Backend::new(self, &config)?;
        match first.is_uring() {
            true => super::uring::probe_memory(&config, shards.saturating_sub(1)),
            false => Ok(()),
        }
    }
}

/// Runs the operations that may wait, and owns each until it has finished.
#[allow(clippy::large_enum_variant)] // A shard has one, and every operation would follow the box.
pub(super) enum Backend {
    Uring(Uring),
    Epoll(Epoll),
}

macro_rules! dispatch {
    ($backend:expr, $it:ident => $call:expr) => {
        match $backend {
            Backend::Uring($it) => $call,
            Backend::Epoll($it) => $call,
        }
    };
}

impl Backend {
    pub(super) fn new(kind: BackendKind, config: &KernelConfig) -> Result<Backend, KernelError> {
        match kind {
            BackendKind::Uring => Uring::new(config).map(Backend::Uring),
            BackendKind::Epoll => Epoll::new().map(Backend::Epoll),
        }
    }

    pub(super) fn is_uring(&self) -> bool {
        matches!(self, Backend::Uring(_))
    }

    pub(super) fn uring_mut(&mut self) -> Option<&mut Uring> {
        match self {
            Backend::Uring(uring) => Some(uring),
            Backend::Epoll(_) => None,
        }
    }

    /// Ends [`Backend::sleep`] from another thread.
    pub(super) fn waker(&self) -> &Waker {
        dispatch!(self, it => it.waker())
    }

    /// Starts an operation, at the latest in the next [`Backend::collect`] or [`Backend::sleep`].
    pub(super) fn start(&mut self, operation: InFlight) {
        dispatch!(self, it => it.start(operation));
    }

    /// Wakes a kernel whose waker the caller has claimed, at the latest in the next [`Backend::flush`],
    /// [`Backend::collect`] or [`Backend::sleep`].
    pub(super) fn wake(&mut self, other: &Waker) {
        match self {
            Backend::Uring(uring) => uring.wake(other),
            Backend::Epoll(_) => other.ring_bell(),
        }
    }

    pub(super) fn flush(&mut self) {
        if let Backend::Uring(uring) = self {
            uring.flush();
        }
    }

    /// Appends the operations that have finished, without waiting.
    pub(super) fn collect(&mut self, finished: &mut Vec<Finished>) {
        dispatch!(self, it => it.collect(finished));
    }

    /// Waits until there is something to collect, the waker rings, or the timeout ends. May return early. The waker
    /// must already be marked as sleeping.
    pub(super) fn sleep(&mut self, timeout_us: Option<u64>) {
        dispatch!(self, it => it.sleep(timeout_us));
    }

    /// The operations that have not been collected.
    pub(super) fn len(&self) -> usize {
        dispatch!(self, it => it.len())
    }
}
