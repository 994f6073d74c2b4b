//! Reduces a schema to what determines the wire format, before the libraries see it.
//!
//! They assume a schema that `protoc` would accept: they panic on an unknown syntax, a malformed map entry and some
//! defaults, parse the values of options recursively, and take quadratic memory for ranges. They also refuse
//! names that registries hold, such as `url` beside `URL`; those get a suffix, which [`declared_name`] removes.

use crate::limits::{DEPTH_MAX, ELEMENTS_MAX, NAME_BYTES_MAX, TOKENS_MAX};
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto,
    FieldDescriptorProto, FieldOptions, FileDescriptorProto, MessageOptions, OneofDescriptorProto,
    UninterpretedOption,
};
use std::collections::BTreeSet;

/// Begins the suffix of a name that would clash with another.
const SUFFIX: char = '#';

/// The name of a field or of an enum's value as the schema has it.
pub fn declared_name(name: &str) -> &str {
    name.split(SUFFIX).next().unwrap_or(name)
}

/// The full name of something in a scope, without a leading dot.
pub fn qualify(scope: &str, name: &str) -> String {
    match scope {
        "" => name.to_owned(),
        _ => format!("{scope}.{name}"),
    }
}

/// A field's name in JSON, unless it has the option `json_name`.
pub fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.extend(letters);
    }
    camel
}

/// `.proto` text with blanks for comments, options in brackets and long strings, so that positions stay the same.
/// Of the options in brackets, `json_name` and `packed` are kept.
pub fn source(text: &str) -> Result<String, String> {
    let mut reduced = String::with_capacity(text.len());
    let (mut rest, mut tokens, mut brackets) = (text.trim_start_matches('\u{feff}'), 0, 0usize);
    let is_word = |symbol: char| symbol.is_ascii_alphanumeric() || matches!(symbol, '_' | '.');
    let (mut options, mut options_start) = (Vec::new(), 0);
    while let Some(first) = rest.chars().next() {
        // The lexer recurses for each character beyond ASCII, so it sees those only in short strings.
        let is_line_comment = rest.starts_with("//") || first == '#';
        let is_comment = is_line_comment || rest.starts_with("/*");
        let length = match first {
            _ if is_line_comment => rest.find('\n').unwrap_or(rest.len()),
            _ if rest.starts_with("/*") => {
                rest[2..].find("*/").ok_or("a comment does not end")? + 4
            }
            '"' | '\'' => string_length(rest, first)?,
            _ if is_word(first) => rest.find(|it| !is_word(it)).unwrap_or(rest.len()),
            _ if first.is_ascii() => 1,
            _ => return Err(format!("{first:?} is outside of a string or a comment")),
        };
        let (token, after) = rest.split_at(length);
        rest = after;
        if first == '[' && brackets == 0 {
            options_start = reduced.len();
        }
        brackets += usize::from(first == '[');
        if brackets == 1 && !is_comment && !first.is_ascii_whitespace() {
            options.push(token);
        }
        if is_comment || brackets > 0 {
            reduced.extend(token.chars().map(|it| if it == '\n' { it } else { ' ' }));
        } else if length <= NAME_BYTES_MAX {
            reduced.push_str(token);
            tokens += usize::from(!first.is_ascii_whitespace());
        } else if is_word(first) {
            return Err(format!("a name is longer than {NAME_BYTES_MAX} bytes"));
        } else {
            reduced.push_str("\"\"");
        }
        if first == ']' && brackets == 1 {
            let kept = kept_options(&std::mem::take(&mut options));
            let blanks = reduced.split_off(options_start);
            reduced.push_str(&kept);
            reduced.push_str(&blanks.replacen(' ', "", kept.chars().count()));
            tokens += 4 * kept.matches('=').count().min(2);
        }
        brackets = brackets.saturating_sub(usize::from(first == ']'));
        if tokens > TOKENS_MAX {
            return Err(format!("the schema has more than {TOKENS_MAX} tokens"));
        }
    }
    Ok(reduced)
}

/// From the tokens of a list of options, with its brackets.
fn kept_options(tokens: &[&str]) -> String {
    let find = |wanted: &str| {
        tokens.windows(5).find_map(|window| match window {
            ["[" | ",", name, "=", value, "," | "]"]
                if *name == wanted && value.len() <= NAME_BYTES_MAX =>
            {
                Some(format!("{name}={value}"))
            }
            _ => None,
        })
    };
    let kept: Vec<String> = ["json_name", "packed"]
        .into_iter()
        .filter_map(find)
        .collect();
    match kept.is_empty() {
        true => String::new(),
        false => format!("[{}]", kept.join(",")),
    }
}

fn string_length(text: &str, quote: char) -> Result<usize, &'static str> {
    let mut is_escaped = false;
    for (at, symbol) in text
        .char_indices()
        .skip(1)
        .take_while(|(_, it)| *it != '\n')
    {
        if symbol == quote && !is_escaped {
            return Ok(at + 1);
        }
        is_escaped = symbol == '\\' && !is_escaped;
    }
    Err("a string does not end")
}

/// Copies messages, fields and enums. It leaves out most options, defaults, ranges, extensions and services.
#[derive(Default)]
pub struct Reducer {
    pub elements: usize,
    /// The full names so far. The values of an enum are its siblings.
    names: BTreeSet<String>,
}

/// The enclosing names, and their number.
#[derive(Default)]
struct Scope {
    name: String,
    depth: usize,
}

/// What the fields of one message must not share.
#[derive(Default)]
struct Spellings {
    /// In lower case and without underscores.
    folded: BTreeSet<String>,
    json: BTreeSet<String>,
}

impl Reducer {
    pub fn file(&mut self, file: &FileDescriptorProto) -> Result<FileDescriptorProto, String> {
        let syntax = match file.syntax() {
            "" | "proto2" => "proto2",
            "proto3" => "proto3",
            other => return Err(format!("the syntax {other:.20} is not supported")),
        };
        let package = Some(file.package()).filter(|package| !package.is_empty());
        let mut scope = Scope::default();
        for part in package.iter().flat_map(|package| package.split('.')) {
            scope = self.enter(part, &scope)?;
        }
        let scope = &scope;
        Ok(FileDescriptorProto {
            syntax: Some(syntax.into()),
            package: package.map(Into::into),
            message_type: each(&file.message_type, |it| self.message(it, scope))?,
            enum_type: each(&file.enum_type, |it| self.enumeration(it, scope))?,
            ..Default::default()
        })
    }

    fn message(
        &mut self,
        message: &DescriptorProto,
        scope: &Scope,
    ) -> Result<DescriptorProto, String> {
        let scope = &self.enter(message.name(), scope)?;
        let is_map_entry = message.options.as_ref().is_some_and(|it| {
            let is_declared = flag(&it.uninterpreted_option, "map_entry") == Some(true);
            it.map_entry() || is_declared && is_valid_map_entry(message)
        });
        let mut spellings = Spellings::default();
        if is_map_entry && !is_valid_map_entry(message) {
            return Err(format!("{} is not a valid map entry", message.name()));
        }
        Ok(DescriptorProto {
            name: message.name.clone(),
            field: each(&message.field, |it| self.field(it, scope, &mut spellings))?,
            nested_type: each(&message.nested_type, |it| self.message(it, scope))?,
            enum_type: each(&message.enum_type, |it| self.enumeration(it, scope))?,
            oneof_decl: each(&message.oneof_decl, |it| {
                self.enter(it.name(), scope)?;
                Ok(OneofDescriptorProto {
                    name: it.name.clone(),
                    options: None,
                })
            })?,
            options: is_map_entry.then(|| MessageOptions {
                map_entry: Some(true),
                ..Default::default()
            }),
            ..Default::default()
        })
    }

    fn field(
        &mut self,
        field: &FieldDescriptorProto,
        scope: &Scope,
        spellings: &mut Spellings,
    ) -> Result<FieldDescriptorProto, String> {
        let is_new = !self.names.contains(&qualify(&scope.name, field.name()));
        self.enter(field.name(), scope)?;
        if field.type_name().len().max(field.json_name().len()) > NAME_BYTES_MAX {
            return Err(format!("a name is longer than {NAME_BYTES_MAX} bytes"));
        }
        let is_single = field.label() != Label::Repeated;
        let folded = field.name().replace('_', "").to_ascii_lowercase();
        // The library refuses two fields with the same name.
        let is_distinct = spellings.folded.insert(folded) || !is_new;
        let json_name = field
            .json_name
            .clone()
            .unwrap_or_else(|| camel_case(field.name()));
        let is_json_distinct = spellings.json.insert(json_name.clone());
        let packed = field
            .options
            .as_ref()
            .and_then(|it| it.packed.or(flag(&it.uninterpreted_option, "packed")));
        Ok(FieldDescriptorProto {
            name: Some(self.distinct(field.name(), is_distinct)),
            json_name: Some(self.distinct(&json_name, is_json_distinct)),
            options: packed.map(|_| FieldOptions {
                packed,
                ..Default::default()
            }),
            number: field.number,
            label: Some(field.label().into()),
            r#type: field.r#type.map(|_| field.r#type().into()),
            type_name: field.type_name.clone(),
            oneof_index: field.oneof_index.filter(|_| is_single),
            proto3_optional: field.proto3_optional.filter(|_| is_single),
            ..Default::default()
        })
    }

    fn enumeration(
        &mut self,
        it: &EnumDescriptorProto,
        scope: &Scope,
    ) -> Result<EnumDescriptorProto, String> {
        self.enter(it.name(), scope)?;
        Ok(EnumDescriptorProto {
            name: it.name.clone(),
            value: each(&it.value, |value| {
                let is_new = !self.names.contains(&qualify(&scope.name, value.name()));
                self.enter(value.name(), scope)?;
                Ok(EnumValueDescriptorProto {
                    name: Some(self.distinct(value.name(), is_new)),
                    number: value.number,
                    options: None,
                })
            })?,
            options: Some(EnumOptions {
                allow_alias: Some(true),
                ..Default::default()
            }),
            ..Default::default()
        })
    }

    fn distinct(&self, name: &str, is_distinct: bool) -> String {
        match is_distinct {
            true => name.to_owned(),
            false => format!("{name}{SUFFIX}{}", self.elements),
        }
    }

    /// Counts and checks a name, and returns the scope within it.
    fn enter(&mut self, name: &str, scope: &Scope) -> Result<Scope, String> {
        self.elements += 1;
        let (bytes, depth) = (scope.name.len() + name.len() + 1, scope.depth + 1);
        if self.elements > ELEMENTS_MAX {
            Err("the schema has too many types and fields".into())
        } else if bytes > NAME_BYTES_MAX || depth > DEPTH_MAX / 2 {
            Err(format!("the full name of {name:.40} is too long"))
        } else if name.is_empty()
            || !name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'_')
        {
            Err(format!("{name:?} is not a name"))
        } else {
            let name = qualify(&scope.name, name);
            self.names.insert(name.clone());
            Ok(Scope { name, depth })
        }
    }
}

/// A boolean option, as the parser of text leaves it.
fn flag(options: &[UninterpretedOption], name: &str) -> Option<bool> {
    let is_named = |it: &&UninterpretedOption| matches!(&it.name[..], [only] if only.name_part == name && !only.is_extension);
    options
        .iter()
        .find(is_named)?
        .identifier_value()
        .parse()
        .ok()
}

fn each<T>(items: &[T], reduce: impl FnMut(&T) -> Result<T, String>) -> Result<Vec<T>, String> {
    items.iter().map(reduce).collect()
}

fn is_valid_map_entry(entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else {
        return false;
    };
    let is_plain = |field: &FieldDescriptorProto, number| {
        field.number() == number
            && field.label() != Label::Repeated
            && field.r#type() != Type::Group
    };
    let is_key = key.type_name().is_empty()
        && !matches!(
            key.r#type(),
            Type::Double | Type::Float | Type::Bytes | Type::Message | Type::Enum
        );
    is_plain(key, 1) && is_plain(value, 2) && is_key
}
