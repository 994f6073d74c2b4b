//! Protobuf schemas as syntax trees, which keep names and options as they were written.
//!
//! ```text
//! parse, text      from and to `.proto` text
//! descriptor       from and to a `FileDescriptorProto`
//! symbols          resolves names, and validates
//! normalize        one spelling and one order
//! meaning          what lookups compare
//! rules            compatibility
//! ```

mod descriptor;
mod meaning;
mod normalize;
mod parse;
mod rules;
mod symbols;
mod text;

use super::limits::{Counter, Strictness};
use super::{Dependency, in_reference};
use crate::limits::{ELEMENTS_MAX, TOKENS_MAX};
use crate::protobuf::{camel_case, qualify};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use symbols::Symbols;

/// The highest number of a field.
const NUMBER_MAX: i32 = (1 << 29) - 1;

pub struct Protobuf {
    file: File,
    referenced: Vec<File>,
    pub is_descriptor: bool,
}

impl Protobuf {
    pub fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        strictness: Strictness,
    ) -> Result<Protobuf, String> {
        let mut size = Size {
            elements: Counter::new(ELEMENTS_MAX, "types and fields", strictness),
            tokens: Counter::new(TOKENS_MAX, "tokens", strictness),
        };
        strictness.require(
            !parse::after_blanks(text.trim_start_matches('\u{feff}')).is_empty(),
            || "it is empty, or has only comments".into(),
        )?;
        let file = parse_file(text, &mut size, strictness)?;
        let referenced = dependencies
            .iter()
            .map(|it| parse_file(it.text, &mut size, Strictness::Stored).map_err(in_reference(it)));
        let referenced = referenced.collect::<Result<_, _>>()?;
        let schema = Protobuf {
            file,
            referenced,
            is_descriptor: descriptor_bytes(text).is_some(),
        };
        if strictness == Strictness::New {
            Symbols::new(&schema).validate(&schema.file)?;
        }
        Ok(schema)
    }

    pub fn canonical(&self) -> String {
        text::print(&self.file)
    }

    pub fn normalized(&self) -> String {
        text::print(&normalize::file(self.file.clone(), &Symbols::new(self)))
    }

    pub fn serialized(&self) -> String {
        STANDARD.encode(descriptor::encode(&self.file, &Symbols::new(self)))
    }
}

struct Size {
    elements: Counter,
    tokens: Counter,
}

/// A descriptor goes through its text, so that both forms are checked alike.
fn parse_file(text: &str, size: &mut Size, strictness: Strictness) -> Result<File, String> {
    match descriptor_bytes(text) {
        Some(bytes) => {
            let file = descriptor::decode(&bytes, strictness)
                .map_err(|error| format!("it is neither .proto text nor a descriptor: {error}"))?;
            parse::file(&text::print(&file), size, strictness)
        }
        None => parse::file(text, size, strictness),
    }
}

fn descriptor_bytes(text: &str) -> Option<Vec<u8>> {
    let bytes = STANDARD_NO_PAD.decode(text.trim().trim_end_matches('='));
    bytes.ok().filter(|it| !it.is_empty())
}

#[derive(Clone, Default)]
struct File {
    syntax: Option<Syntax>,
    package: String,
    imports: Vec<(Import, String)>,
    options: Vec<Setting>,
    scope: Scope,
    services: Vec<Service>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Proto2,
    Proto3,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Import {
    Plain,
    Public,
    Weak,
}

/// What both a file and a message can declare.
#[derive(Clone, Default)]
struct Scope {
    messages: Vec<Message>,
    enums: Vec<Enum>,
    extends: Vec<Extend>,
}

#[derive(Clone, Default)]
struct Message {
    name: String,
    /// One list for each statement.
    reserved: Vec<Vec<Reserved>>,
    options: Vec<Setting>,
    fields: Vec<Field>,
    oneofs: Vec<Oneof>,
    extensions: Vec<(Vec<Reserved>, Vec<Setting>)>,
    /// Whether `options` say so.
    is_map_entry: bool,
    scope: Scope,
}

#[derive(Clone)]
struct Field {
    label: Option<Label>,
    kind: FieldType,
    name: String,
    number: i32,
    /// With `default` and `json_name` last.
    options: Vec<Setting>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Label {
    Optional,
    Required,
    Repeated,
}

#[derive(Clone)]
enum FieldType {
    /// A scalar, an enum or a message.
    Named(String),
    Map(String, String),
    Group(Box<Message>),
}

#[derive(Clone, Default)]
struct Oneof {
    name: String,
    options: Vec<Setting>,
    fields: Vec<Field>,
}

#[derive(Clone, Default)]
struct Enum {
    name: String,
    reserved: Vec<Vec<Reserved>>,
    options: Vec<Setting>,
    constants: Vec<Constant>,
}

#[derive(Clone)]
struct Constant {
    name: String,
    number: i32,
    options: Vec<Setting>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Reserved {
    /// The first number, and the last if it was written as a range.
    Numbers(i32, Option<i32>),
    Name(String),
}

#[derive(Clone)]
struct Extend {
    message: String,
    fields: Vec<Field>,
}

#[derive(Clone, Default)]
struct Service {
    name: String,
    options: Vec<Setting>,
    methods: Vec<Method>,
}

#[derive(Clone)]
struct Method {
    name: String,
    /// The request and the response: the type, and whether it is a stream.
    sides: [(String, bool); 2],
    options: Vec<Setting>,
}

/// An option.
#[derive(Clone)]
struct Setting {
    /// Its parts between dots. That of an extension includes the parentheses.
    name: Vec<String>,
    value: Value,
}

#[derive(Clone)]
enum Value {
    /// A number, a boolean or the constant of an enum.
    Word(String),
    Bytes(Vec<u8>),
    List(Vec<Value>),
    /// Without duplicate names.
    Message(Vec<(String, Value)>),
}

impl Message {
    /// Each with the index of its oneof.
    fn all_fields(&self) -> impl Iterator<Item = (&Field, Option<usize>)> {
        let oneofs = self.oneofs.iter().enumerate();
        let members =
            oneofs.flat_map(|(index, it)| it.fields.iter().map(move |it| (it, Some(index))));
        self.fields.iter().map(|it| (it, None)).chain(members)
    }

    /// The key and the value, if it is the entry of a map, as descriptors declare them.
    fn as_map_entry(&self) -> Option<(&str, &str)> {
        self.field_type_pair().filter(|_| self.is_map_entry)
    }

    /// The same if it only has the shape of an entry. Karapace stores entries without their option.
    fn as_unmarked_map_entry(&self) -> Option<(&str, &str)> {
        let fields = self
            .all_fields()
            .map(|(it, _)| (it.name.as_str(), it.number));
        let is_optional = |it: &Field| matches!(it.label, None | Some(Label::Optional));
        self.field_type_pair().filter(|_| {
            self.name.ends_with("Entry")
                && self.oneofs.is_empty()
                && self.scope.messages.is_empty()
                && fields.eq([("key", 1), ("value", 2)])
                && self.fields.iter().all(is_optional)
        })
    }

    fn field_type_pair(&self) -> Option<(&str, &str)> {
        let [key, value] = &self.fields[..] else {
            return None;
        };
        match (&key.kind, &value.kind) {
            (FieldType::Named(key), FieldType::Named(value)) => Some((key, value)),
            _ => None,
        }
    }
}

impl Label {
    const ALL: [Label; 3] = [Label::Optional, Label::Required, Label::Repeated];

    fn keyword(self) -> &'static str {
        match self {
            Label::Optional => "optional",
            Label::Required => "required",
            Label::Repeated => "repeated",
        }
    }
}

impl Setting {
    fn new(name: &str, value: Value) -> Setting {
        let name = vec![name.to_owned()];
        Setting { name, value }
    }

    fn is_word(&self, word: &str) -> bool {
        matches!(&self.value, Value::Word(it) if it == word)
    }
}

/// The name of the message that `protoc` declares for a map field.
fn entry_name(field: &str) -> String {
    camel_case(&format!("_{field}_entry"))
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|it: char| !it.is_ascii_digit())
        && name
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || it == b'_')
}
