//! Bounded JSON output, JSON input whose numbers stay text, and errors that name a field.

use crate::limits::{DEPTH_MAX, SCHEMA_BYTES_MAX, TEXT_BYTES_MAX, VALUES_MAX};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde::Serialize;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::{fmt, io};

/// Steps of a path that a message shows.
const PATH_STEPS_MAX: usize = 12;

pub type Result<T> = std::result::Result<T, Mismatch>;

/// Where and why a value does not fit its schema.
#[derive(Debug)]
pub struct Mismatch {
    /// The innermost step first.
    path: Vec<String>,
    reason: String,
}

impl Mismatch {
    pub fn new(reason: impl fmt::Display) -> Mismatch {
        Mismatch {
            path: Vec::new(),
            reason: reason.to_string(),
        }
    }

    pub fn expected(what: &str, found: &RawValue) -> Mismatch {
        Mismatch::new(format!("expected {what}, found {:.40}", found.get()))
    }

    pub fn in_field(mut self, name: &str) -> Mismatch {
        self.path.push(format!(".{name:.80}"));
        self
    }

    pub fn in_item(mut self, index: usize) -> Mismatch {
        self.path.push(format!("[{index}]"));
        self
    }

    /// Of the failures of two alternatives, the one that got further.
    pub fn or_deeper(self, other: Mismatch) -> Mismatch {
        if other.path.len() > self.path.len() {
            other
        } else {
            self
        }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            let steps = self.path.iter().rev().take(PATH_STEPS_MAX);
            let path: String = steps.map(String::as_str).collect();
            let rest = if self.path.len() > PATH_STEPS_MAX {
                "..."
            } else {
                ""
            };
            write!(f, "field {}{rest}: ", path.trim_start_matches('.'))?;
        }
        write!(f, "{:.300}", self.reason)
    }
}

/// The work that one payload may still cause.
pub struct Budget(usize);

impl Budget {
    pub fn new() -> Budget {
        Budget(VALUES_MAX)
    }

    /// Pays for `values` at a level of nesting. Once the values are spent, every call fails.
    pub fn spend(&mut self, values: usize, depth: usize) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err(Mismatch::new(format!(
                "nested deeper than {DEPTH_MAX} levels"
            )));
        }
        self.0 = self.0.saturating_sub(values);
        match self.is_spent() {
            true => Err(Mismatch::new(format!("more than {VALUES_MAX} values"))),
            false => Ok(()),
        }
    }

    pub fn is_spent(&self) -> bool {
        self.0 == 0
    }
}

/// Compact JSON of at most `TEXT_BYTES_MAX`.
#[derive(Default)]
pub struct Output(Vec<u8>);

impl Output {
    pub fn raw(&mut self, text: &str) -> Result<()> {
        io::Write::write_all(self, text.as_bytes()).map_err(Mismatch::new)
    }

    pub fn value(&mut self, value: &(impl Serialize + ?Sized)) -> Result<()> {
        serde_json::to_writer(self, value).map_err(Mismatch::new)
    }

    /// Begins an item of an array.
    pub fn item(&mut self) -> Result<()> {
        match self.0.last() {
            Some(b'[' | b'{') => Ok(()),
            _ => self.raw(","),
        }
    }

    /// Begins a member of an object.
    pub fn member(&mut self, name: &str) -> Result<()> {
        self.item()?;
        self.value(name)?;
        self.raw(":")
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> Result<()> {
        self.value(&STANDARD.encode(bytes))
    }

    /// JSON has no numbers for NaN and the infinities, so they become strings.
    pub fn float<F: Serialize + Into<f64> + Copy>(&mut self, number: F) -> Result<()> {
        match non_finite(number.into()) {
            Some(name) => self.value(name),
            None => self.value(&number),
        }
    }

    pub fn finish(self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > TEXT_BYTES_MAX {
            let message = format!("more than {} MiB of JSON", TEXT_BYTES_MAX >> 20);
            return Err(io::Error::other(message));
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub fn non_finite(number: f64) -> Option<&'static str> {
    match number {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => number.is_nan().then_some("NaN"),
    }
}

pub fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Checks the syntax, without recursion.
pub fn parse(bytes: &[u8]) -> Result<&RawValue> {
    serde_json::from_slice(bytes).map_err(|error| Mismatch::new(format!("not JSON: {error}")))
}

/// Parses to a tree of bounded depth. `Value` parses the string under `KEY` as JSON, with a new recursion limit.
pub fn tree(text: &str) -> Result<serde_json::Value> {
    const KEY: &str = "$serde_json::private::RawValue";
    let unescaped = |piece: &str| serde_json::from_str::<String>(&format!("\"{piece}\""));
    let is_key =
        |piece: &str| piece.len() >= KEY.len() && unescaped(piece).is_ok_and(|it| it == KEY);
    if text.split('"').any(is_key) {
        return Err(Mismatch::new(format!("the name {KEY} is reserved")));
    }
    serde_json::from_str(text).map_err(Mismatch::new)
}

/// A schema's text with blanks for its `//` and `/* */` comments, so that positions stay the same.
pub fn without_comments(text: &str) -> String {
    let (mut kept, mut rest) = (String::with_capacity(text.len()), text);
    let (mut is_quoted, mut is_escaped) = (false, false);
    while let Some(symbol) = rest.chars().next() {
        let comment = match rest.as_bytes() {
            [b'/', b'/', ..] if !is_quoted => Some(rest.find('\n').unwrap_or(rest.len())),
            [b'/', b'*', ..] if !is_quoted => match rest[2..].find("*/") {
                Some(at) => Some(at + 4),
                None => return kept + rest,
            },
            _ => None,
        };
        let (token, after) = rest.split_at(comment.unwrap_or(symbol.len_utf8()));
        match comment {
            Some(_) => kept.extend(token.chars().map(|it| if it == '\n' { it } else { ' ' })),
            None => kept.push(symbol),
        }
        is_quoted ^= symbol == '"' && !is_escaped;
        is_escaped = symbol == '\\' && !is_escaped;
        rest = after;
    }
    kept
}

/// Valid JSON without the whitespace between its tokens.
pub fn compact(json: &RawValue) -> String {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let kept = json.get().chars().filter(|symbol| {
        is_quoted ^= *symbol == '"' && !is_escaped;
        is_escaped = *symbol == '\\' && !is_escaped;
        is_quoted || !symbol.is_ascii_whitespace()
    });
    kept.collect()
}

/// JSON with a line for each member and item, and with its digits unchanged. Other text stays as it is.
pub fn indented(text: &str) -> String {
    const LEVELS_MAX: usize = 32;
    let Ok(json) = parse(text.as_bytes()) else {
        return text.to_owned();
    };
    let (mut out, mut depth) = (String::new(), 0usize);
    let (mut is_quoted, mut is_escaped, mut last) = (false, false, ' ');
    for symbol in compact(json).chars() {
        if !is_quoted {
            let (opens, closes) = (matches!(last, '{' | '['), matches!(symbol, '}' | ']'));
            depth = (depth + usize::from(opens)).saturating_sub(closes.into());
            if opens != closes || last == ',' {
                out.push('\n');
                out.extend(std::iter::repeat_n("  ", depth.min(LEVELS_MAX)));
            } else if last == ':' {
                out.push(' ');
            }
        }
        out.push(symbol);
        is_quoted ^= symbol == '"' && !is_escaped;
        (is_escaped, last) = (symbol == '\\' && !is_escaped, symbol);
        if out.len() > 4 * SCHEMA_BYTES_MAX {
            return text.to_owned();
        }
    }
    out
}

/// The value as a `T`, which a message calls `what`.
pub fn read<'a, T: Deserialize<'a>>(json: &'a RawValue, what: &str) -> Result<T> {
    serde_json::from_str(json.get()).map_err(|_| Mismatch::expected(what, json))
}

/// The content of a string, or the text of any other value.
pub fn unquoted(json: &RawValue) -> String {
    read(json, "").unwrap_or_else(|_| json.get().to_owned())
}

pub fn is_null(json: &RawValue) -> bool {
    json.get() == "null"
}

pub fn is_string(json: &RawValue) -> bool {
    json.get().starts_with('"')
}

/// Base64 in the standard or the URL-safe alphabet.
pub fn bytes(json: &RawValue) -> Result<Vec<u8>> {
    let text: String = read(json, "base64")?;
    let text = text.trim_end_matches('=');
    let decoded = STANDARD_NO_PAD
        .decode(text)
        .or_else(|_| URL_SAFE_NO_PAD.decode(text));
    decoded.map_err(|_| Mismatch::expected("base64", json))
}

/// The members of an object, in input order.
pub fn members(json: &RawValue) -> Result<Vec<(String, &RawValue)>> {
    read(json, "an object").map(|Members(members)| members)
}

struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<Self, D::Error> {
        from.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> std::result::Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
