//! What a node knows: its configuration, the cluster's metadata, ACLs, and the rules of replication.
//!
//! This package is internal, and `pub` means visible to the workspace. `millstream-broker` re-exports the released
//! items. A released type gains no public field, and the methods that only the workspace needs are `#[doc(hidden)]`.
//!
//! Log targets are released as `millstream::MODULE`, so log statements use the macros of `logging`.

#![allow(missing_docs)]

#[doc(hidden)]
#[macro_use]
pub mod logging;

pub mod config;
pub mod cost;
pub mod fixtures;
pub mod metadata;
pub mod mutation;
pub mod random;
pub mod replica;
pub mod security;
pub mod text;

use millstream_formats::{batch, limits, sorted, types, wire};
