//! `produce --encode` and the formats of keys and values: from JSON to what a schema's readers expect.

use super::input::NewRecord;
use super::json::{Typed, decoded_from, typed};
use crate::failure::Failure;
use millstream::sorted::SortedMap;
use millstream_schemas::{Catalog, Encoder, Format, Framing, Scalar, SchemaId, Selector, Side};

pub(super) struct Encoding {
    framing: Option<Framing>,
    /// Whether a line's schema id also goes with a value that a schema file encodes.
    keeps_ids: bool,
    sides: Vec<(Side, Choice)>,
    named: Named,
    /// The first number that has lost digits, until it is reported.
    rounding: Option<String>,
    has_rounded: bool,
}

/// The encoders for the schemas and messages that lines name.
struct Named {
    catalog: Catalog<'static>,
    topic: String,
    /// By side, schema id and message. The schema that a flag has chosen has no id here.
    encoders: SortedMap<(&'static str, Option<SchemaId>, Option<String>), Encoder>,
}

enum Choice {
    Fixed(Box<Encoder>, Format),
    /// By each line's schema id.
    PerLine,
}

/// Refuses a JSON line whose key or value was decoded and would be written as text. It is for a side without a chosen
/// format.
pub(super) fn refuse_decoded(
    line: &[u8],
    side: Side,
    encoding: Option<&Encoding>,
) -> Result<(), String> {
    let name = side.name();
    let Some(format) = decoded_from(line, name) else {
        return Ok(());
    };
    let is_encoded = encoding.is_some_and(|it| it.sides.iter().any(|(own, _)| *own == side));
    let remedy = match typed(line, name)?.schema_id {
        Some(_) if is_encoded => return Ok(()),
        Some(_) => "add --encode".to_owned(),
        None if Scalar::named(&format).is_some() => format!("add --{name}-format {format}"),
        None if format.starts_with("__") => "export the records without decoding".to_owned(),
        None => format!("add --{name}-schema FILE"),
    };
    Err(format!(
        "the {name} was decoded from {format}; {remedy}, or write its JSON as text with --{name}-format raw"
    ))
}

impl Encoding {
    /// Fetches the schemas, so that nothing is sent if one is missing.
    pub(super) fn new(
        formats: [Format; 2],
        mut catalog: Catalog<'static>,
        topic: &str,
        framing: Option<Framing>,
        keeps_ids: bool,
    ) -> Result<Encoding, Failure> {
        let mut sides = Vec::new();
        for (side, format) in [Side::Key, Side::Value].into_iter().zip(formats) {
            match Encoder::new(&format, &mut catalog, topic, side)? {
                Some(encoder) => {
                    let needs_id = matches!(format, Format::Schema(..))
                        && framing.is_some_and(|it| it != Framing::Bare);
                    if needs_id {
                        return Err(Failure::new(
                            "a schema file has no id for a prefix or a header",
                        )
                        .advise("register the schema, and name its subject or id"));
                    }
                    sides.push((side, Choice::Fixed(Box::new(encoder), format)));
                }
                None if matches!(format, Format::Auto) => sides.push((side, Choice::PerLine)),
                None => {}
            }
        }
        Ok(Encoding {
            framing,
            keeps_ids,
            sides,
            rounding: None,
            has_rounded: false,
            named: Named {
                catalog,
                topic: topic.to_owned(),
                encoders: SortedMap::new(),
            },
        })
    }

    /// Describes, once, the first number that has lost digits to a floating-point type.
    pub(super) fn take_first_rounding(&mut self) -> Option<String> {
        self.rounding.take()
    }

    /// Replaces the key and the value. `json` is the record's line if that is a JSON object; its key counts only with
    /// `has_own_key`.
    pub(super) fn apply(
        &mut self,
        record: &mut NewRecord,
        json: Option<&[u8]>,
        has_own_key: bool,
    ) -> Result<(), String> {
        for (side, choice) in &self.sides {
            let in_side = |why: String| format!("{}: {why}", side.name());
            let line = json.filter(|_| has_own_key || *side == Side::Value);
            let typed = line.map(|line| typed(line, side.name())).transpose()?;
            let Typed {
                json,
                is_binary,
                schema_id,
                message,
            } = typed.unwrap_or_default();
            let part = match side {
                Side::Key => &mut record.key,
                Side::Value => &mut record.value,
            };
            // With a schema id, null is a value of the schema rather than a tombstone.
            let text = match (json, &*part) {
                _ if is_binary => continue,
                (Some(json), _) if part.is_some() || schema_id.is_some() => json.as_bytes(),
                (_, Some(bytes)) => bytes,
                (_, None) => continue,
            };
            let is_other = |first: &Encoder| {
                let names = first.message().zip(message.as_deref());
                names.is_some_and(|(first, named)| first != named)
            };
            let encoder = match (choice, schema_id) {
                (Choice::Fixed(first, Format::Schema(schema, None)), _) if is_other(first) => {
                    let format = |message| Format::Schema(schema.clone(), message);
                    self.named.encoder(*side, None, message, format)?
                }
                (Choice::Fixed(first, Format::Registered(selector, None)), _)
                    if is_other(first) =>
                {
                    let format = |message| Format::Registered(selector.clone(), message);
                    self.named.encoder(*side, None, message, format)?
                }
                (Choice::Fixed(encoder, _), _) => &**encoder,
                (Choice::PerLine, None) => continue,
                (Choice::PerLine, Some(id)) => {
                    let format = |message| Format::Registered(Some(Selector::Id(id)), message);
                    self.named.encoder(*side, Some(id), message, format)?
                }
            };
            // Only the user knows whether the file is the schema with that id.
            let is_file = matches!(choice, Choice::Fixed(_, Format::Schema(..)));
            let line_id = schema_id.filter(|_| is_file);
            if let Some(id) = line_id
                && !self.keeps_ids
                && self.framing.is_none()
            {
                return Err(in_side(format!(
                    "the line names schema {id}; add --encode to keep that id if the file is the same schema, or \
                     --framing none to drop it"
                )));
            }
            let has_header = record.headers.iter().any(|(name, _)| name == side.header());
            let usual = if has_header {
                Framing::Header
            } else {
                Framing::Prefix
            };
            let framing = self.framing.unwrap_or(usual);
            let encoded = match line_id {
                Some(id) => encoder.encode_as(text, framing, &[id]),
                None => encoder.encode(text, framing),
            };
            let encoded = encoded.map_err(in_side)?;
            *part = Some(encoded.bytes);
            if let Some(rounding) = encoded.rounding.filter(|_| !self.has_rounded) {
                (self.rounding, self.has_rounded) = (Some(in_side(rounding)), true);
            }
            if encoder.has_id() || line_id.is_some() {
                record.headers.retain(|(name, _)| name != side.header());
                record.headers.extend(
                    encoded
                        .id_header
                        .map(|id| (side.header().to_vec(), Some(id))),
                );
            }
        }
        Ok(())
    }
}

impl Named {
    /// `format` gives the schema for `id` with that message.
    fn encoder(
        &mut self,
        side: Side,
        id: Option<SchemaId>,
        message: Option<String>,
        format: impl FnOnce(Option<String>) -> Format,
    ) -> Result<&Encoder, String> {
        let name = (side.name(), id, message.clone());
        if !self.encoders.contains_key(&name) {
            let encoder = Encoder::new(&format(message), &mut self.catalog, &self.topic, side)
                .map_err(|why| format!("{}: {why}", side.name()))?;
            self.encoders
                .extend(encoder.map(|encoder| (name.clone(), encoder)));
        }
        Ok(&self.encoders[&name])
    }
}
