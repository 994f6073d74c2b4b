//! The released types and methods that the engine has replaced with private successors.
//!
//! Nothing here grows or changes. Each entry point converts its arguments, calls the engine and converts the results.
//! The engine never imports this module; its top-level modules only re-export it under the released paths, and
//! `api::table` fills one released field through it.
//!
//! A message or job that has no released variant travels in one whose payload programs cannot name or inspect.

#![expect(deprecated, reason = "released items stay served")]

/// Converts between two enums: first the variants that both have, then the given arms.
macro_rules! convert {
    ($value:expr, $from:ident => $to:ident, [$($variant:ident $(($($item:ident),*))? $({$($field:ident),*})?,)*] $($arms:tt)*) => {
        match $value {
            $($from::$variant $(($($item),*))? $({$($field),*})? => $to::$variant $(($($item),*))? $({$($field),*})?,)*
            $($arms)*
        }
    };
}

/// Defines both conversions between a released enum and its successor.
macro_rules! conversions {
    (
        shared $shared:tt
        fn $down:ident($released:ident $(, $argument:ident: $type:ty)?) { $($down_arms:tt)* }
        fn $up:ident($engine:ident) { $($up_arms:tt)* }
    ) => {
        pub(super) fn $down(value: $released $(, $argument: $type)?) -> $engine {
            convert!(value, $released => $engine, $shared $($down_arms)*)
        }

        pub(super) fn $up(value: $engine) -> $released {
            convert!(value, $engine => $released, $shared $($up_arms)*)
        }
    };
}

pub(crate) mod api;
pub(crate) mod cluster;
mod convert;
mod messages;
mod owners;
mod read_result;
pub(crate) mod server;
pub(crate) mod shard;
mod store;
pub(crate) mod task;
