//! The Kafka client of Millstream's tools. It works with any broker that speaks Kafka's protocol.
//!
//! ```text
//! core      Connection   framing, correlation ids, API versions, TLS
//!           handshake    ApiVersions and SASL, shared with the broker's outgoing connections
//!           producer     batching, idempotence, transactions, retries
//!           fetcher      positions in many topics, fetch sessions, read_committed
//!           membership   classic and KIP-848 consumer groups, assignors
//!           consumer     both of them for one topic, with periodic commits
//!           share_consumer   the same for a share group, with acknowledgements
//! drivers   blocking     one request at a time
//!           round        one request to each leader, on the connections of an admin client
//!           reactor      many clients on one thread, with epoll
//! tools     admin_client the calls of the command line, the console and the doctor, on `blocking`
//!           admin        its stable subset
//! ```
//!
//! The core opens no socket and reads no clock: drivers pass in bytes, metadata and the time in nanoseconds.

pub mod admin;
#[doc(hidden)]
mod admin_client;
pub mod blocking;
pub mod clock;
mod connection;
pub mod consumer;
mod coordinator;
pub mod diagnostics;
mod error;
#[doc(hidden)]
mod fetcher;
pub mod handshake;
#[doc(hidden)]
mod membership;
mod metadata;
#[cfg(test)]
mod mock;
mod outgoing;
pub mod partitioner;
#[doc(hidden)]
mod procfs;
pub mod producer;
pub mod reactor;
mod round;
mod routing;
#[doc(hidden)]
mod share_consumer;

pub use connection::{Config, Connection, NEWEST, Response};
pub use error::{Error, Result};
pub use metadata::{Metadata, PartitionMetadata, TopicMetadata};
pub use millstream_auth::ClientSecurity;
pub use outgoing::Outgoing;
pub use routing::{NEVER, Peer, Retries, Transport};

/// What the other packages of the workspace need. It is not stable.
#[doc(hidden)]
pub mod internal {
    pub use crate::admin_client::*;
    pub use crate::consumer::extension::FetchListener;
    pub use crate::fetcher::{Corruption, FetchPosition, FetchedTopic, Fetcher, RecordSink};
    pub use crate::membership::{
        Assignor, ClassicConfig, CoordinatorChannel, Membership, PartitionCounts, Rebalance,
        SubscribedTopics,
    };
    pub use crate::metadata::address;
    pub use crate::producer::blocking::{BlockingProducer, SendError, Written};
    pub use crate::producer::extension::{
        AcknowledgedBatch, PrebuiltBatch, ProduceListener, record_header_bytes,
    };
    pub use crate::share_consumer::{Delivery, ShareConfig, ShareConsumer, ShareListener, Verdict};
    pub use millstream_auth::internal::lock;

    /// Parsers for the files of `/proc`.
    pub mod procfs {
        pub use crate::procfs::*;
    }
}
