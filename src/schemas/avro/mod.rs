//! Avro schemas, as a compact tree that `read` and `write` walk.
//!
//! The registry's parser reads them, in its lenient mode.

mod compile;
mod logical;
mod read;
mod write;

use crate::compatibility::avro::{self as parsed, Lenient};
use crate::limits::ELEMENTS_MAX;
use logical::Logical;
use std::collections::BTreeMap;

pub struct Avro {
    root: Type,
    /// The records, enums and fixed types, with their full names.
    named: Vec<(String, Type)>,
    pub elements: usize,
}

enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum(Vec<String>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Record(Vec<Field>),
    /// An index into `Avro::named`.
    Named(usize),
    Logical(Logical, Box<Type>),
}

struct Field {
    name: String,
    kind: Type,
    /// JSON, with bytes as the Avro specification writes them.
    default: Option<String>,
}

impl Avro {
    /// Whether the schema is `"bytes"`, for which Confluent's serializers write no length.
    pub fn is_bytes(&self) -> bool {
        match &self.root {
            Type::Logical(_, base) => matches!(**base, Type::Bytes),
            root => matches!(root, Type::Bytes),
        }
    }

    /// What Avro's JSON encoding calls a branch of a union.
    fn name_of<'a>(&'a self, kind: &'a Type) -> &'a str {
        match kind {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int => "int",
            Type::Long => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::Bytes => "bytes",
            Type::String => "string",
            Type::Fixed(_) => "fixed",
            Type::Enum(_) => "enum",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Union(_) => "union",
            Type::Record(_) => "record",
            Type::Named(index) => &self.named[*index].0,
            Type::Logical(_, base) => self.name_of(base),
        }
    }

    fn resolve<'a>(&'a self, kind: &'a Type) -> &'a Type {
        match kind {
            Type::Named(index) => &self.named[*index].1,
            _ => kind,
        }
    }
}

/// Whether a value alone does not tell its branch.
fn is_ambiguous(branches: &[Type]) -> bool {
    let mut others = branches.iter().filter(|kind| !matches!(kind, Type::Null));
    others.nth(1).is_some()
}

/// The types that one file defines, and those that it may need from others.
#[derive(Default)]
pub struct Outline {
    /// By full name, a text that is equal for equal definitions.
    pub definitions: BTreeMap<String, String>,
    forward: Vec<[String; 2]>,
    elements: usize,
}

impl Outline {
    /// Empty if the schema is invalid.
    pub fn of(text: &str) -> Outline {
        let mut lenient = Lenient {
            definitions: Some(BTreeMap::new()),
            ..Lenient::default()
        };
        if parsed::Avro::parse_lenient(&[text], &mut lenient).is_err() {
            return Outline::default();
        }
        Outline {
            definitions: lenient.definitions.unwrap_or_default(),
            forward: lenient.forward.into_values().collect(),
            elements: lenient.elements,
        }
    }
}

/// The full names that the first reference to an undefined type may mean. `None` also if the files are too large.
pub fn first_undefined(files: &[Outline]) -> Option<&[String; 2]> {
    let elements: usize = files.iter().map(|it| it.elements).sum();
    let is_defined = |name: &String| files.iter().any(|it| it.definitions.contains_key(name));
    let mut references = files.iter().flat_map(|it| &it.forward);
    let undefined = references.find(|names| !names.iter().any(is_defined));
    undefined.filter(|_| elements <= ELEMENTS_MAX)
}
