//! Records the call sites of synchronizing operations, and selects one to be weakened.

use std::collections::BTreeSet;
use std::panic::Location;
use std::sync::{Mutex, OnceLock};

/// A call in the source.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Site {
    pub location: String,
    /// Such as `swap(SeqCst)`.
    pub operation: String,
}

static SITES: Mutex<BTreeSet<Site>> = Mutex::new(BTreeSet::new());
static WEAKENED: OnceLock<String> = OnceLock::new();

/// Weakens the operation at that location for the rest of the process.
pub fn weaken(location: &str) {
    WEAKENED.set(location.to_owned()).unwrap();
}

/// The sites that have run since the last call.
pub fn take_sites() -> BTreeSet<Site> {
    std::mem::take(&mut SITES.lock().unwrap())
}

/// Records the caller's site.
#[track_caller]
pub fn is_weakened(operation: String) -> bool {
    let location = Location::caller().to_string();
    let is_weakened = WEAKENED.get() == Some(&location);
    SITES.lock().unwrap().insert(Site {
        location,
        operation,
    });
    is_weakened
}
