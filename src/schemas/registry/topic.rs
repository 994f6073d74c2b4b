//! The schemas in a registry's topic, as Confluent's registry, Karapace and Redpanda write it: one partition of JSON.
//!
//! A soft-deleted version stays, because old records still name it. A tombstone removes it. Records that cannot be
//! parsed, and those of other types, are skipped.
//!
//! In Redpanda's topic, a record whose `seq` is not its offset has lost a race. But so it seems to have in a copy with
//! other offsets, so it counts where no other record does.

use super::{Cluster, Document, KeyFields, LookupError, OVERHEAD_BYTES, Selector};
use crate::framing::SchemaId;
use crate::limits::{RESPONSE_BYTES_MAX, STORED_BYTES_MAX};
use millstream_client::Error;
use millstream_client::internal::Deadline;
use millstream_formats::batch::{records, scan};
use millstream_formats::internal::inflate_now;
use millstream_formats::types::TopicId;
use millstream_formats::wire::ErrorCode;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A subject and a version.
type Version = (String, i32);

#[derive(Default)]
pub struct Topic {
    name: String,
    id: TopicId,
    next_offset: i64,
    versions: BTreeMap<Version, Arc<Document>>,
    /// One schema can be a version of several subjects.
    ids: BTreeSet<(SchemaId, Version)>,
    /// By subject: the last version that the subject's soft deletion covers.
    deleted_up_to: BTreeMap<String, i32>,
    bytes: usize,
}

#[derive(Deserialize)]
struct SubjectDeletion {
    version: i32,
}

impl Topic {
    pub fn new(name: String) -> Topic {
        Topic {
            name,
            ..Topic::default()
        }
    }

    /// Reads to the end. It succeeds only if a fetch of this reader has, even if there is nothing new.
    pub fn catch_up(
        &mut self,
        reader: &mut dyn Cluster,
        timeout: Duration,
    ) -> Result<(), LookupError> {
        let deadline = Deadline::after(timeout);
        let name = self.name.clone();
        let unavailable = |cause: &str| {
            LookupError::Unavailable(format!("the schemas in {name} cannot be read: {cause}"))
        };
        let failed = |error: Error| match error.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => LookupError::Unusable(format!(
                "no schema registry is configured, and there is no topic {name}"
            )),
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                unavailable("that needs Read on the topic")
            }
            _ => unavailable(&error.to_string()),
        };
        let (id, offsets) = reader.locate(&name).map_err(failed)?;
        if id != self.id || self.next_offset > offsets.end {
            *self = Topic {
                id,
                ..Topic::new(name.clone())
            };
        }
        self.next_offset = self.next_offset.max(offsets.start);
        loop {
            if self.bytes > STORED_BYTES_MAX {
                return Err(unavailable(
                    "they are too many; configure the registry's URL",
                ));
            }
            if let Some(fetched) = reader.fetch(&name, self.next_offset).map_err(failed)?.pop() {
                if !fetched.error.is_none() {
                    return Err(failed(Error::Broker {
                        operation: "fetch".into(),
                        code: fetched.error,
                        message: None,
                    }));
                }
                self.read(&fetched.bytes, deadline)
                    .map_err(|cause| unavailable(&cause))?;
                if self.next_offset >= offsets.end || fetched.bytes.is_empty() {
                    return Ok(());
                }
            }
            if deadline.left().is_none() {
                return Err(unavailable(
                    "reading takes long, and continues with the next attempt",
                ));
            }
        }
    }

    fn read(&mut self, bytes: &[u8], deadline: Deadline) -> Result<(), String> {
        for (start, header) in scan(bytes) {
            let batch = &bytes[start..start + header.size()];
            let corrupt = || format!("the batch at offset {} is corrupt", header.base_offset);
            if !header.crc_holds(batch) {
                return Err(corrupt());
            }
            if !header.is_control() {
                // Threads that hold a part of the budget may be waiting for this registry.
                let contents = inflate_now(&header, batch).map_err(|_| corrupt())?;
                for record in records(&contents.records) {
                    let record = record.map_err(|_| corrupt())?;
                    let offset = contents.header.offset_of(&record).0;
                    if offset < self.next_offset {
                        continue;
                    }
                    self.apply(offset, record.key.unwrap_or_default(), record.value);
                    self.next_offset = offset.saturating_add(1);
                    if self.bytes > STORED_BYTES_MAX || deadline.left().is_none() {
                        return Ok(());
                    }
                }
            }
            self.next_offset = self.next_offset.max(header.next_offset().0);
        }
        Ok(())
    }

    fn apply(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) {
        let Ok(key) = serde_json::from_slice::<KeyFields<'_, IgnoredAny>>(key) else {
            return;
        };
        let is_void = key.is_void(offset, value);
        let Some(subject) = key.subject.map(String::from) else {
            return;
        };
        match (&*key.keytype, key.version) {
            ("SCHEMA", Some(version)) => self.set_version((subject, version), value, is_void),
            ("DELETE_SUBJECT", _) if !is_void => {
                let bytes = OVERHEAD_BYTES + subject.len();
                if self.deleted_up_to.remove(&subject).is_some() {
                    self.bytes -= bytes;
                }
                if let Some(Ok(SubjectDeletion { version })) = value.map(serde_json::from_slice) {
                    self.deleted_up_to.insert(subject, version);
                    self.bytes += bytes;
                }
            }
            _ => {}
        }
    }

    fn set_version(&mut self, version: Version, value: Option<&[u8]>, is_void: bool) {
        if is_void && self.versions.get(&version).is_some_and(|it| !it.is_void) {
            return;
        }
        let bytes = |document: &Document| document.bytes() + 3 * (OVERHEAD_BYTES + version.0.len());
        if let Some(old) = self.versions.remove(&version) {
            self.bytes -= bytes(&old);
            for id in old.ids() {
                self.ids.remove(&(id, version.clone()));
            }
        }
        let value = value.filter(|value| value.len() as u64 <= RESPONSE_BYTES_MAX);
        let Some(document) = value.and_then(|value| serde_json::from_slice::<Document>(value).ok())
        else {
            return;
        };
        let document = Document {
            is_void,
            ..document
        };
        self.bytes += bytes(&document);
        // After a hard deletion, a subject's versions start again.
        if document.deleted != Some(true)
            && let Some(last) = self.deleted_up_to.get_mut(&version.0)
        {
            *last = version.1.saturating_sub(1).min(*last);
        }
        // Each context, ":.NAME:", counts ids of its own.
        let is_unique =
            |id: &SchemaId| matches!(id, SchemaId::Guid(_)) || !version.0.starts_with(":.");
        self.ids.extend(
            document
                .ids()
                .filter(is_unique)
                .map(|id| (id, version.clone())),
        );
        self.versions.insert(version, Arc::new(document));
    }

    pub fn find(&self, selector: &Selector) -> Result<Arc<Document>, LookupError> {
        let found = match selector {
            Selector::Id(id) => {
                let from = self.ids.range((*id, (String::new(), i32::MIN))..);
                from.take_while(|(found, _)| found == id)
                    .filter_map(|(_, version)| self.versions.get(version))
                    .min_by_key(|document| document.is_void)
            }
            Selector::Subject(name, Some(version)) => self.versions.get(&(name.clone(), *version)),
            Selector::Subject(name, None) => {
                let first = self
                    .deleted_up_to
                    .get(name)
                    .map_or(0, |last| last.saturating_add(1));
                let all = self
                    .versions
                    .range((name.clone(), first)..=(name.clone(), i32::MAX));
                all.map(|(_, document)| document)
                    .filter(|document| document.deleted != Some(true))
                    .max_by_key(|document| !document.is_void)
            }
        };
        let missing =
            || LookupError::Unusable(format!("the topic {} has no {selector}", self.name));
        found.cloned().ok_or_else(missing)
    }
}
