//! A broker-wide budget that shards borrow from without blocking.
//!
//! It is a ticket queue over two counters: a loan is granted once everything requested up to it fits into what has been
//! supplied. Loans are therefore granted in order, and small ones cannot starve a large one. Borrowers poll.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Clones share one budget. The counters guard no other memory, so relaxed ordering suffices.
#[derive(Clone, Debug)]
pub(crate) struct Semaphore(Arc<Counters>);

#[derive(Debug)]
struct Counters {
    capacity: usize,
    requested: AtomicU64,
    /// The capacity plus everything that was released.
    supplied: AtomicU64,
}

/// A place in the queue, and then the units themselves. Dropping it releases them. Keep it until it is granted:
/// an earlier drop lets the loans ahead of it exceed the capacity by its size.
#[derive(Debug)]
pub(crate) struct Loan {
    semaphore: Semaphore,
    units: usize,
    ticket: u64,
}

impl Semaphore {
    pub(crate) fn new(capacity: usize) -> Semaphore {
        Semaphore(Arc::new(Counters {
            capacity,
            requested: AtomicU64::new(0),
            supplied: AtomicU64::new(capacity as u64),
        }))
    }

    pub(crate) fn capacity(&self) -> usize {
        self.0.capacity
    }

    /// Queues for `units`, or for the whole capacity if that is less.
    pub(crate) fn request(&self, units: usize) -> Loan {
        let units = units.min(self.0.capacity);
        let ticket = self.0.requested.fetch_add(units as u64, Relaxed) + units as u64;
        Loan {
            semaphore: self.clone(),
            units,
            ticket,
        }
    }

    /// Returns units that [`Loan::into_units`] detached.
    pub(crate) fn release(&self, units: usize) {
        self.0.supplied.fetch_add(units as u64, Relaxed);
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.0.requested.load(Relaxed) > self.0.supplied.load(Relaxed)
    }
}

impl Loan {
    pub(crate) fn is_granted(&self) -> bool {
        self.ticket <= self.semaphore.0.supplied.load(Relaxed)
    }

    pub(crate) fn units(&self) -> usize {
        self.units
    }

    /// Releases what a granted loan has beyond `units`.
    pub(crate) fn shrink_to(&mut self, units: usize) {
        let surplus = self.units.saturating_sub(units);
        self.units -= surplus;
        self.semaphore.release(surplus);
    }

    /// Leaves the release to the caller.
    pub(crate) fn into_units(mut self) -> usize {
        std::mem::take(&mut self.units)
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if self.units > 0 {
            self.semaphore.release(self.units);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loan_that_shrinks_lets_the_next_one_in() {
        let semaphore = Semaphore::new(10);
        let [mut first, second, third] = [10, 8, 1].map(|units| semaphore.request(units));
        first.shrink_to(2);
        assert!(second.is_granted() && !third.is_granted());
    }

    #[test]
    fn small_loans_do_not_overtake_a_large_one() {
        let semaphore = Semaphore::new(10);
        let [first, oversized, small] = [4, 99, 1].map(|units| semaphore.request(units));
        assert!(first.is_granted() && !oversized.is_granted() && !small.is_granted());
        drop(first);
        assert!(oversized.is_granted() && !small.is_granted() && semaphore.has_waiters());
        semaphore.release(oversized.into_units());
        assert!(small.is_granted() && !semaphore.has_waiters());
    }
}
