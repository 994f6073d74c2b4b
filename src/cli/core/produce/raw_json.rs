//! JSON values that stay text, so that numbers of any size and precision reach a record unchanged.

use serde_core::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;

/// The members of an object, in input order. The last value of a repeated name wins.
pub(super) struct Object<'a>(pub(super) Vec<(String, &'a RawValue)>);

impl<'a> Object<'a> {
    pub(super) fn get(&self, name: &str) -> Option<&'a RawValue> {
        let member = self.0.iter().find(|(key, _)| key == name);
        member.map(|(_, value)| *value)
    }
}

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Object(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Object<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            match self.0.iter_mut().find(|(key, _)| *key == name) {
                Some(member) => member.1 = value,
                None => self.0.push((name, value)),
            }
        }
        Ok(self)
    }
}

/// The value as a `T`, if it is one.
pub(super) fn parse<'a, T: Deserialize<'a>>(value: &'a RawValue) -> Option<T> {
    serde_json::from_str(value.get()).ok()
}

pub(super) fn is_null(value: &RawValue) -> bool {
    value.get() == "null"
}

pub(super) fn is_string(value: &RawValue) -> bool {
    value.get().starts_with('"')
}

/// The content of a string, `None` for null, and compact JSON for anything else.
pub(super) fn bytes(value: &RawValue) -> Result<Option<Vec<u8>>, String> {
    let text = if is_null(value) || is_string(value) {
        serde_json::from_str(value.get())
    } else {
        compact(value.get()).map(Some)
    };
    text.map(|text| text.map(String::into_bytes))
        .map_err(|error| format!("invalid string: {error}"))
}

/// Drops whitespace and needless escapes from valid JSON, so that a key's partition does not depend on its formatting.
fn compact(mut json: &str) -> serde_json::Result<String> {
    let mut text = String::with_capacity(json.len());
    loop {
        let (tokens, rest) = json.split_at(json.find('"').unwrap_or(json.len()));
        text.extend(tokens.split_ascii_whitespace());
        let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        let Some(string) = strings.next() else {
            return Ok(text);
        };
        text.push_str(&serde_json::to_string(&string?)?);
        json = &rest[strings.byte_offset()..];
    }
}
