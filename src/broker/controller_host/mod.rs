//! Runs the controller on shard 0, and does the I/O for its metadata log.
//!
//! A `single` controller commits by a local sync, and a `voter` by Raft.

pub(crate) mod active_slot;
pub(crate) mod single;
pub(crate) mod voter;
