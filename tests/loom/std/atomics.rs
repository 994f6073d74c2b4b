//! Loom's atomics. A weakened operation is relaxed, or a load and a store if it was relaxed already. A weakened fence is
//! left out.

use crate::weakening::is_weakened;
use std::sync::atomic::Ordering::{self, Relaxed};

#[track_caller]
pub fn fence(order: Ordering) {
    if !is_weakened(format!("fence({order:?})")) {
        loom::sync::atomic::fence(order);
    }
}

#[track_caller]
fn effective(method: &str, order: Ordering) -> Ordering {
    match is_weakened(format!("{method}({order:?})")) {
        true => Relaxed,
        false => order,
    }
}

/// Each method comes with the function of the old value and the operand that it stores.
macro_rules! atomic {
    ($name:ident($value:ty): $($method:ident = $combine:expr),*) => {
        #[derive(Default, Debug)]
        pub struct $name(loom::sync::atomic::$name);

        impl $name {
            pub fn new(value: $value) -> $name {
                $name(loom::sync::atomic::$name::new(value))
            }

            #[track_caller]
            pub fn load(&self, order: Ordering) -> $value {
                self.0.load(effective("load", order))
            }

            /// Loom would let a plain store come between another thread's read-modify-write and the value that it has read.
            #[track_caller]
            pub fn store(&self, value: $value, order: Ordering) {
                self.0.swap(value, effective("store", order));
            }

            $(
                #[track_caller]
                pub fn $method(&self, value: $value, order: Ordering) -> $value {
                    match (is_weakened(format!("{}({order:?})", stringify!($method))), order) {
                        (false, _) => self.0.$method(value, order),
                        (true, Relaxed) => {
                            let old = self.0.load(Relaxed);
                            self.0.swap($combine(old, value), Relaxed);
                            old
                        }
                        (true, _) => self.0.$method(value, Relaxed),
                    }
                }
            )*
        }
    };
}

atomic!(AtomicBool(bool): swap = second);
atomic!(AtomicI32(i32): swap = second);
atomic!(AtomicU32(u32): swap = second, fetch_or = std::ops::BitOr::bitor);
atomic!(AtomicU64(u64): swap = second, fetch_add = u64::wrapping_add, fetch_max = u64::max);

fn second<T>(_: T, value: T) -> T {
    value
}
