//! Tiered storage's object stores and formats, for the broker and the command line. It may change in any release.
//!
//! An [`ObjectStore`] holds bytes under keys: S3, a directory, or memory. [`RemoteStorage`] is Kafka's
//! `RemoteStorageManager` on top of one, in the layout of Aiven's plugin, so that both kinds of broker share a bucket.
//! [`RemoteConfig`] reads that plugin's settings.
//!
//! Every call blocks, and runs on the caller's thread. Only the S3 and directory stores touch the machine; the rest
//! reads no file and no clock, and runs in the simulation.

mod config;
mod error;
mod keys;
mod manifest;
mod records;
mod segment;
mod storage;
mod store;

pub use config::RemoteConfig;
pub use error::{Error, ErrorKind, Result};
pub use manifest::Manifest;
pub use records::{
    METADATA_TOPIC, MetadataRecord, SegmentUpdate, decode_record, encode_record, metadata_partition,
};
pub use segment::{IndexKind, SegmentIndexes, SegmentMetadata, SegmentState};
pub use storage::{DeletionMark, Listing, RemoteStorage, StoredSegment};
pub use store::{MemoryStore, ObjectInfo, ObjectStore, Page};
