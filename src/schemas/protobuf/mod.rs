//! Protobuf schemas, from `.proto` text or a base64 `FileDescriptorProto`, and the messages in them.

pub mod built_in;
mod read;
mod reduce;
mod write;

pub(crate) use reduce::{camel_case, qualify};

use crate::json::{Budget, Mismatch};
use crate::schema::Source;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor, ReflectMessage};
use protox::file::File;
use reduce::{Reducer, declared_name};
use std::collections::BTreeSet;

pub use read::decode;
pub use write::encode;

/// Files in this folder always come from the library, whose JSON for them relies on their shape.
const WELL_KNOWN_FOLDER: &str = "google/protobuf/";
/// What a well-known file counts against the elements of a schema.
const WELL_KNOWN_ELEMENTS: usize = 200;
/// The member for fields that the schema lacks, as base64.
const UNKNOWN_FIELDS: &str = "@unknown";
const ANY: &str = "google.protobuf.Any";
const VALUE: &str = "google.protobuf.Value";
const NULL_VALUE: &str = "google.protobuf.NullValue";

pub struct Protobuf {
    file: FileDescriptor,
    /// The full names of the entries of `map<K, V>` fields, which the schema's text does not list.
    implied: BTreeSet<String>,
    pub elements: usize,
}

impl Protobuf {
    /// Compiles the last source, which may import those before it.
    pub fn compile(sources: &[Source]) -> Result<Protobuf, String> {
        let mut compiler = Compiler::default();
        for source in sources
            .iter()
            .filter(|it| !it.name.starts_with(WELL_KNOWN_FOLDER))
        {
            compiler.add(&source.name, &source.text)?;
        }
        let file = sources
            .last()
            .and_then(|root| compiler.pool.get_file_by_name(&root.name));
        Ok(Protobuf {
            file: file.ok_or("the schema has no file")?,
            implied: compiler.implied,
            elements: compiler.reducer.elements,
        })
    }

    /// The message that Confluent's indexes lead to. They count the messages that the schema lists.
    pub fn message_at(&self, path: &[usize]) -> Result<MessageDescriptor, Mismatch> {
        let found = self.follow(path, |outer, index| self.declared(outer).nth(index));
        let found = found.or_else(|| self.message_counting_entries(path));
        found.ok_or_else(|| {
            Mismatch::new(format!("the schema has no message at the indexes {path:?}"))
        })
    }

    /// The same by Python's serializer, which counts the entries of maps whatever the form of the schema.
    pub fn message_counting_entries(&self, path: &[usize]) -> Option<MessageDescriptor> {
        self.follow(path, |outer, index| outer.child_messages().nth(index))
    }

    fn follow(
        &self,
        path: &[usize],
        nested: impl Fn(&MessageDescriptor, usize) -> Option<MessageDescriptor>,
    ) -> Option<MessageDescriptor> {
        let (first, rest) = path.split_first()?;
        let outer = self.file.messages().nth(*first)?;
        let found = rest
            .iter()
            .try_fold(outer, |outer, index| nested(&outer, *index));
        found.filter(|it| !it.is_map_entry())
    }

    fn declared(&self, outer: &MessageDescriptor) -> impl Iterator<Item = MessageDescriptor> {
        outer
            .child_messages()
            .filter(|it| !self.implied.contains(it.full_name()))
    }

    /// The message with this full name or end of one, or the first; and its indexes.
    pub fn message_named(
        &self,
        name: Option<&str>,
    ) -> Result<(MessageDescriptor, Vec<usize>), Mismatch> {
        let Some(name) = name else {
            return Ok((self.message_at(&[0])?, vec![0]));
        };
        let mut all: Vec<_> = self
            .file
            .messages()
            .enumerate()
            .map(|(index, it)| (it, vec![index]))
            .collect();
        let mut next = 0;
        while let Some((outer, path)) = all.get(next).cloned() {
            let nested = self
                .declared(&outer)
                .enumerate()
                .filter(|(_, it)| !it.is_map_entry());
            all.extend(nested.map(|(index, it)| (it, [&path[..], &[index]].concat())));
            next += 1;
        }
        let suffix = format!(".{name}");
        let exact = all.iter().find(|(it, _)| it.full_name() == name);
        let found = exact.or_else(|| all.iter().find(|(it, _)| it.full_name().ends_with(&suffix)));
        found.cloned().ok_or_else(|| {
            let names: Vec<&str> = all.iter().take(10).map(|(it, _)| it.full_name()).collect();
            Mismatch::new(format!(
                "the schema has no message {name:.80}, but {}",
                names.join(", ")
            ))
        })
    }
}

/// Whether it is a well-known type whose JSON is not an object of its fields.
fn has_special_json(message: &MessageDescriptor) -> bool {
    let file = message.parent_file();
    matches!(
        file.name().strip_prefix(WELL_KNOWN_FOLDER),
        Some(
            "any.proto"
                | "duration.proto"
                | "field_mask.proto"
                | "struct.proto"
                | "timestamp.proto"
                | "wrappers.proto"
        )
    )
}

/// The type of the content of an `Any`, if the schema has it or it is well known.
fn type_of_any(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    let name = url.rsplit('/').next()?;
    let well_known = || {
        DescriptorPool::global()
            .get_message_by_name(name)
            .filter(has_special_json)
    };
    any.parent_pool()
        .get_message_by_name(name)
        .or_else(well_known)
}

/// Whether a message with special JSON stands for its only field: a wrapper, a `Struct` or a `ListValue`.
fn is_transparent(message: &MessageDescriptor) -> bool {
    message.fields().len() == 1 && message.name() != "FieldMask"
}

/// The names of the files that a schema imports.
pub fn imports(name: &str, text: &str) -> Result<Vec<String>, String> {
    Ok(parse(name, text)?.dependency)
}

fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    let Ok(bytes) = STANDARD.decode(text.trim()) else {
        let file = File::from_source(name, &reduce::source(text)?);
        // Only the debug form has the line and the column.
        return file.map(Into::into).map_err(|error| format!("{error:?}"));
    };
    let descriptor = FileDescriptorProto::default().descriptor();
    read::check(&descriptor, &bytes, &mut Budget::new(), 0).map_err(|error| error.to_string())?;
    FileDescriptorProto::decode(&bytes[..]).map_err(|error| error.to_string())
}

#[derive(Default)]
struct Compiler {
    pool: DescriptorPool,
    reducer: Reducer,
    implied: BTreeSet<String>,
}

impl Compiler {
    fn add(&mut self, name: &str, text: &str) -> Result<(), String> {
        if self.pool.get_file_by_name(name).is_some() {
            return Ok(());
        }
        let parsed = parse(name, text)?;
        for import in &parsed.dependency {
            self.add_built_in(import)?;
        }
        let mut file = self.reducer.file(&parsed)?;
        if !built_in::is_package(file.package()) {
            self.add_unimported(&file.message_type)?;
        }
        file.name = Some(name.to_owned());
        if STANDARD.decode(text.trim()).is_err() {
            self.add_implied(parsed.package(), &parsed.message_type);
        }
        // Every file sees all earlier ones. That makes public imports needless, which the library follows in
        // exponential time, and an import that only defines options may be missing.
        file.dependency = self.pool.files().map(|it| it.name().to_owned()).collect();
        self.pool
            .add_file_descriptor_proto(file)
            .map_err(|error| error.to_string())
    }

    /// The parser of text sets `map_entry` only in the messages that it makes up.
    fn add_implied(&mut self, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let name = reduce::qualify(scope, message.name());
            self.add_implied(&name, &message.nested_type);
            if message.options.as_ref().is_some_and(|it| it.map_entry()) {
                self.implied.insert(name);
            }
        }
    }

    /// Confluent's registry accepts a built-in type without its import.
    fn add_unimported(&mut self, messages: &[DescriptorProto]) -> Result<(), String> {
        for message in messages {
            self.add_unimported(&message.nested_type)?;
            for field in &message.field {
                let name = field.type_name().trim_start_matches('.');
                if let Some(file) = built_in::file_of(name)
                    && self.pool.get_message_by_name(name).is_none()
                    && self.pool.get_enum_by_name(name).is_none()
                {
                    self.add_built_in(&file)?;
                }
            }
        }
        Ok(())
    }

    fn add_built_in(&mut self, name: &str) -> Result<(), String> {
        if let Some(text) = built_in::source(name) {
            return self.add(name, &text);
        }
        if self.pool.get_file_by_name(name).is_none()
            && let Some(file) = DescriptorPool::global().get_file_by_name(name)
        {
            for import in file.dependencies() {
                self.add_built_in(import.name())?;
            }
            self.reducer.elements += WELL_KNOWN_ELEMENTS;
            let added = self
                .pool
                .add_file_descriptor_proto(file.file_descriptor_proto().clone());
            added.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
