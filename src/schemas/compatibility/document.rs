//! JSON as Java's Jackson reads and prints it, which is how Confluent's registry stores Avro and JSON schemas.
//!
//! `serde_json::Value` would round numbers, and refuses the comments and the `NaN` that Jackson accepts.

use super::limits::{Counter, JSON_DEPTH_MAX, JSON_VALUES_MAX, Strictness};
use millstream_formats::internal::ColdSort;
use std::fmt::{self, Write};

/// Characters of a number, as in Jackson.
const NUMBER_BYTES_MAX: usize = 1000;

#[derive(Clone, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    /// As it is printed.
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// Sorted by name, without duplicates.
    Object(Vec<Member>),
}

#[derive(Clone)]
pub struct Member {
    pub name: String,
    position: usize,
    pub value: Json,
}

impl PartialEq for Member {
    fn eq(&self, other: &Member) -> bool {
        self.name == other.name && self.value == other.value
    }
}

impl Json {
    /// A name that occurs twice keeps its first position and its last value.
    pub fn object<N: Into<String>>(members: impl IntoIterator<Item = (N, Json)>) -> Json {
        let numbered = members.into_iter().enumerate();
        let mut members: Vec<Member> = numbered
            .map(|(position, (name, value))| Member {
                name: name.into(),
                position,
                value,
            })
            .collect();
        members.cold_sort_by(|a, b| a.name.cmp(&b.name));
        members.dedup_by(|later, first| {
            let is_duplicate = later.name == first.name;
            if is_duplicate {
                std::mem::swap(&mut later.value, &mut first.value);
            }
            is_duplicate
        });
        members.shrink_to_fit();
        Json::Object(members)
    }

    /// A number as Java prints a `double` or a `float`. Jackson quotes those that are not finite.
    pub fn float<F: fmt::LowerExp + Into<f64> + Copy>(number: F) -> Json {
        if let Some(name) = crate::json::non_finite(number.into()) {
            return name.into();
        }
        let text = format!("{number:e}");
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let with_point = |text: &str| match text.contains('.') {
            true => text.to_owned(),
            false => format!("{text}.0"),
        };
        Json::Number(match exponent.parse() {
            Ok(-3..7) => with_point(&text.parse::<f64>().unwrap_or_default().to_string()),
            _ => format!("{}E{exponent}", with_point(mantissa)),
        })
    }

    pub fn get(&self, name: &str) -> Option<&Json> {
        let Json::Object(members) = self else {
            return None;
        };
        let index = members.binary_search_by(|it| it.name.as_str().cmp(name));
        Some(&members[index.ok()?].value)
    }

    /// The members of an object, in input order.
    pub fn members(&self) -> Vec<(&str, &Json)> {
        let Json::Object(members) = self else {
            return Vec::new();
        };
        let mut members: Vec<&Member> = members.iter().collect();
        members.cold_sort_by_key(|it| it.position);
        members.iter().map(|it| (&*it.name, &it.value)).collect()
    }

    pub fn is_object(&self) -> bool {
        matches!(self, Json::Object(_))
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Json::String(text) => Some(text),
            _ => None,
        }
    }

    pub fn as_array(&self) -> Option<&[Json]> {
        match self {
            Json::Array(items) => Some(items),
            _ => None,
        }
    }

    pub fn as_number<N: std::str::FromStr>(&self) -> Option<N> {
        match self {
            Json::Number(text) => text.parse().ok(),
            _ => None,
        }
    }

    /// A copy whose objects print their members by name.
    pub fn sorted(&self) -> Json {
        match self {
            Json::Array(items) => Json::Array(items.iter().map(Json::sorted).collect()),
            Json::Object(members) => {
                Json::object(members.iter().map(|it| (&it.name, it.value.sorted())))
            }
            _ => self.clone(),
        }
    }

    /// Levels of arrays and objects.
    pub fn depth(&self) -> usize {
        let inner = match self {
            Json::Array(items) => items.iter().map(Json::depth).max(),
            Json::Object(members) => members.iter().map(|it| it.value.depth()).max(),
            _ => return 0,
        };
        1 + inner.unwrap_or(0)
    }

    /// The start of its text, for a message.
    pub fn excerpt(&self) -> String {
        format!("{:.60}", self.to_string())
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Json::String(text.to_owned())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Json::Null => f.write_str("null"),
            Json::Bool(value) => write!(f, "{value}"),
            Json::Number(text) => f.write_str(text),
            Json::String(text) => quote(text, f),
            Json::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    f.write_str(comma(index))?;
                    item.fmt(f)?;
                }
                f.write_char(']')
            }
            Json::Object(_) => {
                f.write_char('{')?;
                for (index, (name, value)) in self.members().into_iter().enumerate() {
                    f.write_str(comma(index))?;
                    quote(name, f)?;
                    f.write_char(':')?;
                    value.fmt(f)?;
                }
                f.write_char('}')
            }
        }
    }
}

fn quote(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_char('"')?;
    for symbol in text.chars() {
        match symbol {
            '"' | '\\' | '\n' | '\r' | '\t' => write!(f, "{}", symbol.escape_default())?,
            '\u{8}' => f.write_str("\\b")?,
            '\u{c}' => f.write_str("\\f")?,
            ..' ' => write!(f, "\\u{:04X}", u32::from(symbol))?,
            _ => f.write_char(symbol)?,
        }
    }
    f.write_char('"')
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Has comments. A fraction is a `double`.
    Avro,
    /// Has `NaN` and the infinities. A fraction is a `BigDecimal`.
    JsonSchema,
}

/// Parses the documents of one schema.
pub struct Documents {
    dialect: Dialect,
    values: Counter,
}

impl Documents {
    pub fn new(dialect: Dialect, strictness: Strictness) -> Documents {
        let values = Counter::new(JSON_VALUES_MAX, "JSON values", strictness);
        Documents { dialect, values }
    }

    pub fn parse(&mut self, text: &str, strictness: Strictness) -> Result<Json, String> {
        let mut parser = Parser {
            rest: text.trim_start_matches('\u{feff}'),
            dialect: self.dialect,
            has_non_finite: self.dialect == Dialect::JsonSchema || strictness == Strictness::Stored,
            values: &mut self.values,
        };
        let parsed = parser.value(0).and_then(|value| {
            parser.skip_blanks();
            strictness.require(parser.rest.is_empty(), || "text after the schema".into())?;
            Ok(value)
        });
        parsed.map_err(|error| {
            let before = &text[..text.len() - parser.rest.len()];
            let line = before.split('\n').count();
            let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
            format!("line {line}, column {column}: {error}")
        })
    }
}

struct Parser<'a> {
    /// Always an end of the text.
    rest: &'a str,
    dialect: Dialect,
    /// Python writes them into Avro schemas too.
    has_non_finite: bool,
    values: &'a mut Counter,
}

impl Parser<'_> {
    fn value(&mut self, depth: usize) -> Result<Json, String> {
        self.values.add(1)?;
        self.skip_blanks();
        if self.rest.starts_with(['[', '{']) && depth >= JSON_DEPTH_MAX {
            return Err(too_deep());
        }
        if self.accept('[') {
            return self.list(']', |it| it.value(depth + 1)).map(Json::Array);
        }
        if self.accept('{') {
            let members = self.list('}', |parser| {
                let name = parser.string()?;
                parser.expect(':')?;
                Ok((name, parser.value(depth + 1)?))
            });
            return members.map(Json::object);
        }
        match self.rest.starts_with('"') {
            true => self.string().map(Json::String),
            false => self.word(),
        }
    }

    fn list<T>(
        &mut self,
        end: char,
        mut item: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Result<Vec<T>, String> {
        let mut items = Vec::new();
        while !self.accept(end) {
            if !items.is_empty() && !self.accept(',') {
                return Err(format!("expected ',' or {end:?}"));
            }
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn string(&mut self) -> Result<String, String> {
        self.skip_blanks();
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter();
        let text = self.rest.starts_with('"').then(|| strings.next()?.ok());
        let text = text.flatten().ok_or("expected a valid string")?;
        self.rest = &self.rest[strings.byte_offset()..];
        Ok(text)
    }

    fn word(&mut self) -> Result<Json, String> {
        let is_end = |it: char| !it.is_ascii_alphanumeric() && !matches!(it, '+' | '-' | '.');
        let length = self.rest.find(is_end).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(length);
        let value = match word {
            "null" => Json::Null,
            "true" | "false" => Json::Bool(word == "true"),
            "NaN" | "Infinity" | "-Infinity" if self.has_non_finite => word.into(),
            _ => number(word, self.dialect).ok_or("expected a JSON value")?,
        };
        self.rest = rest;
        Ok(value)
    }

    fn expect(&mut self, symbol: char) -> Result<(), String> {
        match self.accept(symbol) {
            true => Ok(()),
            false => Err(format!("expected {symbol:?}")),
        }
    }

    fn accept(&mut self, symbol: char) -> bool {
        self.skip_blanks();
        let rest = self.rest.strip_prefix(symbol);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn skip_blanks(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r']);
            let length = match self.rest.as_bytes() {
                _ if self.dialect != Dialect::Avro => None,
                [b'/', b'/', ..] => self.rest.find(['\n', '\r']).or(Some(self.rest.len())),
                [b'/', b'*', ..] => self.rest[2..].find("*/").map(|at| at + 4),
                _ => None,
            };
            let Some(length) = length else { return };
            self.rest = &self.rest[length..];
        }
    }
}

pub fn too_deep() -> String {
    format!("it is nested deeper than {JSON_DEPTH_MAX} levels")
}

fn number(word: &str, dialect: Dialect) -> Option<Json> {
    let is_number = word.starts_with(|it: char| it == '-' || it.is_ascii_digit())
        && word.len() <= NUMBER_BYTES_MAX
        && crate::json::parse(word.as_bytes()).is_ok();
    match dialect {
        _ if !is_number => None,
        _ if word == "-0" => Some(Json::Number("0".into())),
        _ if !word.contains(['.', 'e', 'E']) => Some(Json::Number(word.into())),
        Dialect::Avro => word.parse::<f64>().ok().map(Json::float),
        Dialect::JsonSchema => Decimal::parse(word).map(|it| Json::Number(it.to_string())),
    }
}

/// The exact value of a JSON number: its digits times ten to the exponent.
#[derive(Clone, PartialEq)]
pub struct Decimal {
    is_negative: bool,
    /// Without leading zeros, so empty for zero.
    digits: String,
    exponent: i64,
}

impl Decimal {
    pub fn parse(number: &str) -> Option<Decimal> {
        let (digits, scale, exponent) = crate::number::split(number)?;
        let digits = digits.trim_start_matches('0').to_owned();
        // The margin keeps the exponent of the printed form within an `i32`.
        (exponent.unsigned_abs() < 1 << 30).then(|| Decimal {
            is_negative: number.starts_with('-') && !digits.is_empty(),
            digits,
            exponent: i64::from(exponent) - scale,
        })
    }

    /// Beyond 19 significant digits, a number counts as a multiple only of itself.
    pub fn is_multiple_of(&self, other: &Decimal) -> bool {
        let reduced = |it: &Decimal| {
            let digits = it.digits.trim_end_matches('0');
            let exponent = it.exponent + (it.digits.len() - digits.len()) as i64;
            Some((u128::from(digits.parse::<u64>().ok()?), exponent))
        };
        let (Some((digits, exponent)), Some((divisor, lowest))) = (reduced(self), reduced(other))
        else {
            return self == other;
        };
        // The divisor has fewer than 64 factors of 2 or 5, so further zeros change nothing.
        let zeros = 0..(exponent - lowest).min(64);
        exponent >= lowest && zeros.fold(digits % divisor, |rest, _| rest * 10 % divisor) == 0
    }
}

/// As Java's `BigDecimal` prints it.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let digits = format!("{:0>1}", self.digits);
        let magnitude = self.exponent + digits.len() as i64 - 1;
        let point = |fraction: &str| if fraction.is_empty() { "" } else { "." };
        if self.exponent > 0 || magnitude < -6 {
            let (first, rest) = digits.split_at(1);
            return write!(f, "{sign}{first}{}{rest}E{magnitude:+}", point(rest));
        }
        let scale = self.exponent.unsigned_abs() as usize;
        let digits = format!("{digits:0>width$}", width = scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        write!(f, "{sign}{whole}{}{fraction}", point(fraction))
    }
}
