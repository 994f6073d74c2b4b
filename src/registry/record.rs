//! The records of the topic. Keys and values are JSON, as Confluent's registry, Karapace and Redpanda write them.
//!
//! Compaction compares the bytes of keys, and one key has several spellings: Karapace used to order the fields
//! differently, and Redpanda adds `seq` and `node`. Keys are written as Confluent spells them. Values have only the
//! fields that they need, because Redpanda refuses a field that it does not know.

use crate::config::{Config, Mode};
use crate::contract::{Contract, Metadata, RuleSet, is_default, nullable};
use crate::host::{NewRecord, Record};
use crate::limits::{PARALLEL_RECORDS_MIN, PARSER_THREADS, SETTINGS_BYTES_MAX};
use crate::schema::{Content, Guid, Reference, Schema, TypeName, in_default_context};
use crate::state::Version;
use base64::prelude::{BASE64_STANDARD, Engine};
use millstream_schemas::{KeyFields, SchemaId};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::borrow::Cow;
use std::sync::Arc;
use std::thread;

/// The subject in the NOOP key whose value is the highest id. Other registries skip the record, and since their own
/// NOOP keys have no subject, compaction keeps it.
const HIGHEST_ID: &str = "millstream-highest-id";
/// Bytes of a value at which it is not parsed: twice what a registry that allows 8 MB of schema may need.
const VALUE_BYTES_MAX: usize = 16 << 20;

/// A subject, or `None` for the whole registry.
pub type Scope = Option<Arc<str>>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Key {
    Schema(Arc<str>, i32),
    Config(Scope),
    Mode(Scope),
    DeleteSubject(Arc<str>),
    ClearSubject(Scope),
    HighestId,
}

/// What a record does to the state.
pub enum Change {
    Nothing,
    /// `None` removes the version, as with the next two.
    Version(Arc<str>, i32, Option<Version>),
    Config(Scope, Option<Config>),
    Mode(Scope, Option<Mode>),
    /// Soft-deletes the versions up to this one.
    DeleteSubject(Arc<str>, i32),
    /// Removes the soft-deleted versions.
    ClearSubject(Scope),
    HighestId(i32),
}

/// A parsed record.
pub struct Parsed {
    pub change: Change,
    /// Its key, if the record spells it differently than we do.
    pub respelled: Option<Key>,
    /// The id in a SCHEMA record, which is not given again even if the record is skipped.
    pub id: Option<i32>,
    /// Why the record is skipped.
    pub skipped: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaFields<'a> {
    #[serde(skip_deserializing)]
    subject: &'a str,
    #[serde(skip_deserializing)]
    version: i32,
    id: i32,
    #[serde(skip_serializing_if = "is_default")]
    md5: Option<String>,
    #[serde(skip_serializing)]
    guid: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    schema_type: Option<Cow<'a, str>>,
    #[serde(
        default,
        deserialize_with = "nullable",
        skip_serializing_if = "is_default"
    )]
    references: Vec<Reference>,
    #[serde(skip_serializing_if = "is_default")]
    metadata: Option<Box<Metadata>>,
    #[serde(skip_serializing_if = "is_default")]
    rule_set: Option<Box<RuleSet>>,
    schema: Cow<'a, str>,
    #[serde(default, deserialize_with = "nullable")]
    deleted: bool,
}

/// The fields of the other values, and what is saved of a damaged schema.
#[derive(Deserialize)]
struct OtherFields {
    id: Option<i32>,
    version: Option<i32>,
    mode: Option<Mode>,
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the keys of maps are strings")
}

fn from_json<'a, T: Deserialize<'a>>(bytes: &'a [u8], limit: usize) -> Result<T, String> {
    if bytes.len() > limit {
        return Err(format!("it has more than {limit} bytes"));
    }
    serde_json::from_slice(bytes).map_err(|error| format!("{:.200}", error.to_string()))
}

impl Key {
    pub fn to_bytes(&self) -> Vec<u8> {
        let (keytype, subject, version) = match self {
            Key::Schema(subject, version) => ("SCHEMA", Some(&**subject), Some(*version)),
            Key::Config(scope) => ("CONFIG", scope.as_deref(), None),
            Key::Mode(scope) => ("MODE", scope.as_deref(), None),
            Key::DeleteSubject(subject) => ("DELETE_SUBJECT", Some(&**subject), None),
            Key::ClearSubject(scope) => ("CLEAR_SUBJECT", scope.as_deref(), None),
            Key::HighestId => ("NOOP", Some(HIGHEST_ID), None),
        };
        to_json(&KeyFields {
            keytype: keytype.into(),
            subject: subject.map(Cow::Borrowed),
            version,
            magic: i32::from(version.is_some()),
            seq: None,
        })
    }

    fn with(self, value: &impl Serialize) -> NewRecord {
        NewRecord {
            key: self.to_bytes(),
            value: Some(to_json(value)),
        }
    }

    /// `None` for a record that means nothing to this registry.
    fn of(fields: &KeyFields<'_>) -> Result<Option<Key>, String> {
        let subject = fields.subject.as_deref();
        if fields.keytype == "NOOP" {
            return Ok((subject == Some(HIGHEST_ID)).then_some(Key::HighestId));
        }
        if subject.is_some_and(|subject| in_default_context(subject) != Some(subject)) {
            return Err("contexts are not supported".into());
        }
        let scope = subject.map(Arc::from);
        Ok(Some(match (&*fields.keytype, scope, fields.version) {
            ("SCHEMA", Some(subject), Some(version @ 1..)) => Key::Schema(subject, version),
            ("CONFIG", scope, _) => Key::Config(scope),
            ("MODE", scope, _) => Key::Mode(scope),
            ("DELETE_SUBJECT", Some(subject), _) => Key::DeleteSubject(subject),
            ("CLEAR_SUBJECT", scope, _) => Key::ClearSubject(scope),
            ("SCHEMA" | "DELETE_SUBJECT", ..) => return Err("its key is incomplete".into()),
            (other, ..) => return Err(format!("the key type {other:.40} is not supported")),
        }))
    }

    /// The effect of a tombstone.
    fn removal(self) -> Change {
        match self {
            Key::Schema(subject, number) => Change::Version(subject, number, None),
            Key::Config(scope) => Change::Config(scope, None),
            Key::Mode(scope) => Change::Mode(scope, None),
            Key::HighestId => Change::HighestId(0),
            Key::DeleteSubject(_) | Key::ClearSubject(_) => Change::Nothing,
        }
    }
}

pub fn version(subject: &str, version: &Version) -> NewRecord {
    let Schema { content, guid, .. } = &*version.schema;
    Key::Schema(subject.into(), version.number).with(&SchemaFields {
        subject,
        version: version.number,
        id: version.id,
        md5: (*guid != content.guid()).then(|| BASE64_STANDARD.encode(guid)),
        guid: None,
        schema_type: (!content.kind.is_avro()).then(|| content.kind.as_str().into()),
        references: content.references.clone(),
        metadata: content.contract.metadata.clone(),
        rule_set: content.contract.rule_set.clone(),
        schema: content.text.as_str().into(),
        deleted: version.is_deleted,
    })
}

pub fn config(subject: Option<&str>, config: &Config) -> NewRecord {
    Key::Config(subject.map(Arc::from)).with(config)
}

pub fn mode(subject: Option<&str>, mode: Mode) -> NewRecord {
    Key::Mode(subject.map(Arc::from)).with(&json!({ "mode": mode }))
}

pub fn delete_subject(subject: &str, last: i32) -> NewRecord {
    Key::DeleteSubject(subject.into()).with(&json!({ "subject": subject, "version": last }))
}

pub fn highest_id(id: i32) -> NewRecord {
    Key::HighestId.with(&json!({ "id": id }))
}

/// In order. Parsing takes most of the time of a start, so many records are spread over threads.
pub fn parse_all(records: &[Record]) -> Vec<Parsed> {
    let parse_part = |part: &[Record]| Vec::from_iter(part.iter().map(parse));
    if records.len() < PARALLEL_RECORDS_MIN {
        return parse_part(records);
    }
    let threads = thread::available_parallelism().map_or(1, |it| it.get().min(PARSER_THREADS));
    thread::scope(|scope| {
        let mut parts = records.chunks(records.len().div_ceil(threads));
        let own = parts.next().unwrap_or_default();
        let spawn = |part| {
            let thread = thread::Builder::new().name("registry-parse".into());
            (part, thread.spawn_scoped(scope, move || parse_part(part)))
        };
        let others: Vec<_> = parts.map(spawn).collect();
        let mut all = parse_part(own);
        for (part, thread) in others {
            let parsed = thread.ok().and_then(|thread| thread.join().ok());
            all.extend(parsed.unwrap_or_else(|| parse_part(part)));
        }
        all
    })
}

fn parse(record: &Record) -> Parsed {
    let mut parsed = Parsed {
        change: Change::Nothing,
        respelled: None,
        id: None,
        skipped: None,
    };
    let fields = from_json::<KeyFields<'_>>(&record.key, SETTINGS_BYTES_MAX);
    let fields = fields.map_err(|reason| format!("its key is damaged: {reason}"));
    let (key, fields) = match fields.and_then(|fields| Ok((Key::of(&fields)?, fields))) {
        Ok((Some(key), fields)) => (key, fields),
        Ok((None, _)) => return parsed,
        Err(reason) => {
            parsed.skipped = Some(reason);
            return parsed;
        }
    };
    let value = record.value.as_deref().filter(|value| !value.is_empty());
    let seq = fields.seq;
    if fields.is_void(record.offset, value) {
        parsed.skipped = Some(
            "its seq is not its offset: it lost a race in Redpanda, or was copied without its offset".into(),
        );
    } else {
        parsed.respelled = (key.to_bytes() != record.key).then(|| key.clone());
        parsed.change = match value.map(|value| parse_value(&key, value, seq, record.timestamp)) {
            Some(Ok(change)) => change,
            None => key.clone().removal(),
            // Compaction will keep only this record, so the earlier one must not count.
            Some(Err(reason)) => {
                parsed.skipped = Some(format!("its value is damaged: {reason}"));
                key.clone().removal()
            }
        };
    }
    parsed.id = match (&parsed.change, key, value) {
        (Change::Version(.., Some(version)), ..) => Some(version.id),
        (_, Key::Schema(..), Some(value)) => from_json::<OtherFields>(value, VALUE_BYTES_MAX)
            .ok()
            .and_then(|fields| fields.id),
        _ => None,
    };
    parsed
}

fn parse_value(
    key: &Key,
    value: &[u8],
    seq: Option<i64>,
    timestamp: i64,
) -> Result<Change, String> {
    let other = || from_json::<OtherFields>(value, SETTINGS_BYTES_MAX);
    Ok(match key.clone() {
        Key::Schema(subject, number) => {
            let fields: SchemaFields<'_> = from_json(value, VALUE_BYTES_MAX)?;
            let guid = fields.stored_guid();
            let mut text = fields.schema.into_owned();
            text.shrink_to_fit();
            let content = Content {
                kind: TypeName::new(fields.schema_type.as_deref()),
                text,
                references: fields.references,
                contract: Contract {
                    metadata: fields.metadata,
                    rule_set: fields.rule_set,
                },
            };
            let version = Version {
                number,
                id: fields.id,
                is_deleted: fields.deleted,
                is_from_karapace: content.kind.is_protobuf() && has_type_after_schema(value),
                timestamp,
                schema: Arc::new(Schema::new(content, guid)),
            };
            Change::Version(subject, number, Some(version))
        }
        Key::Config(scope) => {
            let mut config: Config = from_json(value, 16 * SETTINGS_BYTES_MAX)?;
            let is_setting = |name: &str| !matches!(name, "subject" | "offset" | "ts");
            config
                .other
                .retain(|name, value| is_setting(name) && !value.is_null());
            Change::Config(scope, Some(config))
        }
        Key::Mode(scope) => Change::Mode(scope, other()?.mode),
        // Redpanda deletes every version, whichever it names.
        Key::DeleteSubject(subject) => {
            let last = other()?.version.filter(|_| seq.is_none());
            Change::DeleteSubject(subject, last.unwrap_or(i32::MAX))
        }
        Key::ClearSubject(scope) => Change::ClearSubject(scope),
        Key::HighestId => Change::HighestId(other()?.id.unwrap_or_default()),
    })
}

/// Only Karapace writes these fields in this order. Quotes in strings are escaped, so only field names match.
fn has_type_after_schema(value: &[u8]) -> bool {
    let find = |name: &[u8]| value.windows(name.len()).position(|it| it == name);
    find(b"\"schema\":").is_some_and(|schema| find(b"\"schemaType\":") > Some(schema))
}

impl SchemaFields<'_> {
    fn stored_guid(&self) -> Option<Guid> {
        if let Some(md5) = &self.md5 {
            return BASE64_STANDARD.decode(md5).ok()?.try_into().ok();
        }
        match SchemaId::parse(self.guid.as_ref()?)? {
            SchemaId::Guid(guid) => Some(guid),
            SchemaId::Number(_) => None,
        }
    }
}
