//! What a registry needs to know about the three formats: validity, canonical text and compatibility.
//!
//! ```text
//! avro, protobuf, json_schema   each format's model and text, and its `rules` of compatibility
//! solver                        applies rules to recursive schemas, in bounded work
//! document                      JSON that keeps its order and its digits
//! limits                        the bounds that only a registry has
//! ```
//!
//! Texts and verdicts follow Confluent's registry. Its texts keep aliases, defaults, options and the order of
//! attributes, which the libraries that decode records drop, so schemas are parsed here. No reference is ever fetched.

pub mod avro;
mod document;
mod json_schema;
mod limits;
mod protobuf;
mod solver;
#[cfg(test)]
mod tests;

use crate::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use crate::protobuf::built_in;
use avro::Avro;
use json_schema::JsonSchema;
use limits::Strictness;
use protobuf::Protobuf;

/// The format of a schema.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SchemaType {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers: `.proto` text, or a base64 `FileDescriptorProto`.
    Protobuf,
    /// JSON Schema, from draft 4 to 2020-12.
    Json,
}

impl SchemaType {
    /// Its name in the REST API.
    pub fn keyword(self) -> &'static str {
        match self {
            SchemaType::Avro => "AVRO",
            SchemaType::Protobuf => "PROTOBUF",
            SchemaType::Json => "JSON",
        }
    }

    fn name(self) -> &'static str {
        match self {
            SchemaType::Avro => "Avro",
            SchemaType::Protobuf => "Protobuf",
            SchemaType::Json => "JSON",
        }
    }
}

/// A schema that another one references, directly or not. In a list, each comes before its dependants.
#[derive(Clone, Copy, Debug)]
pub struct Dependency<'a> {
    /// The name of the reference.
    pub name: &'a str,
    /// The referenced schema.
    pub text: &'a str,
}

impl Dependency<'_> {
    /// Whether it repeats a built-in Protobuf file, so that a schema means the same without this reference.
    pub fn is_built_in(&self) -> bool {
        let types = |text: &str| {
            Protobuf::parse(text, &[], Strictness::Stored).map(Protobuf::meaning_of_types)
        };
        // The other built-in files only declare options, or always come from a client's library.
        let source = built_in::source(&self.name.replace("/types/", "/type/"));
        built_in::is_file(self.name) && source.is_none_or(|it| types(&it) == types(self.text))
    }
}

/// Two texts that are equal for Protobuf schemas with the same meaning.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Meaning {
    /// Everything but the order.
    pub content: String,
    /// The order of messages, fields and constants, which `normalize=true` ignores.
    pub order: String,
}

/// Which of the parts that Karapace drops from a Protobuf schema are left out of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Omissions {
    /// Those that do not change how records are read.
    Harmless,
    /// Also custom JSON names, defaults, extension fields and Confluent's options.
    All,
}

/// A reason why one schema cannot read the data of another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Incompatibility {
    /// The field, such as `Order.items[].price` or `#/properties/price`. Empty for the schema as a whole.
    pub path: String,
    /// Plain words, which call the schemas "the reader" and "the writer".
    pub reason: String,
    /// Confluent's name of the kind, or one of `SCHEMA_TYPE_CHANGED`, `AMBIGUOUS_ALIAS` and `TOO_COMPLEX`.
    pub code: &'static str,
}

/// A valid schema with everything that it references.
pub struct ParsedSchema {
    model: Model,
    canonical: String,
}

enum Model {
    Avro(Avro),
    Protobuf(Protobuf),
    Json(JsonSchema),
}

impl ParsedSchema {
    /// Validates a new schema as Confluent's registry does: its defaults, names and references.
    ///
    /// # Errors
    /// If the schema is invalid or too large.
    pub fn parse(
        kind: SchemaType,
        text: &str,
        dependencies: &[Dependency<'_>],
    ) -> Result<ParsedSchema, String> {
        ParsedSchema::new(kind, text, dependencies, Strictness::New)
    }

    /// Parses a schema that a registry holds already, as leniently as possible.
    ///
    /// # Errors
    /// If the schema has no meaning, or is far too large.
    pub fn parse_stored(
        kind: SchemaType,
        text: &str,
        dependencies: &[Dependency<'_>],
    ) -> Result<ParsedSchema, String> {
        ParsedSchema::new(kind, text, dependencies, Strictness::Stored)
    }

    fn new(
        kind: SchemaType,
        text: &str,
        dependencies: &[Dependency<'_>],
        strictness: Strictness,
    ) -> Result<ParsedSchema, String> {
        let parse = || {
            strictness.check(dependencies.len(), REFERENCES_MAX, "references")?;
            let referenced: usize = dependencies.iter().map(|it| it.text.len()).sum();
            let check_size =
                |text: &str| strictness.check(referenced + text.len(), SCHEMA_BYTES_MAX, "bytes");
            check_size(text)?;
            let model = match kind {
                SchemaType::Avro => Model::Avro(Avro::parse(text, dependencies, strictness)?),
                SchemaType::Protobuf => {
                    Model::Protobuf(Protobuf::parse(text, dependencies, strictness)?)
                }
                SchemaType::Json => Model::Json(JsonSchema::parse(text, dependencies, strictness)?),
            };
            let canonical = match &model {
                Model::Avro(schema) => schema.canonical()?,
                Model::Protobuf(schema) => schema.canonical(),
                Model::Json(schema) => schema.canonical(),
            };
            check_size(&canonical)?;
            Ok(ParsedSchema { model, canonical })
        };
        parse().map_err(|error: String| format!("invalid {} schema: {error:.300}", kind.name()))
    }

    /// The text that Confluent's registry stores and returns. It is the same for inputs that differ only in layout.
    /// For Protobuf it is `.proto` text, also if the input was a descriptor.
    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    /// The text for `normalize=true`, which is also independent of any order and spelling that has no meaning.
    pub fn normalized(&self) -> String {
        match &self.model {
            // It nests exactly as deep as the canonical text, which `new` has checked.
            Model::Avro(schema) => schema
                .normalized()
                .unwrap_or_else(|_| self.canonical.clone()),
            Model::Protobuf(schema) => schema.normalized(),
            Model::Json(schema) => schema.normalized(),
        }
    }

    /// The text for `format=resolved`: an Avro schema that defines the referenced types too, and else the canonical one.
    ///
    /// # Errors
    /// If it nests too deeply.
    pub fn resolved(&self) -> Result<String, String> {
        match &self.model {
            Model::Avro(schema) => schema.resolved(false),
            Model::Protobuf(_) | Model::Json(_) => Ok(self.canonical.clone()),
        }
    }

    /// Both at once. Only an Avro schema has such a text.
    pub fn normalized_and_resolved(&self) -> Option<String> {
        match &self.model {
            Model::Avro(schema) => schema.resolved(true).ok(),
            Model::Protobuf(_) | Model::Json(_) => None,
        }
    }

    /// Whether it was given as a Protobuf descriptor.
    pub fn is_descriptor(&self) -> bool {
        matches!(&self.model, Model::Protobuf(schema) if schema.is_descriptor)
    }

    /// Only for Protobuf. For the other formats, the normalized text serves.
    pub fn meaning(&self) -> Option<Meaning> {
        match &self.model {
            Model::Protobuf(schema) => Some(schema.meaning()),
            Model::Avro(_) | Model::Json(_) => None,
        }
    }

    /// The meanings of the texts that the releases of Karapace store for a Protobuf schema.
    pub fn meanings_in_karapace(&self, omissions: Omissions) -> Vec<Meaning> {
        match &self.model {
            Model::Protobuf(schema) => schema.meanings_in_karapace(omissions),
            Model::Avro(_) | Model::Json(_) => Vec::new(),
        }
    }

    /// The text for `format=serialized`: a base64 `FileDescriptorProto`. Only Protobuf has one.
    pub fn serialized(&self) -> Option<String> {
        match &self.model {
            Model::Protobuf(schema) => Some(schema.serialized()),
            Model::Avro(_) | Model::Json(_) => None,
        }
    }

    /// Why data written with `writer` cannot be read with this schema; empty if it can. There are at most 20 reasons.
    /// A comparison that would take too long ends with the code `TOO_COMPLEX`.
    pub fn cannot_read(&self, writer: &ParsedSchema) -> Vec<Incompatibility> {
        match (&self.model, &writer.model) {
            (Model::Avro(reader), Model::Avro(writer)) => reader.cannot_read(writer),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => reader.cannot_read(writer),
            (Model::Json(reader), Model::Json(writer)) => reader.cannot_read(writer),
            _ => vec![Incompatibility {
                path: String::new(),
                reason: format!(
                    "the writer's schema type is {}, and the reader's is {}",
                    writer.kind().name(),
                    self.kind().name()
                ),
                code: "SCHEMA_TYPE_CHANGED",
            }],
        }
    }

    fn kind(&self) -> SchemaType {
        match self.model {
            Model::Avro(_) => SchemaType::Avro,
            Model::Protobuf(_) => SchemaType::Protobuf,
            Model::Json(_) => SchemaType::Json,
        }
    }
}

/// Says in which reference an error lies.
fn in_reference(dependency: &Dependency<'_>) -> impl Fn(String) -> String {
    move |error| format!("in the reference {:.80}: {error}", dependency.name)
}
