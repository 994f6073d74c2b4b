//! The standard library with loom's atomics and mutex. Any one operation can be weakened.

mod atomics;
pub mod weakening;

pub use std::*;

pub mod sync {
    pub use loom::sync::{Mutex, MutexGuard};
    pub use std::sync::{Arc, PoisonError};

    pub mod atomic {
        pub use crate::atomics::*;
        pub use std::sync::atomic::Ordering;
    }
}
