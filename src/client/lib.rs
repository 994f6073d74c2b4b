//! The Kafka client of Millstream's tools. It works with any broker that speaks Kafka's protocol.
//!
//! ```text
//! core      Connection   framing, correlation ids, API versions, TLS
//!           handshake    ApiVersions and SASL, shared with the broker's outgoing connections
//!           producer     batching, idempotence, transactions, retries
//!           consumer     fetch sessions, read_committed, group membership
//! drivers   blocking     one request at a time, and `admin` on top of it
//!           reactor      many clients on one thread, with epoll
//! ```
//!
//! The core opens no socket and reads no clock: drivers pass in bytes, metadata and the time in nanoseconds.

pub mod admin;
pub mod blocking;
pub mod clock;
mod connection;
pub mod consumer;
mod coordinator;
pub mod diagnostics;
mod error;
pub mod handshake;
mod metadata;
#[cfg(test)]
mod mock;
mod outgoing;
pub mod partitioner;
pub mod producer;
pub mod reactor;
mod routing;

pub use connection::{Config, Connection, NEWEST, Response};
pub use error::{Error, Result};
pub use metadata::{Metadata, PartitionMetadata, TopicMetadata};
pub use millstream_auth::ClientSecurity;
pub use outgoing::Outgoing;
pub use routing::{NEVER, Peer, Retries, Transport};
