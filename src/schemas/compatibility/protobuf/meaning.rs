//! What a file means, however a compiler or another registry has spelled it.
//!
//! These texts are only compared. The normalized text is stored, and GUIDs follow from it, so it must not change.

use super::symbols::{Symbol, Symbols};
use super::{
    Enum, Field, FieldType, File, Import, Label, Message, Protobuf, Scope, Setting, Syntax, Value,
    camel_case, normalize, text,
};
use crate::compatibility::{Meaning, Omissions};
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;

/// The standard options that change a record's bytes, its values or its JSON.
const SIGNIFICANT_OPTIONS: [&str; 3] = ["default", "json_name", "message_set_wire_format"];
/// The values of `optimize_for`, which are numbered from 1.
const OPTIMIZE_MODES: [&str; 3] = ["SPEED", "CODE_SIZE", "LITE_RUNTIME"];

impl Protobuf {
    pub fn meaning(&self) -> Meaning {
        meaning(self.file.clone(), &Symbols::new(self))
    }

    /// Ignores the file's own options, which configure code generators.
    pub fn meaning_of_types(mut self) -> Meaning {
        self.file.options.clear();
        self.meaning()
    }

    /// One for each text that a release of Karapace would store.
    pub fn meanings_in_karapace(&self, omissions: Omissions) -> Vec<Meaning> {
        let reduced = |keeps_message_options: bool| {
            let mut file = self.file.clone();
            walk(&mut file.scope, &mut |node| {
                if let Node::Enum(it) = node {
                    it.reserved.clear();
                }
            });
            if self.is_descriptor {
                reduce_descriptor(&mut file, omissions, keeps_message_options);
            }
            meaning(file.clone(), &Symbols::of(&file, &self.referenced))
        };
        let mut meanings = vec![reduced(false)];
        meanings.extend(self.is_descriptor.then(|| reduced(true)));
        meanings
    }
}

/// Karapace keeps less of a descriptor than of a text. Only its later releases keep a message's `map_entry` and `deprecated`.
fn reduce_descriptor(file: &mut File, omissions: Omissions, keeps_message_options: bool) {
    let is_proto3 = file.syntax == Some(Syntax::Proto3);
    let is_strict = omissions == Omissions::Harmless;
    let is_required = |option: &Setting| is_strict && is_significant(option);
    let is_set = |option: &Setting, name: &str| option.name == [name] && option.is_word("true");
    file.services.clear();
    for (kind, _) in file.imports.iter_mut().filter(|it| it.0 == Import::Weak) {
        *kind = Import::Plain;
    }
    file.options.retain(|it| is_strict || !is_significant(it));
    for option in (file.options.iter_mut()).filter(|it| it.name == ["optimize_for"]) {
        if let Some(index) = OPTIMIZE_MODES.iter().position(|it| option.is_word(it)) {
            option.value = Value::Word((index + 1).to_string());
        }
    }
    walk(&mut file.scope, &mut |node| match node {
        Node::Scope(scope) => {
            (scope.extends).retain(|it| is_strict && !it.message.starts_with(".google.protobuf."));
        }
        Node::Message(message) => {
            message.is_map_entry &= keeps_message_options;
            message.extensions.clear();
            message.options.retain(|it| {
                is_required(it)
                    || keeps_message_options
                        && (is_set(it, "map_entry") || is_set(it, "deprecated"))
            });
        }
        Node::Field(field) => {
            field.label = field.label.filter(|it| is_proto3 || *it != Label::Optional);
            field.options.retain(is_required);
        }
        Node::Enum(it) => {
            it.options.retain(is_required);
            for constant in &mut it.constants {
                (constant.options).retain(|it| is_required(it) || is_set(it, "deprecated"));
            }
        }
        Node::Options(_) => {}
    });
}

/// A descriptor's only custom options are Confluent's, which hold logical types and the tags that rules act on.
fn is_significant(option: &Setting) -> bool {
    (option.name.first())
        .is_some_and(|it| it.starts_with('(') || SIGNIFICANT_OPTIONS.contains(&it.as_str()))
}

fn meaning(mut file: File, symbols: &Symbols<'_>) -> Meaning {
    let order = order(&mut file.scope);
    let mut normal = normalize::file(file, symbols);
    let mut reader = OptionReader {
        symbols,
        fields: HashMap::new(),
    };
    reader.options(&mut normal.options);
    for service in &mut normal.services {
        reader.options(&mut service.options);
        (service.methods.iter_mut()).for_each(|it| reader.options(&mut it.options));
    }
    walk(&mut normal.scope, &mut |node| {
        match node {
        Node::Field(field) => field.options.retain(|it| {
            it.name != ["json_name"]
                || !matches!(&it.value, Value::Bytes(name) if name == camel_case(&field.name).as_bytes())
        }),
        Node::Options(options) => reader.options(options),
        Node::Scope(_) | Node::Message(_) | Node::Enum(_) => {}
    }
    });
    let content = text::print(&normal);
    Meaning { content, order }
}

/// What normalization discards although a reader can notice it: the indexes of messages, which count declared map
/// entries; the order of fields and constants, which decides defaults and aliases; and the sign of a zero default.
fn order(scope: &mut Scope) -> String {
    let mut order = String::new();
    walk(scope, &mut |node| match node {
        Node::Scope(scope) => {
            let messages = scope.messages.iter().enumerate();
            for (index, _) in messages.filter(|(_, it)| it.as_map_entry().is_none()) {
                _ = write!(order, "{index} ");
            }
        }
        Node::Message(message) if message.as_map_entry().is_none() => {
            let is_negative = |it: &Setting| {
                it.name == ["default"]
                    && matches!(&it.value, Value::Word(it) if it.starts_with('-'))
            };
            for (field, _) in message.all_fields() {
                order.extend(field.options.iter().any(is_negative).then_some('-'));
                order.extend([&field.name, " "]);
            }
        }
        Node::Enum(it) => order.extend(it.constants.iter().flat_map(|it| [&it.name, " "])),
        Node::Message(_) | Node::Field(_) | Node::Options(_) => {}
    });
    order
}

/// Reads custom options by their declared types. Karapace quotes every scalar in them, and Confluent's registry 8.3
/// normalizes `(rule).size.min = 1, (rule).size.max = 9` to `size: [{min: 1}, {max: 9}]`, as if `size` were repeated.
struct OptionReader<'a> {
    symbols: &'a Symbols<'a>,
    /// By the names of the message and the field, which keeps the work linear.
    fields: HashMap<&'a str, HashMap<&'a str, &'a Field>>,
}

impl OptionReader<'_> {
    /// The options are normalized, so extensions have full names.
    fn options(&mut self, options: &mut [Setting]) {
        for option in options {
            if let [name] = &option.name[..]
                && let Some(name) = normalize::parenthesized(name)
                && let Some((full, Some(field))) = self.symbols.extension("", name)
            {
                let scope = full.rsplit_once('.').map_or("", |it| it.0);
                self.value(&mut option.value, field, scope);
                normalize::normalize_value(&mut option.value);
            }
        }
    }

    fn value(&mut self, value: &mut Value, field: &Field, scope: &str) {
        let FieldType::Named(name) = &field.kind else {
            return;
        };
        if let Value::List(parts) = value
            && field.label != Some(Label::Repeated)
            && parts.iter().all(|it| matches!(it, Value::Message(_)))
        {
            *value = concatenate(std::mem::take(parts));
        }
        match value {
            Value::List(items) => items.iter_mut().for_each(|it| self.value(it, field, scope)),
            Value::Message(members) => {
                let Some((full, Symbol::Message(message, _))) = self.symbols.resolve(scope, name)
                else {
                    return;
                };
                let by_name = || {
                    message
                        .all_fields()
                        .map(|(it, _)| (&*it.name, it))
                        .collect()
                };
                for (name, member) in members {
                    let fields = self.fields.entry(full).or_insert_with(by_name);
                    if let Some(field) = fields.get(name.as_str()).copied() {
                        self.value(member, field, full);
                    }
                }
            }
            Value::Bytes(bytes) if !matches!(name.as_str(), "string" | "bytes") => {
                let is_in_word = |it: &u8| it.is_ascii_alphanumeric() || b"_.+-".contains(it);
                if !bytes.is_empty() && bytes.iter().all(is_in_word) {
                    *value = Value::Word(String::from_utf8_lossy(bytes).into_owned());
                }
            }
            Value::Word(_) | Value::Bytes(_) => {}
        }
    }
}

/// One message with the members of all, each as a list of its values.
fn concatenate(messages: Vec<Value>) -> Value {
    let mut all = BTreeMap::new();
    for message in messages {
        if let Value::Message(members) = message {
            for (name, value) in members {
                let values = all.entry(name).or_insert(Value::List(Vec::new()));
                values.append(value);
            }
        }
    }
    Value::Message(all.into_iter().collect())
}

enum Node<'a> {
    Scope(&'a mut Scope),
    Message(&'a mut Message),
    Field(&'a mut Field),
    Enum(&'a mut Enum),
    Options(&'a mut [Setting]),
}

/// Visits each node before its children.
fn walk(scope: &mut Scope, visit: &mut dyn FnMut(Node<'_>)) {
    visit(Node::Scope(scope));
    for message in &mut scope.messages {
        walk_message(message, visit);
    }
    for it in &mut scope.enums {
        visit(Node::Enum(it));
        visit(Node::Options(&mut it.options));
        (it.constants.iter_mut()).for_each(|it| visit(Node::Options(&mut it.options)));
    }
    for extend in &mut scope.extends {
        walk_fields(&mut extend.fields, visit);
    }
}

fn walk_message(message: &mut Message, visit: &mut dyn FnMut(Node<'_>)) {
    visit(Node::Message(message));
    visit(Node::Options(&mut message.options));
    walk_fields(&mut message.fields, visit);
    for oneof in &mut message.oneofs {
        visit(Node::Options(&mut oneof.options));
        walk_fields(&mut oneof.fields, visit);
    }
    walk(&mut message.scope, visit);
}

fn walk_fields(fields: &mut [Field], visit: &mut dyn FnMut(Node<'_>)) {
    for field in fields {
        visit(Node::Field(field));
        visit(Node::Options(&mut field.options));
        if let FieldType::Group(message) = &mut field.kind {
            walk_message(message, visit);
        }
    }
}
