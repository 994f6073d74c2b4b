//! A schema registry with Confluent's REST API, whose state is a topic in Confluent's format.
//!
//! ```text
//! http       bounds the requests, and hands them to blocking threads
//! api        the routes: parameters in, JSON out
//! registry   runs a request: catches up, decides, appends
//! follower   keeps a copy of the state in step with the topic
//! decide     turns a request and a state into an answer and records
//! state      subjects, versions and settings; only records change it
//! record     the topic's keys and values
//! schema, contract, config   what the state consists of
//! host       what the broker provides
//! memory     the budgets that follow the machine's size
//! limits     every other bound
//! ```
//!
//! There is no leader. Every broker follows the topic, and appends on the condition that the log ends where its state
//! does. So each record was decided on the state that all earlier records produce, and an id is given once. `decide`
//! and the modules below it do no I/O.
//!
//! The topic is compacted, so the state must not depend on a record that a later one with the same key replaces.
//! This package is private to the workspace.

mod api;
mod config;
mod contract;
mod decide;
mod failure;
mod follower;
mod host;
mod http;
mod limits;
mod memory;
mod record;
mod registry;
mod schema;
mod state;
#[cfg(test)]
mod tests;

pub use config::Compatibility;
pub use host::{
    AppendError, Caller, Fetched, NewRecord, Operation, Record, Resource, SchemasTopic, TopicError,
};
pub use http::error_response;
pub use limits::REQUEST_BYTES_MAX;
pub use memory::Budgets;
pub use registry::{Registry, Settings, Stats};
