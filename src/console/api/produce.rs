//! Produces one record, whose key and value are text, bytes, or JSON that a schema encodes.

use super::changes::{connect, users_topic};
use super::records::{FormatChoice, schema_of_record};
use super::{Context, Failure, Output, Result, exact, parse, parse_exact};
use crate::kafka::View;
use crate::kafka::records::catalog;
use crate::limits::CHANGE_TIMEOUT;
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream::batch::Builder;
use millstream::types::{LeaderEpoch, Offset, Timestamp, TopicId};
use millstream_client::clock::wall_ms;
use millstream_client::internal::{Deadline, To};
use millstream_client::partitioner::partition_for_key;
use millstream_schemas::{Encoded, Encoder, Format, Framing, Selector, Side};
use serde::Deserialize;
use serde_json::json;

type Header = (Vec<u8>, Option<Vec<u8>>);

#[derive(Deserialize)]
struct Request {
    topic: String,
    /// If absent, chosen by the key as the Java producer does, or at random.
    partition: Option<i32>,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, String)>,
    /// They precede `headers`.
    #[serde(default)]
    base64_headers: Vec<(String, Option<String>)>,
    /// Besides the formats of decoding, `base64`, and `record` for the schema of `copy_of`. The default is text.
    #[serde(default)]
    key_format: FormatChoice,
    #[serde(default)]
    value_format: FormatChoice,
    /// The partition and offset of a record of this topic.
    copy_of: Option<(i32, String)>,
}

pub fn produce(context: &Context, body: &[u8]) -> Result<Output> {
    let request: Request = parse(body)?;
    let topic = request.topic.as_str();
    let view = context.view(Some(&[topic]))?;
    let count = users_topic(context, &view, topic)?.partitions.len().max(1);
    let key = request.encode(context, &view, Side::Key)?;
    let value = request.encode(context, &view, Side::Value)?;
    let [key_bytes, value_bytes] = [&key, &value].map(|it| it.as_ref().map(|it| &it.bytes[..]));
    let partition = request.partition.unwrap_or_else(|| {
        let random = millstream::sys::random_bytes::<8>();
        partition_for_key(key_bytes.unwrap_or(&random), count) as i32
    });
    if view.topic(topic)?.get(partition).is_none() {
        return Err(Failure::invalid("The topic has no such partition."));
    }
    let own_headers = request.headers()?;
    let mut headers = Vec::from_iter(own_headers.iter().map(|it| (&it.0[..], it.1.as_deref())));
    let mut warnings = Vec::new();
    for (side, encoded) in [(Side::Key, &key), (Side::Value, &value)] {
        let Some(encoded) = encoded else { continue };
        if let Some(id) = &encoded.id_header {
            headers.push((side.header(), Some(id)));
        }
        warnings.extend(&encoded.rounding);
    }
    let mut batch = Builder::new(Offset(0), LeaderEpoch(-1));
    batch.push(Timestamp(wall_ms()), key_bytes, value_bytes, &headers);
    let mut leader = connect(&view, view.leader(topic, partition), "partition's leader")?;
    let sent = leader.send_produce(
        To::Any,
        (topic, TopicId::default()),
        &[(partition, &batch.finish())],
        -1,
        CHANGE_TIMEOUT.as_millis() as i32 / 2,
    )?;
    let mut offset = None;
    for result in leader.receive_produce(sent)? {
        offset = Some(result.check("produce the record")?.base_offset);
    }
    context.audit(format_args!(
        "produced a record to partition {partition} of topic {topic:?}"
    ));
    Ok(json!({ "partition": partition, "offset": exact(offset), "warnings": warnings }).into())
}

impl Request {
    fn headers(&self) -> Result<Vec<Header>> {
        let decode = |text: &String| from_base64(text, "header");
        let binary = (self.base64_headers.iter())
            .map(|(name, value)| Ok((decode(name)?, value.as_ref().map(decode).transpose()?)));
        let text = (self.headers.iter())
            .map(|(name, value)| Ok((name.clone().into(), Some(value.clone().into()))));
        binary.chain(text).collect()
    }

    /// The key or the value, unless it is null.
    fn encode(&self, context: &Context, view: &View<'_>, side: Side) -> Result<Option<Encoded>> {
        let (text, choice) = match side {
            Side::Key => (&self.key, &self.key_format),
            Side::Value => (&self.value, &self.value_format),
        };
        let Some(text) = text else { return Ok(None) };
        let name = side.name();
        let format = match choice.format.as_str() {
            "base64" => return Ok(Some(unframed(from_base64(text, name)?))),
            "record" => Format::Registered(
                Some(self.copied_schema(context, view, side)?),
                choice.message(),
            ),
            _ => choice.load(name)?,
        };
        if matches!(format, Format::Auto | Format::Raw) {
            return Ok(Some(unframed(text.clone().into())));
        }
        // Validating JSON can take long, and must leave threads for the pages.
        let _permit = context.server.encodings.try_acquire().map_err(|_| {
            let message = "The console is encoding other records. Try again shortly.";
            Failure::new(StatusCode::SERVICE_UNAVAILABLE, message)
        })?;
        let invalid = |reason| Failure::invalid(format!("The {name} cannot be encoded: {reason}"));
        let registry = context.server.access.settings.registry.clone();
        let mut catalog = catalog(&context.viewer.client, registry);
        let deadline = Deadline::after(CHANGE_TIMEOUT);
        let is_out_of_time = move || deadline.left().is_none();
        let encoder = Encoder::untrusted(&format, &mut catalog, &self.topic, side, is_out_of_time);
        let encoder = encoder.map_err(invalid)?;
        let framing = choice.framing(name)?;
        if !encoder.has_id() && framing.is_some_and(|it| it != Framing::Bare) {
            let reason = "only a registered schema has an id for a prefix or a header";
            return Err(invalid(reason.into()));
        }
        let encoded = encoder.encode(text.as_bytes(), framing.unwrap_or(Framing::Prefix));
        encoded.map(Some).map_err(invalid)
    }

    /// The id is read from the record, so a user reaches only schemas of records that the user may read.
    fn copied_schema(&self, context: &Context, view: &View<'_>, side: Side) -> Result<Selector> {
        let unknown = || {
            let name = side.name();
            Failure::invalid(format!(
                "The copied record is gone, or its {name} names no known schema."
            ))
        };
        let (partition, offset) = self.copy_of.as_ref().ok_or_else(unknown)?;
        let place = (self.topic.as_str(), *partition, parse_exact(offset)?);
        let id = schema_of_record(context, view, place, side)?;
        id.map(Selector::Id).ok_or_else(unknown)
    }
}

fn unframed(bytes: Vec<u8>) -> Encoded {
    Encoded {
        bytes,
        id_header: None,
        rounding: None,
    }
}

fn from_base64(text: &str, part: &str) -> Result<Vec<u8>> {
    let compact: String = text.split_ascii_whitespace().collect();
    let invalid = |_| Failure::invalid(format!("The {part} is not valid base64."));
    STANDARD.decode(compact).map_err(invalid)
}
