//! The lines of `requests.txt` and `records.txt`, which become messages by their schemas.
//!
//! ```text
//! Message label: field=value array.field=value @option=value
//! ```
//!
//! A field is named by the end of its path. Those without a value are zero, empty or null, and an array has one element if
//! anything in it has a value. In a value, `#` is the number of the element or the repetition, `a|b` has one value for
//! each element, `[]` is an empty array, and `$Message.field` is the last such field of the last such response. A line
//! that begins with `+` only prepares others.
//!
//! | Option | Means |
//! |---|---|
//! | `@count=C`, `@times=C` | The outermost array has so many elements; the line is repeated. `N` is the size of the state |
//! | `@version=V` | Instead of the newest |
//! | `@controller` | The request goes to the controller's listener |
//! | `@as=name` | The response's fields are `$name.field` |
//! | `@error=E` | The response has this error code, or `none` comes |

use millstream::types::Uuid;
use millstream::wire::{Form, Kind, Row, Writer};
use std::collections::BTreeMap;

/// Values by `Message.field`. Numbers and ids are decimal.
pub type Variables = BTreeMap<String, Vec<u8>>;

pub struct Line<'a> {
    /// The message and the label.
    pub title: &'a str,
    pub message: &'a str,
    pub is_measured: bool,
    fields: Vec<(&'a str, &'a str)>,
}

pub fn lines(text: &str) -> Vec<Line<'_>> {
    let lines = text.lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(Line::parse).collect()
}

impl<'a> Line<'a> {
    pub fn parse(line: &'a str) -> Line<'a> {
        let (title, fields) = line.split_once(':').unwrap_or((line, ""));
        let fields = fields.split_whitespace();
        let fields = fields.map(|field| field.split_once('=').unwrap_or((field, "")));
        let is_measured = !title.starts_with('+');
        let title = title.trim_start_matches('+');
        Line {
            title,
            message: title.split(' ').next().unwrap(),
            is_measured,
            fields: fields.collect(),
        }
    }

    pub fn option(&self, name: &str) -> Option<&'a str> {
        let found = self.fields.iter().find(|(key, _)| *key == name);
        found.map(|(_, value)| *value)
    }

    /// The value of `@count` or `@times`.
    pub fn number(&self, name: &str, size: usize) -> usize {
        match self.option(name) {
            None => 1,
            Some("N") => size,
            Some(number) => number.parse().unwrap(),
        }
    }
}

pub struct Encoder<'a> {
    pub line: &'a Line<'a>,
    pub form: Form,
    pub variables: &'a Variables,
    pub size: usize,
}

fn rows_of(rows: &[Row], form: Form) -> impl Iterator<Item = &Row> {
    let rows = rows.iter();
    rows.filter(move |row| row.tag.is_none() && row.versions.contain(form.version))
}

fn below(path: &str, row: &Row) -> String {
    format!("{path}.{}", row.name)
}

impl Encoder<'_> {
    pub fn encode(&self, kind: &Kind, repetition: usize, writer: &mut Writer) {
        let mut paths = Vec::new();
        self.paths(kind, "", &mut paths);
        for (key, _) in &self.line.fields {
            let is_known = paths.iter().any(|path| path.ends_with(&format!(".{key}")));
            assert!(
                is_known || key.starts_with('@'),
                "{}: no field {key} in {paths:?}",
                self.line.title
            );
        }
        let count = self.line.number("@count", self.size);
        self.write(kind, "", (repetition, count), writer);
    }

    fn paths(&self, kind: &Kind, path: &str, paths: &mut Vec<String>) {
        match kind {
            Kind::Array(inner) | Kind::Nullable(inner) => self.paths(inner, path, paths),
            Kind::Structure(_, rows) => {
                paths.push(path.to_owned());
                for row in rows_of(rows, self.form) {
                    self.paths(&row.kind, &below(path, row), paths);
                }
            }
            _ => paths.push(path.to_owned()),
        }
    }

    /// The value whose name matches most of the path.
    fn given(&self, path: &str) -> Option<&str> {
        let fields = self.line.fields.iter();
        let matching = fields.filter(|(key, _)| path.ends_with(&format!(".{key}")));
        matching.max_by_key(|(key, _)| key.len()).map(|it| it.1)
    }

    fn has_values(&self, kind: &Kind, path: &str) -> bool {
        let mut paths = Vec::new();
        self.paths(kind, path, &mut paths);
        paths.iter().any(|path| self.given(path).is_some())
    }

    fn bytes(&self, path: &str, index: usize) -> Vec<u8> {
        let choices: Vec<&str> = self.given(path).unwrap_or("").split('|').collect();
        let value = choices[index % choices.len()];
        match value.strip_prefix('$') {
            Some(name) => {
                (self.variables.get(name).cloned()).unwrap_or_else(|| panic!("no ${name}"))
            }
            None => value.replace('#', &index.to_string()).into_bytes(),
        }
    }

    fn write(&self, kind: &Kind, path: &str, (index, count): (usize, usize), writer: &mut Writer) {
        let flexible = self.form.flexible;
        let text = || String::from_utf8(self.bytes(path, index)).unwrap();
        let number = || match &*text() {
            "" => 0,
            digits => (digits.parse::<i128>()).unwrap_or_else(|_| panic!("{path} is a number")),
        };
        match kind {
            Kind::Bool => writer.boolean(number() != 0),
            Kind::Int8 => writer.int8(number() as i8),
            Kind::Int16 => writer.int16(number() as i16),
            Kind::Uint16 => writer.uint16(number() as u16),
            Kind::Int32 => writer.int32(number() as i32),
            Kind::Int64 => writer.int64(number() as i64),
            Kind::Float64 => writer.float64(number() as f64),
            Kind::Uuid => writer.uuid(Uuid(number().to_be_bytes())),
            Kind::String => writer.string(Some(&text()), flexible).unwrap(),
            Kind::Bytes | Kind::Records => {
                let bytes = self.bytes(path, index);
                writer.long_length(Some(bytes.len()), flexible).unwrap();
                writer.octets(&bytes);
            }
            Kind::Nullable(inner) => {
                let is_null = !self.has_values(inner, path);
                match inner {
                    Kind::Structure(..) => writer.int8(if is_null { -1 } else { 1 }),
                    Kind::String if is_null => writer.string(None, flexible).unwrap(),
                    _ if is_null => writer.long_length(None, flexible).unwrap(),
                    _ => {}
                }
                if !is_null {
                    self.write(inner, path, (index, count), writer);
                }
            }
            Kind::Array(element) => {
                let is_empty = self.given(path) == Some("[]") || !self.has_values(element, path);
                let count = if is_empty { 0 } else { count };
                writer.long_length(Some(count), flexible).unwrap();
                for at in 0..count {
                    self.write(element, path, (index + at, 1), writer);
                }
            }
            Kind::Structure(_, rows) => {
                for row in rows_of(rows, self.form) {
                    self.write(&row.kind, &below(path, row), (index, count), writer);
                }
                if flexible {
                    writer.uvarint(0);
                }
            }
        }
    }
}

/// Reads a response into its scalar fields, in order.
pub struct Decoder<'a> {
    pub bytes: &'a [u8],
    pub form: Form,
    pub fields: Vec<(&'static str, Vec<u8>)>,
}

impl<'a> Decoder<'a> {
    fn take(&mut self, count: usize) -> &'a [u8] {
        self.bytes.split_off(..count).expect("a whole response")
    }

    fn integer(&mut self, count: usize) -> i128 {
        let (first, rest) = self.take(count).split_first().unwrap();
        let append = |high: i128, byte: &u8| (high << 8) | i128::from(*byte);
        rest.iter().fold(i128::from(*first as i8), append)
    }

    fn uvarint(&mut self) -> usize {
        match usize::from(self.take(1)[0]) {
            last @ ..0x80 => last,
            byte => (byte - 0x80) | (self.uvarint() << 7),
        }
    }

    /// Null counts as empty.
    fn length(&mut self, fixed_bytes: usize) -> usize {
        match self.form.flexible {
            true => self.uvarint().saturating_sub(1),
            false => self.integer(fixed_bytes).max(0) as usize,
        }
    }

    pub fn skip_tags(&mut self) {
        for _ in 0..self.uvarint() {
            let (_tag, size) = (self.uvarint(), self.uvarint());
            self.take(size);
        }
    }

    pub fn read(&mut self, kind: &Kind, name: &'static str) {
        let width = match kind {
            Kind::Bool | Kind::Int8 => 1,
            Kind::Int16 | Kind::Uint16 => 2,
            Kind::Int32 => 4,
            Kind::Int64 | Kind::Float64 => 8,
            Kind::Uuid => 16,
            Kind::String | Kind::Bytes | Kind::Records => {
                let length = self.length(if matches!(kind, Kind::String) { 2 } else { 4 });
                let bytes = self.take(length);
                return self.fields.push((name, bytes.to_vec()));
            }
            Kind::Nullable(inner) => {
                if !matches!(inner, Kind::Structure(..)) || self.integer(1) > 0 {
                    self.read(inner, name);
                }
                return;
            }
            Kind::Array(element) => {
                return (0..self.length(4)).for_each(|_| self.read(element, name));
            }
            Kind::Structure(_, rows) => {
                rows_of(rows, self.form).for_each(|row| self.read(&row.kind, row.name));
                if self.form.flexible {
                    self.skip_tags();
                }
                return;
            }
        };
        let number = self.integer(width).to_string();
        self.fields.push((name, number.into_bytes()));
    }
}
