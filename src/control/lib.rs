//! The state machines of the control plane: the group and transaction coordinators, the controller and the quorum.
//!
//! They do no I/O and read no clock; the broker runs them on its shards. This package is internal, and follows the rules
//! of `millstream-model` for visibility and log targets.

#![allow(missing_docs)]

#[macro_use]
extern crate millstream_model;

pub mod controller;
pub mod group;
pub mod quorum;
pub mod txn;

use millstream_formats::{batch, limits, sorted, types, wire};
use millstream_model::{config, cost, metadata, mutation, random, replica, security};
