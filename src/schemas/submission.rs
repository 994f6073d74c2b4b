//! A schema file in the form in which Confluent's serializers would register it.
//!
//! Avro's generated classes define every type themselves, so the types of neighbouring files are inlined. Protobuf and
//! JSON Schema keep their imports, each of which becomes a subject with the name of its file, unless registries have
//! that file built in.

use crate::compatibility::{Dependency, ParsedSchema, SchemaType};
use crate::protobuf::built_in;
use crate::schema::Source;
use crate::{files, json};
use std::collections::BTreeMap;
use std::path::Path;

/// A file and its imports.
pub struct Submission {
    /// The type of all of them.
    pub schema_type: SchemaType,
    /// By the name of its file. Each comes before those that import it.
    pub imports: Vec<(String, SchemaText)>,
    /// The file itself.
    pub root: SchemaText,
}

/// One schema of a [`Submission`].
pub struct SchemaText {
    /// Without the comments that its format does not allow.
    pub text: String,
    /// By the name of each reference, its index in [`Submission::imports`].
    pub references: BTreeMap<String, usize>,
}

impl Submission {
    /// Reads a file, and with `has_imports` those that it takes types from.
    ///
    /// # Errors
    /// If a file cannot be read or is empty, or files import each other.
    pub fn read(
        path: &Path,
        schema_type: Option<SchemaType>,
        has_imports: bool,
    ) -> Result<Submission, String> {
        let read = || {
            let (schema_type, root) = files::load_alone(path, schema_type)?;
            if json::without_comments(&root.text).trim().is_empty() {
                return Err("the file is empty, or has only comments".into());
            }
            let mut sources = match has_imports {
                true => files::with_neighbours(path, schema_type, root)?,
                false => vec![root],
            };
            if schema_type == SchemaType::Protobuf {
                sources.retain(|it| !built_in::is_file(&it.name));
                sources.iter().try_for_each(check_strings)?;
            } else {
                (sources.iter_mut()).for_each(|it| it.text = json::without_comments(&it.text));
            }
            let mut imports = match schema_type {
                SchemaType::Avro => vec![(String::new(), inline(sources)?)],
                _ => link(schema_type, &sources)?,
            };
            let (_, root) = imports.pop().expect("the file itself is the last");
            Ok(Submission {
                schema_type,
                imports,
                root,
            })
        };
        read().map_err(|error: String| format!("{}: {error}", path.display()))
    }
}

/// Decoding tolerates `.proto` strings in another encoding, but a registry would store them damaged.
fn check_strings(source: &Source) -> Result<(), String> {
    let is_damaged = |text: &str| text.contains(char::REPLACEMENT_CHARACTER);
    let parse = || ParsedSchema::parse_stored(SchemaType::Protobuf, &source.text, &[]);
    match is_damaged(&source.text) && parse().is_ok_and(|it| is_damaged(it.canonical())) {
        true => Err(format!("{} has a string that is not UTF-8", source.name)),
        false => Ok(()),
    }
}

fn inline(mut sources: Vec<Source>) -> Result<SchemaText, String> {
    let mut text = sources.pop().expect("the file itself is the last").text;
    if !sources.is_empty() {
        let neighbours = sources.iter().map(|it| Dependency {
            name: &it.name,
            text: &it.text,
        });
        let neighbours: Vec<Dependency<'_>> = neighbours.collect();
        text = ParsedSchema::parse(SchemaType::Avro, &text, &neighbours)?.resolved()?;
    }
    let references = BTreeMap::new();
    Ok(SchemaText { text, references })
}

fn link(schema_type: SchemaType, sources: &[Source]) -> Result<Vec<(String, SchemaText)>, String> {
    let mut linked = Vec::new();
    for (own, source) in sources.iter().enumerate() {
        let mut references = BTreeMap::new();
        let imports = match sources.len() {
            1 => Vec::new(),
            _ => files::imports(schema_type, source)?,
        };
        for (name, file) in imports {
            match sources.iter().position(|it| it.name == file) {
                Some(index) if index < own => drop(references.insert(name, index)),
                Some(index) if index > own => {
                    return Err(format!(
                        "{} and {file} import each other, which a registry cannot store",
                        source.name
                    ));
                }
                _ => {}
            }
        }
        let text = source.text.clone();
        linked.push((source.name.clone(), SchemaText { text, references }));
    }
    Ok(linked)
}
