//! The parser's lenient mode, for decoding and encoding records.
//!
//! It accepts what any Avro library may have written data with. Unlike in a stored schema, a name may be defined again
//! and then means the new type, aliases are ignored, and a default is a string with its exact JSON text.

use super::{Id, Name};
use crate::compatibility::document::Json;
use crate::json;
use crate::limits::{ELEMENTS_MAX, NESTED_TYPES_MAX};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;

/// The attributes of a named type that affect its encoding.
const ENCODING_ATTRIBUTES: &str = "type fields symbols size logicalType precision scale";

/// What the parser collects in this mode.
#[derive(Default)]
pub struct Lenient {
    /// Types and symbols.
    pub elements: usize,
    /// For each `Kind::Undefined`, the full names that it may mean, in order of preference.
    pub forward: BTreeMap<Id, [String; 2]>,
    /// By full name, a text that is equal for equal definitions. Collected only if it starts as `Some`.
    pub definitions: Option<BTreeMap<String, String>>,
    /// See [`NESTED_TYPES_MAX`].
    pub nested_types: usize,
}

impl Lenient {
    pub(super) fn count(&mut self, enclosing_records: usize) -> Result<(), String> {
        self.elements += 1;
        self.nested_types += enclosing_records;
        match self.elements > ELEMENTS_MAX || self.nested_types > NESTED_TYPES_MAX {
            true => Err("the schema has too many types and fields".into()),
            false => Ok(()),
        }
    }

    pub(super) fn define(&mut self, name: &Name, schema: &Json) {
        if let Some(definitions) = &mut self.definitions {
            let text = |name| schema.get(name).unwrap_or(&Json::Null).to_string() + ",";
            let attributes = ENCODING_ATTRIBUTES.split(' ').map(text);
            definitions.insert(name.0.clone(), attributes.collect());
        }
    }
}

/// Standard JSON with comments.
pub(super) fn document(text: &str) -> Result<Json, String> {
    let tree = serde_json::from_str(&json::without_comments(text));
    tree.map(|Tree(it)| it).map_err(|error| error.to_string())
}

struct Tree(Json);

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Tree, D::Error> {
        from.deserialize_any(TreeVisitor).map(Tree)
    }
}

struct TreeVisitor;

macro_rules! visit_leaves {
    ($($method:ident($($leaf:ident: $type:ty)?) => $json:expr;)*) => {
        $(fn $method<E>(self $(, $leaf: $type)?) -> Result<Json, E> {
            Ok($json)
        })*
    };
}

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    visit_leaves! {
        visit_unit() => Json::Null;
        visit_bool(value: bool) => Json::Bool(value);
        visit_i64(number: i64) => Json::Number(number.to_string());
        visit_u64(number: u64) => Json::Number(number.to_string());
        visit_f64(number: f64) => Json::float(number);
        visit_str(text: &str) => text.into();
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(Tree(item)) = from.next_element()? {
            items.push(item);
        }
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Json, A::Error> {
        let mut members = Vec::new();
        while let Some(name) = from.next_key::<String>()? {
            let value = match name.as_str() {
                "default" => Json::String(json::compact(from.next_value::<&RawValue>()?)),
                _ => from.next_value::<Tree>()?.0,
            };
            members.push((name, value));
        }
        Ok(Json::object(members))
    }
}
