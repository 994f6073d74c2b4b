//! Decodes the keys and values of records to JSON, and encodes JSON by a schema.
//!
//! ```text
//! decoder, encoder   what the command line and the console call
//! untrusted          the encoder for schemas that may be hostile
//! framing            the schema id in Confluent's prefix or header
//! registry           schemas from a registry's URL, from a broker's registry, or from a registry's topic
//! compatibility      validity, canonical text and compatibility, for the registry
//! schema             a compiled schema: avro, protobuf or json_schema
//! files, submission  a schema file and its neighbours, for decoding and for registering
//! scalar             numbers and UUIDs without a schema
//! group_records      the records of __consumer_offsets and __share_group_state
//! json               bounded JSON output, and input whose numbers stay text
//! number, pattern    numbers from text, and the regular expressions of JSON Schema
//! limits             every bound
//! ```
//!
//! The console decodes inside the broker, where a panic or a stack overflow ends the process, and both schemas and
//! payloads come from users. So no library sees either before it is reduced to what decoding needs and checked against
//! `limits`. This package is private to the workspace.

mod avro;
mod compatibility;
mod decoder;
mod encoder;
mod files;
mod framing;
mod group_records;
mod json;
mod json_schema;
mod limits;
mod number;
mod pattern;
mod protobuf;
mod registry;
mod scalar;
mod schema;
mod submission;
#[cfg(test)]
mod tests;
mod untrusted;

pub use compatibility::{
    Dependency, Incompatibility, Meaning, Omissions, ParsedSchema, SchemaType,
};
pub use decoder::{Decoded, Decoder, Doubt, Format, Outcome, Payload};
pub use encoder::{Encoded, Encoder, Framing};
pub use framing::{SchemaId, Side};
pub use json::indented;
pub use registry::{
    Catalog, Cluster, KeyFields, LookupError, Reference, Registry, RegistrySettings, RestError,
    Selector, SubjectVersion,
};
pub use scalar::{Scalar, hex};
pub use schema::Schema;
pub use submission::{SchemaText, Submission};
