//! A compiled schema of any type, and schemas from text and files.

use crate::avro::Avro;
use crate::compatibility::SchemaType;
use crate::limits::SCHEMA_BYTES_MAX;
use crate::protobuf::Protobuf;
use crate::{files, json};
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;

/// What messages call the schema that references the others.
pub(crate) const ROOT_NAME: &str = "schema";
/// Bytes of a JSON Schema that count as one element.
const JSON_BYTES_PER_ELEMENT: usize = 256;
/// Members that tell a JSON Schema from an Avro schema.
const JSON_KEYWORDS: &str = "$schema $id $ref properties required allOf anyOf oneOf enum const pattern minLength \
                             maxLength minItems maxItems uniqueItems prefixItems";

/// The text of a schema, and the name by which another one references it.
#[derive(Clone)]
pub(crate) struct Source {
    pub name: String,
    pub text: String,
}

/// An Avro, Protobuf or JSON schema with everything that it references.
pub struct Schema(pub(crate) Compiled);

pub(crate) enum Compiled {
    Avro(Arc<Avro>),
    Protobuf(Protobuf),
    Json(Vec<Source>),
}

impl Schema {
    /// Compiles a schema without references, whose type is told from its text. It opens no file.
    ///
    /// # Errors
    /// If the schema is invalid or too large.
    pub fn from_text(text: &str) -> Result<Schema, String> {
        check_size(text.len())?;
        let text = text.trim_start_matches('\u{feff}').to_owned();
        let name = ROOT_NAME.to_owned();
        Schema::compile(guess_type(&text), vec![Source { name, text }])
    }

    /// Compiles a file with the files that it takes types from.
    ///
    /// # Errors
    /// If a file cannot be read, or the schema is invalid or too large.
    pub fn from_file(path: &Path) -> Result<Schema, String> {
        let compiled = files::load(path).and_then(|(it, sources)| Schema::compile(it, sources));
        compiled.map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Each source may reference those before it. The last is the schema itself.
    pub(crate) fn compile(
        schema_type: SchemaType,
        mut sources: Vec<Source>,
    ) -> Result<Schema, String> {
        check_size(sources.iter().map(|source| source.text.len()).sum())?;
        let (name, compiled) = match schema_type {
            SchemaType::Avro => (
                "Avro",
                Avro::compile(&sources).map(Arc::new).map(Compiled::Avro),
            ),
            SchemaType::Protobuf => (
                "Protobuf",
                Protobuf::compile(&sources).map(Compiled::Protobuf),
            ),
            SchemaType::Json => {
                for source in &mut sources {
                    source.text = json::without_comments(&source.text);
                }
                let checked = sources
                    .iter()
                    .try_for_each(|it| json::parse(it.text.as_bytes()).map(drop));
                (
                    "JSON",
                    checked
                        .map(|()| Compiled::Json(sources))
                        .map_err(|error| error.to_string()),
                )
            }
        };
        compiled
            .map(Schema)
            .map_err(|error| format!("invalid {name} schema: {error:.300}"))
    }

    /// Checks that a message type can be chosen in it.
    ///
    /// # Errors
    /// If it has no such message, or is no Protobuf schema.
    pub fn check_message(&self, name: Option<&str>) -> Result<(), String> {
        match (&self.0, name) {
            (Compiled::Protobuf(it), _) => it
                .message_named(name)
                .map(drop)
                .map_err(|error| error.to_string()),
            (_, Some(_)) => Err("only a Protobuf schema has messages to choose from".into()),
            (_, None) => Ok(()),
        }
    }

    /// A measure of its memory.
    pub(crate) fn elements(&self) -> usize {
        match &self.0 {
            Compiled::Avro(it) => it.elements,
            Compiled::Protobuf(it) => it.elements,
            Compiled::Json(sources) => sources
                .iter()
                .map(|it| it.text.len() / JSON_BYTES_PER_ELEMENT)
                .sum(),
        }
    }
}

pub(crate) fn check_size(bytes: usize) -> Result<(), String> {
    match bytes > SCHEMA_BYTES_MAX {
        true => Err(format!(
            "the schema is larger than {} MiB",
            SCHEMA_BYTES_MAX >> 20
        )),
        false => Ok(()),
    }
}

pub(crate) fn guess_type(text: &str) -> SchemaType {
    let text = json::without_comments(text);
    if !text.trim_start().starts_with(['{', '[', '"']) {
        return SchemaType::Protobuf;
    }
    match json::tree(&text) {
        Ok(tree) if is_json_schema(&tree) => SchemaType::Json,
        Ok(_) => SchemaType::Avro,
        Err(_) => guess_type_of_malformed(&text),
    }
}

/// By the first quoted word that only one format has, so that the right parser reports the error.
fn guess_type_of_malformed(text: &str) -> SchemaType {
    let type_of = |word: &str| match word {
        "enum" => None,
        "record" | "fields" | "symbols" | "fixed" | "map" | "namespace" => Some(SchemaType::Avro),
        "object" | "number" | "integer" => Some(SchemaType::Json),
        _ => (JSON_KEYWORDS.split(' ').any(|it| it == word)).then_some(SchemaType::Json),
    };
    let mut words = text.split(['"', '\'', '\u{201c}', '\u{201d}']);
    words.find_map(type_of).unwrap_or(SchemaType::Avro)
}

fn is_json_schema(schema: &Value) -> bool {
    match schema["type"].as_str() {
        Some("record" | "enum" | "fixed" | "map") => false,
        Some("object" | "number" | "integer") => true,
        Some("array") if is_json_schema(&schema["items"]) => true,
        _ => JSON_KEYWORDS.split(' ').any(|it| schema.get(it).is_some()),
    }
}
