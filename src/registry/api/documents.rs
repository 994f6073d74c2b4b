//! The JSON of responses.

use super::Call;
use crate::contract::{Metadata, RuleSet};
use crate::decide::Context;
use crate::failure::{Code, Failure, Result};
use crate::limits::RESPONSE_BYTES_MAX;
use crate::memory::Allowance;
use crate::schema::{Content, Reference};
use crate::state::Version;
use millstream_schemas::SchemaId;
use serde::Serialize;
use std::borrow::Cow;

pub type Reply = Vec<u8>;

pub fn reply(value: &impl Serialize) -> Result<Reply> {
    Ok(serde_json::to_vec(value).expect("the keys of maps are strings"))
}

pub fn list<T: Serialize>(allowance: &Allowance, items: impl Iterator<Item = T>) -> Result<Reply> {
    let mut out = vec![b'['];
    for item in items {
        if out.len() > 1 {
            out.push(b',');
        }
        serde_json::to_writer(&mut out, &item).expect("the keys of maps are strings");
        // The next item may double the buffer.
        allowance
            .admit(2 * out.len())
            .map_err(|why| Code::NeedsMemory.because(why))?;
        if out.len() >= RESPONSE_BYTES_MAX {
            return Err(Code::NotPermitted.because(format!(
                "The list has more than {} MiB; read it in parts, with offset and limit",
                RESPONSE_BYTES_MAX >> 20
            )));
        }
    }
    out.push(b']');
    Ok(out)
}

/// A version of a subject. Routes remove the fields that they lack.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Document<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    guid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_type: Option<&'a str>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    references: &'a [Reference],
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<&'a RuleSet>,
    schema: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_id: Option<i32>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub aliases: &'a [&'a str],
}

impl<'a> Document<'a> {
    /// With the stored text.
    pub fn new(call: &Call, subject: &'a str, version: &'a Version) -> Document<'a> {
        let Content {
            kind,
            text,
            references,
            contract,
        } = version.content();
        let details = call.wants_details;
        Document {
            subject: Some(subject),
            version: Some(version.number),
            id: Some(version.id),
            guid: details.then(|| SchemaId::Guid(version.schema.guid).to_string()),
            schema_type: (details || !kind.is_avro()).then_some(kind.as_str()),
            references,
            metadata: contract.metadata.as_deref(),
            rule_set: contract.rule_set.as_deref(),
            schema: text.into(),
            ts: (details && version.timestamp > 0).then_some(version.timestamp),
            deleted: details.then_some(version.is_deleted),
            max_id: None,
            aliases: &[],
        }
    }

    /// With the text in the format that the request asks for.
    pub fn formatted(
        cx: &Context<'_>,
        call: &Call,
        subject: &'a str,
        version: &'a Version,
    ) -> Result<Document<'a>> {
        call.refuse(&["findTags"])?;
        Ok(Document {
            schema: format(cx, call, version.content())?,
            ..Document::new(call, subject, version)
        })
    }
}

/// A format of another type of schema has no effect, since a client asks before it knows the type.
pub fn format<'a>(cx: &Context<'_>, call: &Call, content: &'a Content) -> Result<Cow<'a, str>> {
    let name = call
        .value("format")
        .unwrap_or("default")
        .to_ascii_lowercase();
    let is_protobuf = content.kind.is_protobuf();
    let is_unchanged = match name.as_str() {
        "serialized" if is_protobuf => {
            let parsed = cx.parse_stored(content).map_err(Failure::invalid_schema)?;
            return Ok(parsed
                .serialized()
                .map_or(content.text.as_str().into(), Cow::Owned));
        }
        "resolved" if content.kind.is_avro() && !content.references.is_empty() => {
            let resolved = cx.parse_stored(content).and_then(|it| it.resolved());
            return resolved.map(Cow::Owned).map_err(Failure::invalid_schema);
        }
        "default" | "serialized" | "resolved" => true,
        "ignore_extensions" => !is_protobuf,
        _ => false,
    };
    match is_unchanged {
        true => Ok(content.text.as_str().into()),
        false => Err(Failure::unsupported(&format!(
            "the format {name} for this schema"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;

    #[test]
    fn an_endless_list_is_refused() {
        let item = RawValue::from_string("1".repeat(10_000)).unwrap();
        let allowance = super::Allowance::new(0, usize::MAX);
        let failure = super::list(&allowance, std::iter::repeat(&item)).unwrap_err();
        assert!(failure.message.contains("offset and limit"));
    }
}
