//! Reads a descriptor into a file. The caller prints and parses that, so only what could break the text is checked here.

use super::{UNINTERPRETED, message_type};
use crate::compatibility::limits::{Counter, PROTO_DEPTH_MAX, Strictness};
use crate::compatibility::protobuf::symbols::SCALARS;
use crate::compatibility::protobuf::{
    Constant, Enum, Extend, Field, FieldType, File, Import, Label, Message, Method, Oneof,
    Reserved, Scope, Service, Setting, Syntax, Value, is_identifier, parse,
};
use crate::limits::ELEMENTS_MAX;
use prost_reflect::prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, skip_field,
};
use prost_reflect::prost_types::field_descriptor_proto::{Label as LabelCode, Type};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value as Dynamic};
use std::collections::{HashMap, HashSet};

type Result<T> = std::result::Result<T, String>;

pub fn decode(bytes: &[u8], strictness: Strictness) -> Result<File> {
    let descriptor = message_type("FileDescriptorProto");
    let mut messages = Counter::new(2 * ELEMENTS_MAX, "parts", strictness);
    let mut values = Counter::new(5 * ELEMENTS_MAX, "values", strictness);
    count_parts(&descriptor, bytes, 0, (&mut messages, &mut values))?;
    let decoded = DynamicMessage::decode(descriptor, bytes).map_err(|error| error.to_string())?;
    let file = Part(&decoded);
    let syntax = match file.text("syntax").unwrap_or_default() {
        "" => None,
        "proto2" => Some(Syntax::Proto2),
        "proto3" => Some(Syntax::Proto3),
        other => return Err(format!("the syntax {other:.20} is not supported")),
    };
    let indexes =
        |name| -> HashSet<i32> { file.list(name).iter().filter_map(Dynamic::as_i32).collect() };
    let (public, weak) = (indexes("public_dependency"), indexes("weak_dependency"));
    let imports = file
        .texts("dependency")
        .zip(0..)
        .map(|(name, index)| match () {
            () if public.contains(&index) => (Import::Public, name),
            () if weak.contains(&index) => (Import::Weak, name),
            () => (Import::Plain, name),
        });
    let reader = Reader {
        is_proto3: syntax == Some(Syntax::Proto3),
    };
    let mut messages = reader.messages(file, "message_type")?;
    Ok(File {
        syntax,
        package: match file.text("package") {
            None | Some("") => String::new(),
            Some(_) => file.name("package")?,
        },
        imports: imports.collect(),
        options: file.options(),
        scope: Scope {
            extends: reader.extends(file, &mut messages)?,
            enums: file.each("enum_type", enumeration)?,
            messages: messages.remaining(),
        },
        services: file.each("service", service)?,
    })
}

/// Bounds what decoding allocates: a message takes hundreds of bytes, and can be sent in two. A value of a packed
/// field can be sent in one.
fn count_parts(
    descriptor: &MessageDescriptor,
    mut bytes: &[u8],
    depth: usize,
    (messages, values): (&mut Counter, &mut Counter),
) -> Result<()> {
    messages.add(1)?;
    if depth > PROTO_DEPTH_MAX {
        return Err(format!("it is nested deeper than {PROTO_DEPTH_MAX} levels"));
    }
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).map_err(|error| error.to_string())?;
        let kind = descriptor.get_field(number).map(|it| it.kind());
        match (
            kind.or_else(|| Some(descriptor.get_extension(number)?.kind())),
            wire_type,
        ) {
            (_, WireType::StartGroup) => return Err("it contains a group".into()),
            (Some(Kind::Message(inner)), WireType::LengthDelimited) => {
                let length = decode_varint(&mut bytes)
                    .ok()
                    .and_then(|it| it.try_into().ok());
                let content = length.and_then(|length: usize| bytes.split_off(..length));
                let content = content.ok_or("it is cut short")?;
                count_parts(&inner, content, depth + 1, (messages, values))?;
            }
            (kind, _) => {
                let before = bytes.len();
                skip_field(wire_type, number, &mut bytes, DecodeContext::default())
                    .map_err(|error| error.to_string())?;
                let is_packed = wire_type == WireType::LengthDelimited
                    && !matches!(kind, None | Some(Kind::String | Kind::Bytes));
                values.add(if is_packed { before - bytes.len() } else { 1 })?;
            }
        }
    }
    Ok(())
}

struct Reader {
    is_proto3: bool,
}

/// The messages of a scope. A group takes its own away.
struct Messages {
    all: Vec<Option<Message>>,
    indexes: HashMap<String, usize>,
}

impl Messages {
    fn take(&mut self, type_name: &str) -> Option<Message> {
        self.all[*self.indexes.get(type_name.rsplit('.').next()?)?].take()
    }

    fn remaining(self) -> Vec<Message> {
        self.all.into_iter().flatten().collect()
    }
}

impl Reader {
    fn messages(&self, parent: Part<'_>, name: &str) -> Result<Messages> {
        let all = parent.each(name, |it| self.message(it))?;
        let indexes = all.iter().map(|it| it.name.clone()).zip(0..).collect();
        let all = all.into_iter().map(Some).collect();
        Ok(Messages { all, indexes })
    }

    fn message(&self, part: Part<'_>) -> Result<Message> {
        let mut nested = self.messages(part, "nested_type")?;
        let mut oneofs = part.each("oneof_decl", |it| {
            Ok(Oneof {
                name: it.name("name")?,
                options: it.options(),
                fields: Vec::new(),
            })
        })?;
        let mut fields = Vec::new();
        for field in part.parts("field") {
            // An optional field of proto3 has a oneof of its own, which the text does not show.
            let Some(index) = field
                .number("oneof_index")
                .filter(|_| !field.is("proto3_optional"))
            else {
                fields.push(self.field(field, &mut nested)?);
                continue;
            };
            let oneof = usize::try_from(index)
                .ok()
                .and_then(|index| oneofs.get_mut(index));
            let member = Field {
                label: None,
                ..self.field(field, &mut nested)?
            };
            oneof
                .ok_or("a field is in a oneof that does not exist")?
                .fields
                .push(member);
        }
        oneofs.retain(|it| !it.fields.is_empty());
        let extensions = part.parts("extension_range");
        Ok(Message {
            name: part.name("name")?,
            is_map_entry: part
                .get("options")
                .and_then(Dynamic::as_message)
                .is_some_and(|it| Part(it).is("map_entry")),
            reserved: part.reserved(1),
            options: part.options(),
            fields,
            oneofs,
            extensions: extensions
                .map(|it| (vec![it.range(1)], it.options()))
                .collect(),
            scope: Scope {
                extends: self.extends(part, &mut nested)?,
                enums: part.each("enum_type", enumeration)?,
                messages: nested.remaining(),
            },
        })
    }

    fn extends(&self, parent: Part<'_>, messages: &mut Messages) -> Result<Vec<Extend>> {
        let mut extends: Vec<Extend> = Vec::new();
        for part in parent.parts("extension") {
            let (message, field) = (part.name("extendee")?, self.field(part, messages)?);
            match extends.last_mut() {
                Some(last) if last.message == message => last.fields.push(field),
                _ => extends.push(Extend {
                    message,
                    fields: vec![field],
                }),
            }
        }
        Ok(extends)
    }

    fn field(&self, part: Part<'_>, messages: &mut Messages) -> Result<Field> {
        let code = part.number("type");
        let scalar = SCALARS.iter().find(|it| Some(it.1 as i32) == code);
        let type_name = match scalar {
            Some((name, _)) => (*name).to_owned(),
            None => part.name("type_name")?,
        };
        let (name, kind) = match code == Some(Type::Group as i32) {
            true => {
                let group = messages.take(&type_name).ok_or("a group has no message")?;
                (group.name.clone(), FieldType::Group(group.into()))
            }
            false => (part.name("name")?, FieldType::Named(type_name)),
        };
        let label = match part.number("label").and_then(|it| it.try_into().ok()) {
            Some(LabelCode::Repeated) => Some(Label::Repeated),
            Some(LabelCode::Required) => Some(Label::Required),
            _ => (!self.is_proto3 || part.is("proto3_optional")).then_some(Label::Optional),
        };
        let mut options = part.options();
        if let Some(text) = part.text("default_value") {
            let default = default(text, scalar.map(|it| it.1));
            options.push(Setting::new(
                "default",
                default.ok_or("a default is invalid")?,
            ));
        }
        options.extend(
            part.text("json_name")
                .map(|it| Setting::new("json_name", Value::Bytes(it.into()))),
        );
        let number = part.number("number").unwrap_or(0);
        Ok(Field {
            label,
            kind,
            name,
            number,
            options,
        })
    }
}

fn default(text: &str, scalar: Option<Type>) -> Option<Value> {
    let mut bytes = Vec::new();
    let is_word = text
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || b"_.+-".contains(&it));
    match scalar {
        Some(Type::String) => Some(Value::Bytes(text.into())),
        Some(Type::Bytes) => parse::unescape(text, &mut bytes).map(|()| Value::Bytes(bytes)),
        _ => is_word.then(|| Value::Word(text.into())),
    }
}

fn enumeration(part: Part<'_>) -> Result<Enum> {
    Ok(Enum {
        name: part.name("name")?,
        reserved: part.reserved(0),
        options: part.options(),
        constants: part.each("value", |it| {
            let number = it.number("number").unwrap_or(0);
            Ok(Constant {
                name: it.name("name")?,
                number,
                options: it.options(),
            })
        })?,
    })
}

fn service(part: Part<'_>) -> Result<Service> {
    Ok(Service {
        name: part.name("name")?,
        options: part.options(),
        methods: part.each("method", |it| {
            let request = (it.name("input_type")?, it.is("client_streaming"));
            let response = (it.name("output_type")?, it.is("server_streaming"));
            Ok(Method {
                name: it.name("name")?,
                sides: [request, response],
                options: it.options(),
            })
        })?,
    })
}

/// A message of `descriptor.proto`.
#[derive(Clone, Copy)]
struct Part<'a>(&'a DynamicMessage);

impl<'a> Part<'a> {
    fn get(self, name: &str) -> Option<&'a Dynamic> {
        // The value of a field that is set is borrowed.
        match self
            .0
            .has_field_by_name(name)
            .then(|| self.0.get_field_by_name(name))??
        {
            std::borrow::Cow::Borrowed(value) => Some(value),
            std::borrow::Cow::Owned(_) => None,
        }
    }

    fn text(self, name: &str) -> Option<&'a str> {
        self.get(name)?.as_str()
    }

    /// Identifiers with dots between them.
    fn name(self, name: &str) -> Result<String> {
        let text = self.text(name).unwrap_or_default();
        match text
            .strip_prefix('.')
            .unwrap_or(text)
            .split('.')
            .all(is_identifier)
        {
            true => Ok(text.to_owned()),
            false => Err(format!("'{text:.80}' is not a name")),
        }
    }

    fn number(self, name: &str) -> Option<i32> {
        self.get(name)
            .and_then(|it| it.as_i32().or(it.as_enum_number()))
    }

    fn is(self, name: &str) -> bool {
        self.get(name).and_then(Dynamic::as_bool) == Some(true)
    }

    fn list(self, name: &str) -> &'a [Dynamic] {
        self.get(name)
            .and_then(Dynamic::as_list)
            .unwrap_or_default()
    }

    fn texts(self, name: &str) -> impl Iterator<Item = String> {
        self.list(name)
            .iter()
            .filter_map(|it| it.as_str().map(str::to_owned))
    }

    fn parts(self, name: &str) -> impl Iterator<Item = Part<'a>> {
        self.list(name)
            .iter()
            .filter_map(Dynamic::as_message)
            .map(Part)
    }

    fn each<T>(self, name: &str, convert: impl FnMut(Part<'a>) -> Result<T>) -> Result<Vec<T>> {
        self.parts(name).map(convert).collect()
    }

    /// Its `end` lies `beyond` its last number: 1 in a message, and 0 in an enum.
    fn range(self, beyond: i32) -> Reserved {
        let [first, end] = ["start", "end"].map(|name| self.number(name).unwrap_or(0));
        Reserved::Numbers(
            first,
            Some(end.saturating_sub(beyond)).filter(|last| *last != first),
        )
    }

    fn reserved(self, beyond: i32) -> Vec<Vec<Reserved>> {
        let ranges = self.parts("reserved_range").map(|it| it.range(beyond));
        let names = self.texts("reserved_name").map(Reserved::Name);
        ranges.chain(names).map(|it| vec![it]).collect()
    }

    fn options(self) -> Vec<Setting> {
        let Some(options) = self.get("options").and_then(Dynamic::as_message) else {
            return Vec::new();
        };
        let mut settings = Vec::new();
        for (name, value) in members(options) {
            match value {
                Value::List(items) => {
                    settings.extend(items.into_iter().map(|it| Setting::new(&name, it)))
                }
                value => settings.push(Setting::new(&name, value)),
            }
        }
        settings.extend(options.extensions().filter_map(|(extension, it)| {
            let name = format!("({})", extension.full_name());
            Some(Setting::new(&name, value(&extension.kind(), it)?))
        }));
        settings
    }
}

/// The fields that are set, in the order of their declaration.
fn members(message: &DynamicMessage) -> Vec<(String, Value)> {
    let descriptor = message.descriptor();
    let declared = descriptor
        .descriptor_proto()
        .field
        .iter()
        .map(|it| it.name());
    let set = declared
        .filter(|name| *name != UNINTERPRETED)
        .filter_map(|name| {
            let set = Part(message).get(name)?;
            Some((
                name.to_owned(),
                value(&descriptor.get_field_by_name(name)?.kind(), set)?,
            ))
        });
    set.collect()
}

/// Options have no values of other types.
fn value(kind: &Kind, dynamic: &Dynamic) -> Option<Value> {
    Some(match dynamic {
        Dynamic::Bool(it) => Value::Word(it.to_string()),
        Dynamic::I32(it) => Value::Word(it.to_string()),
        Dynamic::EnumNumber(it) => Value::Word(kind.as_enum()?.get_value(*it)?.name().to_owned()),
        Dynamic::String(it) => Value::Bytes(it.clone().into()),
        Dynamic::Message(it) => Value::Message(members(it)),
        Dynamic::List(items) => {
            Value::List(items.iter().filter_map(|it| value(kind, it)).collect())
        }
        _ => return None,
    })
}
