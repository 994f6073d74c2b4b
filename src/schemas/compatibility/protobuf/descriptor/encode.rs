//! Writes a file as the descriptor that `protoc` would make of it.
//!
//! The entries of maps and the messages of groups follow the declared messages, so that a record's indexes lead to the
//! same message as in the text.

use super::{POOL, UNINTERPRETED, message_type};
use crate::compatibility::protobuf::normalize::Within;
use crate::compatibility::protobuf::symbols::{Symbol, Symbols, groups, scalar};
use crate::compatibility::protobuf::{
    Enum, Field, FieldType, File, Import, Label, Message, Reserved, Scope, Service, Setting,
    Syntax, Value, entry_name, parse, qualify, text,
};
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::field_descriptor_proto::{Label as LabelCode, Type};
use prost_reflect::{DynamicMessage, Kind, ReflectMessage, Value as Dynamic};
use std::collections::HashSet;

/// What Confluent's registry calls the file. Clients replace it with the name of the reference.
const FILE_NAME: &str = "default";

pub fn encode(file: &File, symbols: &Symbols<'_>) -> Vec<u8> {
    let writer = Writer {
        within: Within {
            symbols,
            scope: &file.package,
        },
        is_proto3: file.syntax == Some(Syntax::Proto3),
    };
    let mut seen = HashSet::new();
    let imports: Vec<_> = file
        .imports
        .iter()
        .filter(|it| seen.insert(&it.1))
        .collect();
    let indexes = |kind| {
        let numbered = imports.iter().zip(0..).filter(|(it, _)| it.0 == kind);
        Dynamic::List(numbered.map(|(_, index)| Dynamic::I32(index)).collect())
    };
    let part = Part::named("FileDescriptorProto", FILE_NAME)
        .with(
            "package",
            (!file.package.is_empty()).then(|| string(&file.package)),
        )
        .with("syntax", writer.is_proto3.then(|| string("proto3")))
        .with(
            "dependency",
            Dynamic::List(imports.iter().map(|it| string(&it.1)).collect()),
        )
        .with("public_dependency", indexes(Import::Public))
        .with("weak_dependency", indexes(Import::Weak))
        .parts("service", file.services.iter().map(|it| writer.service(it)));
    let part = writer.declarations(part, "message_type", &file.scope, &[]);
    writer.options(part, &file.options).0.encode_to_vec()
}

#[derive(Clone, Copy)]
struct Writer<'a> {
    within: Within<'a>,
    is_proto3: bool,
}

impl Writer<'_> {
    fn declarations(
        self,
        part: Part,
        messages_name: &str,
        scope: &Scope,
        fields: &[&Field],
    ) -> Part {
        let extensions = (scope.extends.iter())
            .flat_map(|extend| extend.fields.iter().map(move |it| (extend, it)));
        let fields = fields
            .iter()
            .copied()
            .chain(extensions.clone().map(|it| it.1));
        let messages = scope
            .messages
            .iter()
            .chain(groups(fields.clone()))
            .map(|it| self.message(it));
        let entries = fields.filter_map(map_entry).map(|it| self.message(&it));
        let extensions = extensions.map(|(extend, field)| {
            self.field(field)
                .with("extendee", self.resolve(&extend.message).1)
        });
        part.parts(messages_name, messages.chain(entries))
            .parts(
                "enum_type",
                scope.enums.iter().map(|it| self.enumeration(it)),
            )
            .parts("extension", extensions)
    }

    fn message(self, message: &Message) -> Part {
        let scope = &qualify(self.within.scope, &message.name);
        let inner = Writer {
            within: Within {
                scope,
                ..self.within
            },
            ..self
        };
        let oneof = |name| Part::named("OneofDescriptorProto", name);
        let mut oneofs: Vec<Part> = (message.oneofs.iter())
            .map(|it| inner.options(oneof(&it.name), &it.options))
            .collect();
        let all: Vec<&Field> = message.all_fields().map(|it| it.0).collect();
        let mut names: HashSet<String> = all.iter().map(|it| it.name.clone()).collect();
        names.extend(message.oneofs.iter().map(|it| it.name.clone()));
        let mut fields = Vec::new();
        for (field, mut index) in message.all_fields() {
            if self.is_proto3 && field.label == Some(Label::Optional) {
                let mut name = format!("_{}", field.name.strip_prefix('_').unwrap_or(&field.name));
                while names.contains(&name) {
                    name.insert(0, 'X');
                }
                index = Some(oneofs.len());
                oneofs.push(Part::named("OneofDescriptorProto", &name));
                // Only a stored schema has duplicate fields, which would make these names ever longer.
                names.extend((name.len() <= field.name.len() + 2).then_some(name));
            }
            let index = index.and_then(|it| it.try_into().ok()).map(Dynamic::I32);
            fields.push(inner.field(field).with("oneof_index", index));
        }
        let extension_ranges = message
            .extensions
            .iter()
            .flat_map(|(it, _)| ranges("DescriptorProto.ExtensionRange", it.iter(), 1));
        let part = Part::named("DescriptorProto", &message.name)
            .parts("field", fields)
            .parts("oneof_decl", oneofs)
            .parts("extension_range", extension_ranges)
            .reserved("DescriptorProto.ReservedRange", &message.reserved, 1);
        let part = inner.declarations(part, "nested_type", &message.scope, &all);
        inner.options(part, &message.options)
    }

    fn field(self, field: &Field) -> Part {
        let nested = |name: &str| Some(string(&format!(".{}", qualify(self.within.scope, name))));
        let (mut name, mut label) = (field.name.clone(), field.label);
        let (kind, type_name) = match &field.kind {
            FieldType::Named(name) => self.resolve(name),
            FieldType::Map(..) => {
                label = Some(Label::Repeated);
                (Some(Type::Message), nested(&entry_name(&name)))
            }
            FieldType::Group(group) => {
                name.make_ascii_lowercase();
                (Some(Type::Group), nested(&group.name))
            }
        };
        let label_code = match label {
            Some(Label::Repeated) => LabelCode::Repeated,
            Some(Label::Required) => LabelCode::Required,
            Some(Label::Optional) | None => LabelCode::Optional,
        };
        let special = |name: &str| {
            let option = field.options.iter().rfind(|it| it.name == [name])?;
            Some(Dynamic::String(match &option.value {
                Value::Bytes(bytes) if kind == Some(Type::Bytes) && name == "default" => {
                    text::escaped(bytes)
                }
                Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                Value::Word(word) => {
                    parse::integer(word).map_or_else(|| word.clone(), |it| it.to_string())
                }
                Value::List(_) | Value::Message(_) => return None,
            }))
        };
        let is_proto3_optional = self.is_proto3 && label == Some(Label::Optional);
        let part = Part::named("FieldDescriptorProto", &name)
            .with("number", Dynamic::I32(field.number))
            .with("label", Dynamic::EnumNumber(label_code.into()))
            .with("type", kind.map(|it| Dynamic::EnumNumber(it.into())))
            .with("type_name", type_name)
            .with("default_value", special("default"))
            .with("json_name", special("json_name"))
            .with(
                "proto3_optional",
                is_proto3_optional.then_some(Dynamic::Bool(true)),
            );
        self.options(part, &field.options)
    }

    /// The kind of a type, and its name unless it is a scalar. Only a stored schema has unknown types.
    fn resolve(self, name: &str) -> (Option<Type>, Option<Dynamic>) {
        if let Some(scalar) = scalar(name) {
            return (Some(scalar), None);
        }
        let Some((full, symbol)) = self.within.symbols.resolve(self.within.scope, name) else {
            return (None, Some(string(name)));
        };
        let kind = if matches!(symbol, Symbol::Enum) {
            Type::Enum
        } else {
            Type::Message
        };
        (Some(kind), Some(string(&format!(".{full}"))))
    }

    fn enumeration(self, it: &Enum) -> Part {
        let constants = it.constants.iter().map(|it| {
            let part = Part::named("EnumValueDescriptorProto", &it.name);
            self.options(part.with("number", Dynamic::I32(it.number)), &it.options)
        });
        let part = Part::named("EnumDescriptorProto", &it.name)
            .parts("value", constants)
            .reserved("EnumDescriptorProto.EnumReservedRange", &it.reserved, 0);
        self.options(part, &it.options)
    }

    fn service(self, service: &Service) -> Part {
        let methods = service.methods.iter().map(|method| {
            let [request, response] = &method.sides;
            let part = Part::named("MethodDescriptorProto", &method.name)
                .with("input_type", self.resolve(&request.0).1)
                .with("output_type", self.resolve(&response.0).1)
                .with("client_streaming", request.1.then_some(Dynamic::Bool(true)))
                .with(
                    "server_streaming",
                    response.1.then_some(Dynamic::Bool(true)),
                );
            self.options(part, &method.options)
        });
        let part = Part::named("ServiceDescriptorProto", &service.name).parts("method", methods);
        self.options(part, &service.options)
    }

    fn options(self, part: Part, options: &[Setting]) -> Part {
        let field = part.0.descriptor().get_field_by_name("options");
        let Some(Kind::Message(descriptor)) =
            field.filter(|_| !options.is_empty()).map(|it| it.kind())
        else {
            return part;
        };
        let (mut options, mut message) = (options.to_vec(), DynamicMessage::new(descriptor));
        self.within.options(&mut options);
        for Setting { name, value } in &options {
            let name = name.join(".");
            match POOL.get_extension_by_name(name.trim_matches(['(', ')'])) {
                Some(extension) if extension.containing_message() == message.descriptor() => {
                    if let Some(value) = dynamic(&extension.kind(), value) {
                        message.set_extension(&extension, value);
                    }
                }
                _ => set(&mut message, &name, value),
            }
        }
        let is_set = message.encoded_len() > 0;
        part.with("options", is_set.then_some(Dynamic::Message(message)))
    }
}

/// Sets a field of an option, or adds to it, if it exists and the value fits.
fn set(message: &mut DynamicMessage, name: &str, value: &Value) {
    let Some(field) = message
        .descriptor()
        .get_field_by_name(name)
        .filter(|_| name != UNINTERPRETED)
    else {
        return;
    };
    let items = match value {
        Value::List(items) => items,
        single => std::slice::from_ref(single),
    };
    for item in items.iter().filter_map(|it| dynamic(&field.kind(), it)) {
        match message.get_field_mut(&field) {
            Dynamic::List(list) => list.push(item),
            single => *single = item,
        }
    }
}

fn dynamic(kind: &Kind, value: &Value) -> Option<Dynamic> {
    Some(match (kind, value) {
        (Kind::Bool, Value::Word(word)) => Dynamic::Bool(word.parse().ok()?),
        (Kind::Int32, Value::Word(word)) => Dynamic::I32(word.parse().ok()?),
        (Kind::Enum(it), Value::Word(word)) => {
            Dynamic::EnumNumber(it.get_value_by_name(word)?.number())
        }
        (Kind::String, Value::Bytes(bytes)) => string(&String::from_utf8_lossy(bytes)),
        (Kind::Message(descriptor), Value::Message(members)) => {
            let mut message = DynamicMessage::new(descriptor.clone());
            members
                .iter()
                .for_each(|(name, value)| set(&mut message, name, value));
            Dynamic::Message(message)
        }
        _ => return None,
    })
}

fn map_entry(field: &Field) -> Option<Message> {
    let FieldType::Map(key, value) = &field.kind else {
        return None;
    };
    let fields = [("key", 1, key), ("value", 2, value)].map(|(name, number, kind)| Field {
        label: None,
        kind: FieldType::Named(kind.clone()),
        name: name.to_owned(),
        number,
        options: Vec::new(),
    });
    Some(Message {
        name: entry_name(&field.name),
        options: vec![Setting::new("map_entry", Value::Word("true".into()))],
        fields: fields.into(),
        ..Message::default()
    })
}

/// The `end` of each lies `beyond` its last number.
fn ranges<'a>(
    kind: &str,
    all: impl Iterator<Item = &'a Reserved>,
    beyond: i32,
) -> impl Iterator<Item = Part> {
    all.filter_map(move |range| {
        let Reserved::Numbers(first, last) = range else {
            return None;
        };
        let end = last.unwrap_or(*first).saturating_add(beyond);
        let part = Part(DynamicMessage::new(message_type(kind)));
        Some(
            part.with("start", Dynamic::I32(*first))
                .with("end", Dynamic::I32(end)),
        )
    })
}

fn string(text: &str) -> Dynamic {
    Dynamic::String(text.to_owned())
}

/// A message of `descriptor.proto`.
struct Part(DynamicMessage);

impl Part {
    fn named(kind: &str, name: &str) -> Part {
        Part(DynamicMessage::new(message_type(kind))).with("name", string(name))
    }

    /// The name and the type of the value are constants of this file.
    fn with(mut self, name: &str, value: impl Into<Option<Dynamic>>) -> Part {
        if let Some(value) = value.into() {
            self.0.set_field_by_name(name, value);
        }
        self
    }

    fn parts(self, name: &str, parts: impl IntoIterator<Item = Part>) -> Part {
        let parts = parts.into_iter().map(|it| Dynamic::Message(it.0));
        self.with(name, Dynamic::List(parts.collect()))
    }

    fn reserved(self, kind: &str, statements: &[Vec<Reserved>], beyond: i32) -> Part {
        let names = statements.iter().flatten().filter_map(|it| match it {
            Reserved::Name(name) => Some(string(name)),
            Reserved::Numbers(..) => None,
        });
        self.with("reserved_name", Dynamic::List(names.collect()))
            .parts(
                "reserved_range",
                ranges(kind, statements.iter().flatten(), beyond),
            )
    }
}
