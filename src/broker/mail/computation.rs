//! What a request hands to the CPU pool.

use crate::io::Disk;
use crate::job::{Job, Pool};
use std::any::Any;
use std::fmt;
use std::sync::Mutex;

/// The result of a [`Computation`]. The mutex only makes it `Sync`, as all answers are.
#[derive(Debug)]
pub(crate) struct Computed(Mutex<Box<dyn Any + Send>>);

impl Computed {
    /// `T` is what the computation returns.
    pub(crate) fn into_inner<T: 'static>(self) -> T {
        let result = self.0.into_inner().expect("it is never locked");
        *result
            .downcast()
            .expect("the computation returns this type")
    }
}

/// A function that needs neither a shard nor a disk. Its mutex has the same purpose.
pub(crate) struct Computation(Mutex<Box<dyn FnOnce() -> Computed + Send>>);

impl Computation {
    pub(crate) fn new<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Computation {
        let run = || Computed(Mutex::new(Box::new(work())));
        Computation(Mutex::new(Box::new(run)))
    }
}

impl fmt::Debug for Computation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Computation")
    }
}

impl Job for Computation {
    type Output = Computed;

    /// The pools of disk work may all wait for the disk that the request asks about.
    fn pool(&self) -> Pool {
        Pool::Cpu
    }

    fn run(self, _: &dyn Disk) -> Computed {
        self.0.into_inner().expect("it is never locked")()
    }
}
