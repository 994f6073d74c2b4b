//! Counts the entries of stored state that a thread visits, so that `tests/growth` sees a scan that allocates nothing.
//! Only builds with debug assertions count.

#[cfg(debug_assertions)]
thread_local! {
    static STEPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Counts one visited entry.
#[inline(always)]
pub fn count_step() {
    #[cfg(debug_assertions)]
    STEPS.set(STEPS.get() + 1);
}

/// The entries that this thread has visited since the last call.
#[cfg(debug_assertions)]
pub fn take_steps() -> u64 {
    STEPS.take()
}
