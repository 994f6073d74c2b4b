//! Avro schemas as Java's Avro 1.12 understands them.

mod lenient;
mod parse;
mod rules;
mod text;

use super::document::Json;
use millstream_formats::internal::ColdSort;

pub use lenient::Lenient;
pub use parse::check_distinct;

/// An index into `Avro::types`. Every use of a named type has the same one.
pub type Id = usize;
/// The attributes that the specification does not define, in input order.
type Properties = Vec<(String, Json)>;

const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];

pub struct Avro {
    pub types: Vec<Type>,
    pub root: Id,
    /// The roots of the references, which the text only names.
    referenced: Vec<Id>,
}

pub struct Type {
    pub kind: Kind,
    /// Records, enums and fixed types have one.
    naming: Option<Naming>,
    properties: Properties,
}

pub enum Kind {
    Primitive(&'static str),
    Array(Id),
    Map(Id),
    Union(Vec<Id>),
    Record(Record),
    Enum(Enum),
    Fixed(usize),
    /// Used before its definition. Only the lenient mode leaves any.
    Undefined,
}

struct Naming {
    name: Name,
    doc: Option<String>,
    aliases: Vec<Name>,
}

/// A full name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Name(String);

pub struct Record {
    is_error: bool,
    pub fields: Vec<Field>,
    /// Indexes of the fields, sorted by their names.
    by_name: Vec<usize>,
}

pub struct Field {
    pub name: String,
    pub type_id: Id,
    doc: Option<String>,
    pub default: Option<Json>,
    /// Unless it is ascending.
    order: Option<String>,
    aliases: Vec<String>,
    properties: Properties,
}

pub struct Enum {
    pub symbols: Vec<String>,
    default: Option<String>,
}

impl Type {
    fn keyword(&self) -> &'static str {
        match &self.kind {
            Kind::Primitive(name) => name,
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Record(record) if record.is_error => "error",
            Kind::Record(_) | Kind::Undefined => "record",
            Kind::Enum(_) => "enum",
            Kind::Fixed(_) => "fixed",
        }
    }

    pub fn is_named(&self) -> bool {
        self.naming.is_some()
    }

    pub fn property(&self, name: &str) -> Option<&Json> {
        let found = self.properties.iter().find(|(it, _)| it == name);
        found.map(|(_, value)| value)
    }

    /// Its full name, or else its keyword.
    pub fn name(&self) -> &str {
        self.naming.as_ref().map_or(self.keyword(), |it| &it.name.0)
    }
}

impl Record {
    fn new(fields: Vec<Field>, is_error: bool) -> Record {
        let mut by_name: Vec<usize> = (0..fields.len()).collect();
        by_name.cold_sort_by_key(|index| &fields[*index].name);
        Record {
            is_error,
            fields,
            by_name,
        }
    }

    fn field(&self, name: &str) -> Option<&Field> {
        let by_name = |index: &usize| self.fields[*index].name.as_str().cmp(name);
        let found = self.by_name.binary_search_by(by_name).ok()?;
        Some(&self.fields[self.by_name[found]])
    }
}

impl Name {
    fn new(name: &str, namespace: &str) -> Name {
        Name(match name.rsplit_once('.').unwrap_or((namespace, name)) {
            ("", simple) => simple.to_owned(),
            (namespace, simple) => format!("{namespace}.{simple}"),
        })
    }

    fn namespace(&self) -> &str {
        self.0.rsplit_once('.').map_or("", |(it, _)| it)
    }

    fn simple(&self) -> &str {
        self.0.rsplit_once('.').map_or(&self.0, |(_, it)| it)
    }
}
