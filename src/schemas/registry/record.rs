//! What the registry and the reader of its topic both parse of a record: the key, and a schema's references.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The key of a record in a registry's topic, with its fields in Confluent's order.
#[derive(Serialize, Deserialize)]
pub struct KeyFields<'a, Magic = i32> {
    /// Such as `SCHEMA` or `CONFIG`.
    #[serde(borrow)]
    pub keytype: Cow<'a, str>,
    /// `None` for the whole registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<Cow<'a, str>>,
    /// Only a `SCHEMA` key has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    /// The version of the key's format. Decoding ignores it.
    #[serde(default)]
    pub magic: Magic,
    /// The offset that Redpanda's writer expected. Its writers race without a condition.
    #[serde(skip_serializing)]
    pub seq: Option<i64>,
}

impl<Magic> KeyFields<'_, Magic> {
    /// Whether the record lost such a race. A tombstone counts at any offset.
    pub fn is_void(&self, offset: i64, value: Option<&[u8]>) -> bool {
        value.is_some() && self.seq.is_some_and(|seq| seq != offset)
    }
}

/// A schema that another one imports.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Reference {
    /// What the importing schema calls it.
    pub name: String,
    /// Its subject.
    pub subject: String,
    /// Its version in that subject.
    pub version: i32,
}
