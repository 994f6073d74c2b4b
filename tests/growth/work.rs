//! The measure of work: entries of the image and partitions of a shard that are visited, allocations, and their bytes.
//!
//! A scan of any other collection is seen only if it allocates.

use crate::machine::is_at_work;
use millstream::internal::take_steps;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// An allocation or its release counts as this many steps, and this many of its bytes as one more.
const ALLOCATION_STEPS: u64 = 4;
const BYTES_PER_STEP: usize = 256;

thread_local! {
    static STEPS: Cell<u64> = const { Cell::new(0) };
    static IS_MEASURING: Cell<bool> = const { Cell::new(false) };
}

struct Counting;

/// Visits go to the next allocation's owner, so those of a job are not taken for the shard's.
fn count(bytes: usize) {
    let visited = take_steps();
    if is_at_work() || IS_MEASURING.get() {
        STEPS.set(STEPS.get() + visited + ALLOCATION_STEPS + (bytes / BYTES_PER_STEP) as u64);
    }
}

// SAFETY: everything is the system allocator's; only a counter is added.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the caller's promises are the system allocator's conditions.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(0);
        // SAFETY: the caller's promises are the system allocator's conditions.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The steps of this thread's broker since the last call.
pub fn take_work() -> u64 {
    STEPS.take() + take_steps()
}

/// The steps of a function.
pub fn work_of(run: impl FnOnce()) -> u64 {
    take_work();
    IS_MEASURING.set(true);
    run();
    IS_MEASURING.set(false);
    take_work()
}

/// The work of several rounds.
#[derive(Clone, Copy, Default, Debug)]
pub struct Rounds {
    pub longest: u64,
    pub total: u64,
}

impl Rounds {
    pub fn end_round(&mut self) {
        let steps = take_work();
        self.longest = self.longest.max(steps);
        self.total += steps;
    }
}
