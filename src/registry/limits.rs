//! The bounds of requests, responses and the state. Those of a schema's structure are in `millstream-schemas`.

use std::time::Duration;

/// Bytes of a request's body: the largest schema, with room for escapes.
pub const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Bytes of the bodies of all requests that are being received or wait for a thread.
pub const REQUESTS_BYTES_MAX: usize = 32 << 20;
/// Bytes of a request's path and query.
pub const URI_BYTES_MAX: usize = 8 << 10;
/// Bytes of a list in a response.
pub const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Bytes of all large responses that clients have not yet received.
pub const RESPONSES_BYTES_MAX: usize = 64 << 20;
/// A response up to this size is sent even if that budget is used up.
pub const SMALL_RESPONSE_BYTES: usize = 64 << 10;
/// Bytes of an error's message.
pub const MESSAGE_BYTES_MAX: usize = 8 << 10;
/// Incompatibilities that one response names.
pub const INCOMPATIBILITIES_MAX: usize = 20;
/// Entries of `GET /schemas` if the request has no limit, as in Confluent's registry.
pub const SCHEMAS_PER_PAGE: usize = 1000;

/// Threads for lookups by id. They have their own, because the others may all be waiting for the topic.
pub const ID_THREADS: usize = 2;
/// Threads for all other requests.
pub const OTHER_THREADS: usize = 6;
/// Threads that parse one read of the topic, if it has so many records.
pub const PARSER_THREADS: usize = 4;
pub const PARALLEL_RECORDS_MIN: usize = 256;
/// Requests that wait for the threads of one kind, or run on them.
pub const QUEUE_MAX: usize = 1024;
/// A lookup of a known id does not wait for a catch-up that has taken this long.
pub const STALL: Duration = Duration::from_secs(1);
/// Reads that have failed for this fraction of the request timeout are an outage.
pub const OUTAGES_PER_TIMEOUT: u32 = 10;
/// The longest pause between two attempts to read or append.
pub const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// Bytes of the records of one change, which is one batch. Kafka's default `max.message.bytes` admits them.
pub const BATCH_BYTES_MAX: usize = 1_000_000;
/// Bytes of a record beyond its key and value, at most.
pub const RECORD_OVERHEAD_BYTES: usize = 16;
/// Bytes of the name of a subject or a reference.
pub const NAME_BYTES_MAX: usize = 512;
/// Schemas that one schema references, directly or not.
pub const REFERENCES_MAX: usize = 100;
/// Bytes of a schema's metadata, of its rule set, and of a configuration.
pub const SETTINGS_BYTES_MAX: usize = 64 << 10;
/// Versions of a subject, including the soft-deleted ones.
pub const VERSIONS_MAX: usize = 10_000;
/// Bytes of the state, by estimate, from which on nothing is added, unless the machine or a setting says otherwise.
pub const STATE_BYTES_MAX: usize = 512 << 20;
/// Working memory of a request on one of the shared threads.
pub const SHARED_WORK_BYTES_MAX: usize = 32 << 20;
/// Memory that loading leaves to the rest of the broker.
pub const BROKER_BYTES: usize = 128 << 20;
/// The pause before a topic that did not fit into memory is loaded again. Compaction may have made it smaller.
pub const RELOAD_PAUSE: Duration = Duration::from_secs(600);
/// Corrupt ranges of the topic that are checked for a repair.
pub const CORRUPT_RANGES_MAX: usize = 256;
/// What an entry of the state costs beyond its text.
pub const ENTRY_BYTES: usize = 400;
/// Skipped records that are logged in one load.
pub const WARNINGS_MAX: u64 = 20;

const _: () = assert!(REQUEST_BYTES_MAX >= 2 * BATCH_BYTES_MAX);
const _: () = assert!(REQUESTS_BYTES_MAX >= REQUEST_BYTES_MAX);
const _: () = assert!(RESPONSES_BYTES_MAX >= 2 * RESPONSE_BYTES_MAX);
