//! JSON Schemas in the shape in which Confluent's registry compares them.
//!
//! Each node has one concern. A schema with several, such as `type` and `enum`, becomes an `allOf` of them, and a list
//! of types becomes an `anyOf`. Keywords that the comparison ignores, such as `format` and `if`, are not kept.

mod load;
mod references;
mod rules;

use super::document::{Decimal, Json};
use std::collections::{BTreeMap, BTreeSet};

/// An index into `JsonSchema::nodes`.
type Id = usize;

pub struct JsonSchema {
    document: Json,
    nodes: Vec<Node>,
    root: Id,
}

impl JsonSchema {
    pub fn canonical(&self) -> String {
        self.document.to_string()
    }

    pub fn normalized(&self) -> String {
        self.document.sorted().to_string()
    }
}

struct Node {
    kind: Kind,
    has_default: bool,
    /// Kafka Connect has written its bytes with different types.
    is_connect_bytes: bool,
}

enum Kind {
    Anything,
    Nothing,
    Null,
    Boolean,
    Number(Box<Number>),
    String(Text),
    Array(Box<Array>),
    Object(Box<Object>),
    /// With the values as sorted JSON text.
    Enum(BTreeSet<String>),
    Const(String),
    Not(Id),
    Conditional,
    /// Without duplicates.
    Combined(Combinator, Vec<Id>),
    /// After loading, the target is no reference.
    Reference(Id),
    /// The URI of a schema that is not at hand: a meta-schema, or one that another registry has fetched.
    External(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Combinator {
    All,
    Any,
    One,
}

impl Combinator {
    fn keyword(self) -> &'static str {
        match self {
            Combinator::All => "allOf",
            Combinator::Any => "anyOf",
            Combinator::One => "oneOf",
        }
    }
}

#[derive(Clone, Copy)]
struct Range {
    min: Option<f64>,
    max: Option<f64>,
}

struct Number {
    is_integer: bool,
    inclusive: Range,
    exclusive: Range,
    multiple_of: Option<Decimal>,
}

struct Text {
    length: Range,
    pattern: Option<String>,
}

struct Array {
    /// The schema of all items.
    items: Option<Id>,
    /// The schemas of the first items.
    tuple: Vec<Id>,
    others: Others,
    length: Range,
    contains: Range,
    is_unique: bool,
}

struct Object {
    properties: BTreeMap<String, Id>,
    patterns: Vec<(String, Id)>,
    others: Others,
    required: BTreeSet<String>,
    size: Range,
    dependent_names: BTreeMap<String, BTreeSet<String>>,
    dependent_schemas: BTreeMap<String, Id>,
}

/// What holds for the properties or items that a schema does not list.
#[derive(Clone, Copy)]
struct Others {
    additional: Allowed,
    unevaluated: Allowed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Allowed {
    All,
    Only(Id),
    None,
}

impl Others {
    fn allowed(self) -> Allowed {
        match self.additional {
            Allowed::All => self.unevaluated,
            additional => additional,
        }
    }
}
