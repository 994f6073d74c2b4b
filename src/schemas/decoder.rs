//! Decodes one key or value by the format that the user has chosen.

use crate::encoder::Framing;
use crate::framing::{SchemaId, Side, read_path};
use crate::json::{self, Mismatch, quote};
use crate::limits::TEXT_BYTES_MAX;
use crate::registry::{Catalog, LookupError, Selector};
use crate::scalar::Scalar;
use crate::schema::{Compiled, Schema};
use crate::{group_records, protobuf};
use std::fmt;
use std::mem::discriminant;
use std::sync::Arc;

/// How to read or write a key or value.
#[derive(Clone)]
pub enum Format {
    /// As it is.
    Raw,
    /// By the schema that the record names. Decoding also knows the topics of the group and share coordinators.
    Auto,
    /// A number or a UUID.
    Scalar(Scalar),
    /// By this schema, and for Protobuf as this message.
    Schema(Arc<Schema>, Option<String>),
    /// The same with a schema of the registry. `None` is the latest of the topic's subject.
    Registered(Option<Selector>, Option<String>),
}

/// A key or value, with what else of its record tells its type.
pub struct Payload<'a> {
    /// The record's topic.
    pub topic: &'a str,
    /// Which part of the record it is.
    pub side: Side,
    /// The key or value itself.
    pub bytes: &'a [u8],
    /// The record's key.
    pub key: Option<&'a [u8]>,
    /// From [`Side::find_header`].
    pub id_header: Option<&'a [u8]>,
}

/// What became of a payload.
pub enum Outcome {
    /// Nothing says how to decode it.
    Raw,
    /// It was decoded.
    Decoded(Decoded),
    /// It was not.
    Failed(LookupError),
}

/// A payload as text.
pub struct Decoded {
    /// On one line.
    pub text: String,
    /// Whether the text is JSON. A UUID is not.
    pub is_json: bool,
    /// Such as `Avro` or `int64`.
    pub format: &'static str,
    /// The registry's schema that was used. With any other schema, the one that the record names.
    pub schema_id: Option<SchemaId>,
    /// The full name of a Protobuf message.
    pub message: Option<String>,
    /// Why the text may be wrong.
    pub doubt: Option<Doubt>,
}

/// A payload that can be read in another way too.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Doubt {
    /// Its indexes lead to this Protobuf message if the entries of maps are counted, as Python's serializer does.
    Message(String),
    /// It names this schema, and was read by another Avro schema of the registry.
    Schema(SchemaId),
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Doubt::Message(name) => write!(f, "if Python's serializer wrote it, it is a {name}"),
            Doubt::Schema(id) => write!(f, "it names schema {id}, but is read by the chosen one"),
        }
    }
}

impl Decoded {
    /// The members of a JSON line that `produce --input json --encode` reads, each after a comma.
    pub fn json_members(&self, side: Side) -> String {
        let name = side.name();
        let mut members = match self.is_json {
            true => format!(",\"{name}\":{}", self.text),
            false => format!(",\"{name}\":{}", quote(&self.text)),
        };
        members += &match self.schema_id {
            Some(SchemaId::Number(id)) => format!(",\"{name}_schema_id\":{id}"),
            Some(guid) => format!(",\"{name}_schema_id\":\"{guid}\""),
            None => String::new(),
        };
        if let Some(message) = &self.message {
            members += &format!(",\"{name}_message\":{}", quote(message));
        }
        // The schema id cannot be the mark of decoding, because other tools print one too.
        members += &format!(",\"{name}_decoded\":{}", quote(self.format));
        members
    }
}

/// Decodes the records that one user reads.
pub struct Decoder<'a> {
    /// Where schemas come from.
    pub catalog: Catalog<'a>,
    /// The format of keys.
    pub key: Format,
    /// The format of values.
    pub value: Format,
    /// For keys and for values: where records name their schema, if the format chooses one.
    pub framings: [Option<Framing>; 2],
}

impl Decoder<'_> {
    /// Whether the outcome would be other than [`Outcome::Raw`]. That takes only a look at the first bytes.
    pub fn applies_to(&self, payload: &Payload<'_>) -> bool {
        match self.format(payload.side) {
            Format::Raw => false,
            Format::Auto => {
                group_records::topic(payload.topic).is_some() || Frame::of(payload).is_some()
            }
            Format::Scalar(_) | Format::Schema(..) | Format::Registered(..) => true,
        }
    }

    /// The format of keys or of values.
    pub fn format(&self, side: Side) -> &Format {
        match side {
            Side::Key => &self.key,
            Side::Value => &self.value,
        }
    }

    /// It blocks while it fetches a schema.
    pub fn decode(&mut self, payload: &Payload<'_>) -> Outcome {
        match self.try_decode(payload) {
            Ok(Some(decoded)) => Outcome::Decoded(decoded),
            Ok(None) => Outcome::Raw,
            Err(error) => Outcome::Failed(error),
        }
    }

    fn try_decode(&mut self, payload: &Payload<'_>) -> Result<Option<Decoded>, LookupError> {
        let plain = |format, (text, is_json)| Decoded {
            text,
            is_json,
            format,
            schema_id: None,
            message: None,
            doubt: None,
        };
        let failed = |id: Option<SchemaId>, error: Mismatch| match id {
            Some(id) => LookupError::Unusable(format!("it does not fit schema {id}: {error}")),
            None => LookupError::Unusable(format!("it does not fit the schema: {error}")),
        };
        let ambiguous = || {
            LookupError::Unusable(
                "it fits the schema with and without a prefix; choose a framing".into(),
            )
        };
        let (format, framing) = match payload.side {
            Side::Key => (&self.key, self.framings[0]),
            Side::Value => (&self.value, self.framings[1]),
        };
        let decoded = match format {
            Format::Raw => return Ok(None),
            Format::Scalar(scalar) => plain(
                scalar.name(),
                scalar
                    .decode(payload.bytes)
                    .map_err(LookupError::Unusable)?,
            ),
            Format::Auto if let Some(topic) = group_records::topic(payload.topic) => {
                let value = (payload.side == Side::Value).then_some(payload.bytes);
                let text = group_records::decode(topic, payload.key.unwrap_or_default(), value);
                plain(topic, (text.map_err(LookupError::Unusable)?, true))
            }
            Format::Auto => {
                let Some(frame) = Frame::of(payload) else {
                    return Ok(None);
                };
                let id = frame.id;
                let found = self.catalog.named_by(id, payload.topic, payload.side)?;
                let decoded = frame.decode(&found.schema, None);
                decoded.map_err(|error| failed(Some(id), error))?
            }
            Format::Schema(schema, message) => {
                decode_chosen(schema, message.as_deref(), payload, framing)
                    .ok_or_else(ambiguous)?
                    .map_err(|error| failed(None, error))?
            }
            Format::Registered(selector, message) => {
                let of_topic = || Selector::Subject(payload.side.subject(payload.topic), None);
                let found = self
                    .catalog
                    .find(&selector.clone().unwrap_or_else(of_topic))?;
                let schema_id = found.ids.first().copied();
                let (schema, message) = (&found.schema, message.as_deref());
                let decoded =
                    decode_chosen(schema, message, payload, framing).ok_or_else(ambiguous)?;
                let decoded = decoded.map_err(|error| failed(schema_id, error))?;
                // Avro data has no tags, so another version's fields would take each other's values.
                let is_other = |named: &SchemaId| {
                    let is_rival = |id| discriminant(id) == discriminant(named) && id != named;
                    matches!(schema.0, Compiled::Avro(_)) && found.ids.iter().any(is_rival)
                };
                let other = decoded.schema_id.filter(is_other).map(Doubt::Schema);
                Decoded {
                    schema_id,
                    doubt: decoded.doubt.or(other),
                    ..decoded
                }
            }
        };
        Ok(Some(decoded))
    }
}

/// A payload that names its schema.
struct Frame<'a> {
    id: SchemaId,
    /// What follows the id in a header. With a prefix, a Protobuf path is at the start of `bytes`.
    header_rest: Option<&'a [u8]>,
    bytes: &'a [u8],
}

impl<'a> Frame<'a> {
    fn of(payload: &Payload<'a>) -> Option<Frame<'a>> {
        Frame::in_header(payload).or_else(|| Frame::in_prefix(payload))
    }

    fn in_header(payload: &Payload<'a>) -> Option<Frame<'a>> {
        let (id, rest) = SchemaId::of_header(payload.id_header?)?;
        Some(Frame {
            id,
            header_rest: Some(rest),
            bytes: payload.bytes,
        })
    }

    fn in_prefix(payload: &Payload<'a>) -> Option<Frame<'a>> {
        let (id, bytes) = SchemaId::of_prefix(payload.bytes)?;
        Some(Frame {
            id,
            header_rest: None,
            bytes,
        })
    }

    fn decode(mut self, schema: &Schema, message: Option<&str>) -> json::Result<Decoded> {
        let path = match (&schema.0, &mut self.header_rest) {
            (Compiled::Protobuf(_), None) => Some(read_path(&mut self.bytes)?),
            (Compiled::Protobuf(_), Some(rest)) if !rest.is_empty() => Some(read_path(rest)?),
            _ => None,
        };
        decode_datum(schema, message, Some(self.id), path, self.bytes)
    }
}

/// Decodes by a schema that the user has chosen.
///
/// A bare Avro datum can begin like a prefix; Protobuf and JSON cannot. Returns `None` for a payload that fits both ways,
/// unless there is a `framing`.
fn decode_chosen(
    schema: &Schema,
    message: Option<&str>,
    payload: &Payload<'_>,
    framing: Option<Framing>,
) -> Option<json::Result<Decoded>> {
    let bare = || decode_datum(schema, message, None, None, payload.bytes);
    let (frame, place) = match framing {
        Some(Framing::Bare) => return Some(bare()),
        Some(Framing::Prefix) => (Frame::in_prefix(payload), "a prefix"),
        Some(Framing::Header) => (Frame::in_header(payload), "a header"),
        None => (Frame::of(payload), ""),
    };
    let frame = match frame {
        Some(frame) => frame,
        None if framing.is_none() => return Some(bare()),
        None => {
            return Some(Err(Mismatch::new(format!(
                "it has no schema id in {place}"
            ))));
        }
    };
    if framing.is_some() || frame.header_rest.is_some() || !matches!(schema.0, Compiled::Avro(_)) {
        return Some(frame.decode(schema, message));
    }
    match (frame.decode(schema, message), bare()) {
        (Ok(_), Ok(_)) => None,
        (Ok(only), Err(_)) | (Err(_), Ok(only)) => Some(Ok(only)),
        (Err(error), Err(_)) => Some(Err(error)),
    }
}

/// `schema_id` and `path` are from the payload's prefix or header.
fn decode_datum(
    schema: &Schema,
    message: Option<&str>,
    schema_id: Option<SchemaId>,
    path: Option<Vec<usize>>,
    bytes: &[u8],
) -> json::Result<Decoded> {
    if bytes.len() > TEXT_BYTES_MAX {
        return Err(Mismatch::new(format!(
            "more than {} MiB",
            TEXT_BYTES_MAX >> 20
        )));
    }
    let mut doubt = None;
    let (format, text, message) = match &schema.0 {
        Compiled::Avro(avro) if schema_id.is_some() => ("Avro", avro.decode_framed(bytes)?, None),
        Compiled::Avro(avro) => ("Avro", avro.decode(bytes)?, None),
        Compiled::Json(_) => ("JSON Schema", json::compact(json::parse(bytes)?), None),
        Compiled::Protobuf(file) => {
            let descriptor = match path.filter(|_| message.is_none()) {
                Some(path) => {
                    let descriptor = file.message_at(&path)?;
                    let other = file
                        .message_counting_entries(&path)
                        .filter(|it| *it != descriptor);
                    doubt = other.map(|it| Doubt::Message(it.full_name().to_owned()));
                    descriptor
                }
                None => file.message_named(message)?.0,
            };
            let text = protobuf::decode(&descriptor, bytes)?;
            ("Protobuf", text, Some(descriptor.full_name().to_owned()))
        }
    };
    Ok(Decoded {
        text,
        is_json: true,
        format,
        schema_id,
        message,
        doubt,
    })
}
