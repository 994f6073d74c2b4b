//! The thirty behaviours on which clients rely and which compatible brokers get wrong, each by its
//! number: a test of `behaviour_NN_` says in its name what is promised, and drives the real broker
//! over the wire. `tests/tidy.rs` checks that none is missing.
//!
//! Some read logs as Apache Kafka has left them behind ([`left_behind`] writes such files).

mod administration;
mod groups;
pub mod left_behind;
mod offsets;
mod producing;
mod reading;
mod transactions;
mod versions;
