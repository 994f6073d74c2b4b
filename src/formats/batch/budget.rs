//! The memory for decompression. All threads of a process share it, so it does not grow with their number.
//!
//! A thread waits until its lease fits, and is woken by a release. Leases are granted in order, so a large one does not
//! starve, and small ones have a queue of their own, so ordinary batches do not wait behind huge ones.
//!
//! Waiting changes no result, and it cannot deadlock: a thread that has a lease never waits for another, and
//! neither it nor the recipient of its records may wait without limit for a thread that needs one.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Includes a small batch with the 16 MiB of tables that zstd needs up to level 9.
const SMALL_LEASE_BYTES_MAX: usize = 20 << 20;

static SMALL: Budget = Budget::new(64 << 20);
static LARGE: Budget = Budget::new(256 << 20);

thread_local! {
    /// The leases that this thread holds.
    static HELD: Cell<usize> = const { Cell::new(0) };
}

/// What a caller does if the budget is spent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WhenSpent {
    /// It blocks.
    Wait,
    /// It exceeds the budget, and others wait longer. For shards, which never block.
    Overdraw,
}

struct Budget {
    capacity: usize,
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    used: usize,
    /// The tickets from `first` up to `next` wait.
    first: u64,
    next: u64,
}

/// A part of the budget, until it is dropped.
pub(super) struct Charge {
    budget: &'static Budget,
    bytes: usize,
}

/// A charge that its thread is working with.
pub(super) struct Lease {
    charge: Charge,
    not_send: PhantomData<*const ()>,
}

impl Lease {
    /// Keeps that many bytes of a large lease, for another thread that drops them without waiting for any job.
    pub(super) fn hand_over(mut self, bytes: usize) -> Option<Charge> {
        let kept = self.charge.bytes.min(bytes);
        (kept > SMALL_LEASE_BYTES_MAX).then(|| {
            self.charge.bytes -= kept;
            Charge {
                budget: self.charge.budget,
                bytes: kept,
            }
        })
    }
}

/// More than the whole budget is granted when no other large lease is held.
pub(super) fn lease(bytes: usize, when_spent: WhenSpent) -> Lease {
    match bytes {
        ..=SMALL_LEASE_BYTES_MAX => SMALL.lease(bytes, when_spent),
        _ => LARGE.lease(bytes, when_spent),
    }
}

impl Budget {
    const fn new(capacity: usize) -> Budget {
        Budget {
            capacity,
            state: Mutex::new(State {
                used: 0,
                first: 0,
                next: 0,
            }),
            changed: Condvar::new(),
        }
    }

    fn lease(&'static self, bytes: usize, when_spent: WhenSpent) -> Lease {
        let bytes = bytes.min(self.capacity);
        let mut state = self.lock();
        if when_spent == WhenSpent::Wait && HELD.get() == 0 {
            let ticket = state.next;
            state.next += 1;
            let waits = |it: &mut State| it.first != ticket || it.used + bytes > self.capacity;
            let granted = self.changed.wait_while(state, waits);
            state = granted.unwrap_or_else(PoisonError::into_inner);
            state.first += 1;
            self.wake_waiters(&state);
        }
        state.used += bytes;
        HELD.set(HELD.get() + 1);
        Lease {
            charge: Charge {
                budget: self,
                bytes,
            },
            not_send: PhantomData,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake_waiters(&self, state: &State) {
        if state.first != state.next {
            self.changed.notify_all();
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        HELD.set(HELD.get() - 1);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut state = self.budget.lock();
        state.used -= self.bytes;
        self.budget.wake_waiters(&state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn a_large_lease_counts_until_its_recipient_drops_it() {
        static BUDGET: Budget = Budget::new(100 << 20);
        let charge = BUDGET.lease(64 << 20, WhenSpent::Wait).hand_over(30 << 20);
        assert_eq!((BUDGET.lock().used, HELD.get()), (30 << 20, 0));
        thread::spawn(move || drop(charge)).join().unwrap();
        assert!(
            BUDGET
                .lease(64 << 20, WhenSpent::Wait)
                .hand_over(1 << 20)
                .is_none()
        );
        assert_eq!(BUDGET.lock().used, 0);
    }

    #[test]
    fn waiters_are_granted_in_order_after_a_release() {
        static BUDGET: Budget = Budget::new(10);
        let granted = Mutex::new(Vec::new());
        let first = BUDGET.lease(4, WhenSpent::Wait);
        thread::scope(|scope| {
            for (tickets, bytes) in [(2, 99), (3, 1)] {
                let granted = &granted;
                scope.spawn(move || {
                    let _lease = BUDGET.lease(bytes, WhenSpent::Wait);
                    granted.lock().unwrap().push((bytes, BUDGET.lock().used));
                });
                while BUDGET.lock().next < tickets {
                    thread::yield_now();
                }
            }
            drop(first);
        });
        assert_eq!(*granted.lock().unwrap(), [(99, 10), (1, 1)]);
    }

    #[test]
    fn neither_a_holder_nor_a_shard_waits() {
        static BUDGET: Budget = Budget::new(10);
        let _held = [10, 5].map(|bytes| BUDGET.lease(bytes, WhenSpent::Wait));
        let shard = thread::spawn(|| {
            let _lease = BUDGET.lease(3, WhenSpent::Overdraw);
            BUDGET.lock().used
        });
        assert_eq!(shard.join().unwrap(), 18);
    }
}
