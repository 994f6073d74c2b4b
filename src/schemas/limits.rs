//! The bounds of schemas, payloads and caches.

use std::time::Duration;

/// Bytes of a schema's text, with all that it references. Registries keep a schema in one record of at most 1 MB.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// Schemas that one schema references, directly or not.
pub const REFERENCES_MAX: usize = 100;
/// Avro files of one folder that are searched for a type.
pub const NEIGHBOURS_MAX: usize = 10_000;
/// Types, fields and symbols of a schema with its references.
pub const ELEMENTS_MAX: usize = 20_000;
/// Bytes of a name. Parsers copy a namespace into every name within it.
pub const NAME_BYTES_MAX: usize = 512;
/// Tokens of a `.proto` file. Its parser keeps a source location for each.
pub const TOKENS_MAX: usize = 100_000;
/// Types of an Avro schema, each counted once for every enclosing record, whose definition's text repeats it.
pub const NESTED_TYPES_MAX: usize = 1 << 17;
/// Bytes of a compiled pattern of a JSON Schema.
pub const PATTERN_BYTES_MAX: usize = 64 << 20;

/// Levels of nesting in a payload. Each takes a few stack frames of a 2 MiB thread.
pub const DEPTH_MAX: usize = 64;
/// Values of one payload. A value can take no bytes at all, so the payload's size bounds nothing.
pub const VALUES_MAX: usize = 500_000;
/// Bytes of one payload, and of its JSON.
pub const TEXT_BYTES_MAX: usize = 16 << 20;
/// Bytes of a decimal, whose conversion takes quadratic time. They hold 153 digits.
pub const DECIMAL_BYTES_MAX: usize = 64;
/// Digits after a decimal's point.
pub const SCALE_MAX: usize = 1000;

/// Bytes of a registry's response: a schema as a JSON string.
pub const RESPONSE_BYTES_MAX: u64 = 4 << 20;
/// Bytes of the schemas that are kept of a registry's responses, or of its topic.
pub const STORED_BYTES_MAX: usize = 64 << 20;
/// How long a response is reused. A registry that loses its data gives the same ids to other schemas.
pub const RESPONSE_LIFETIME: Duration = Duration::from_secs(300);
/// How long a failed lookup is not repeated, at least.
pub const FAILURE_LIFETIME: Duration = Duration::from_secs(5);
/// Failed lookups within that time for the keys, or the values, of one topic. Any big-endian number looks like a prefix.
pub const FAILURES_MAX: usize = 100;
/// Elements of the compiled schemas that one reader keeps.
pub const COMPILED_ELEMENTS_MAX: usize = 2 * ELEMENTS_MAX;
