//! The calls of Confluent's REST API that list, register, check and delete, at a URL or through a broker.

use super::{Backend, Catalog};
use crate::framing::SchemaId;
use millstream_client::internal::{RestRequest, RestResponse};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use std::collections::BTreeSet;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// So many of the longest names fit into a response.
const SUBJECTS_PER_PAGE: usize = 4000;
const PAGES_MAX: usize = 500;
/// Confluent's codes for a version or a subject that has been soft-deleted already.
const SOFT_DELETED: [u32; 2] = [40404, 40406];

/// Why a call has failed.
#[derive(Debug)]
pub struct RestError {
    /// The HTTP status, or 0 if no registry has answered.
    pub status: u16,
    /// Confluent's error code, or 0.
    pub code: u32,
    /// It may have the registry's words.
    pub message: String,
}

/// A schema, with what the call tells of its place.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubjectVersion {
    /// Absent in a lookup by id.
    pub version: Option<i32>,
    /// Likewise.
    pub id: Option<i32>,
    /// Older registries have none.
    pub guid: Option<String>,
    schema_type: Option<String>,
    /// Its text.
    pub schema: String,
    /// Each has a `name`, a `subject` and a `version`.
    pub references: Option<Vec<Value>>,
}

impl SubjectVersion {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub fn schema_type(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }
}

impl RestError {
    fn unanswered(message: impl Into<String>) -> RestError {
        RestError {
            status: 0,
            code: 0,
            message: message.into(),
        }
    }
}

pub(super) fn get(target: &str) -> RestRequest<'_> {
    RestRequest {
        method: "GET",
        target,
        body: &[],
    }
}

/// Whether the name would lead out of its place in a path. Proxies resolve percent-encoded dots too.
fn leaves_path(subject: &str) -> bool {
    matches!(subject, "" | "." | "..")
}

/// A subject as a segment of a path. A name that cannot be one by itself is qualified with the default context.
pub(super) fn segment(subject: &str) -> String {
    let context = if leaves_path(subject) { ":.:" } else { "" };
    format!("{context}{}", utf8_percent_encode(subject, ESCAPED))
}

pub(super) fn parse<T: DeserializeOwned>(response: RestResponse) -> Result<T, RestError> {
    #[derive(Deserialize)]
    struct Refusal {
        error_code: u32,
        message: String,
    }

    let RestResponse { status, body } = response;
    if status == 200 {
        let malformed = |_| RestError::unanswered("the schema registry's response is malformed");
        return serde_json::from_slice(&body).map_err(malformed);
    }
    let (code, message) = match serde_json::from_slice(&body) {
        Ok(Refusal {
            error_code,
            message,
        }) => (error_code, format!("{message:.8000}")),
        Err(_) => (
            0,
            format!("the schema registry responds with status {status}"),
        ),
    };
    Err(RestError {
        status,
        code,
        message,
    })
}

/// Refuses a name that needs the qualifier, which a registry without contexts would register as part of the name.
fn unqualified(subject: &str) -> Result<String, RestError> {
    if leaves_path(subject) {
        return Err(RestError::unanswered(format!(
            "'{subject}' is not a valid name for a subject"
        )));
    }
    Ok(segment(subject))
}

/// Every call fails if there is no registry, if it does not answer, or if it refuses.
#[allow(clippy::missing_errors_doc)]
impl Catalog<'_> {
    fn call<T: DeserializeOwned>(
        &mut self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> Result<T, RestError> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let request = RestRequest {
            method,
            target,
            body: body.as_bytes(),
        };
        let response = match self.registry.asks_broker {
            true => (self.cluster.call_registry(request)).map_err(|error| error.to_string()),
            false => match &mut *self.registry.lock() {
                Backend::Http(http) => http.call(request).map(Some),
                Backend::Topic(_) => Ok(None),
            },
        };
        let response = response.map_err(RestError::unanswered)?;
        parse(response.ok_or_else(|| {
            RestError::unanswered(
                "the broker has no schema registry: set millstream.schema.registry.listener on the brokers, or name \
                 another registry's URL",
            )
        })?)
    }

    /// The names of the subjects, in order.
    pub fn subjects(&mut self, with_deleted: bool) -> Result<BTreeSet<String>, RestError> {
        let mut names = BTreeSet::new();
        for page in 0..PAGES_MAX {
            let (offset, known) = (page * SUBJECTS_PER_PAGE, names.len());
            let target = format!(
                "/subjects?deleted={with_deleted}&offset={offset}&limit={SUBJECTS_PER_PAGE}"
            );
            names.extend(self.call::<Vec<String>>("GET", &target, None)?);
            // A registry that knows no pages returns everything each time.
            if names.len() - known != SUBJECTS_PER_PAGE {
                return Ok(names);
            }
        }
        Err(RestError::unanswered("the registry has too many subjects"))
    }

    /// The numbers of a subject's versions.
    pub fn versions(&mut self, subject: &str, with_deleted: bool) -> Result<Vec<i32>, RestError> {
        let target = format!(
            "/subjects/{}/versions?deleted={with_deleted}",
            segment(subject)
        );
        self.call("GET", &target, None)
    }

    /// A version, also a soft-deleted one, or the latest that is not.
    pub fn version(
        &mut self,
        subject: &str,
        number: Option<i32>,
    ) -> Result<SubjectVersion, RestError> {
        let version = number.map_or("latest".to_owned(), |it| format!("{it}?deleted=true"));
        let target = format!("/subjects/{}/versions/{version}", segment(subject));
        self.call("GET", &target, None)
    }

    /// The schema with this id or GUID.
    pub fn by_id(&mut self, id: SchemaId) -> Result<SubjectVersion, RestError> {
        let target = match id {
            SchemaId::Number(_) => format!("/schemas/ids/{id}"),
            SchemaId::Guid(_) => format!("/schemas/guids/{id}"),
        };
        self.call("GET", &target, None)
    }

    /// The compatibility level that applies to a subject.
    pub fn level(&mut self, subject: &str) -> Result<Option<String>, RestError> {
        let target = format!("/config/{}?defaultToGlobal=true", segment(subject));
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Config {
            compatibility_level: Option<String>,
        }
        Ok(self
            .call::<Config>("GET", &target, None)?
            .compatibility_level)
    }

    /// The version that has this schema, if any has. `schema` is the body of a registration.
    pub fn look_up(
        &mut self,
        subject: &str,
        schema: &Value,
        normalize: bool,
    ) -> Result<Option<SubjectVersion>, RestError> {
        let target = format!("/subjects/{}?normalize={normalize}", unqualified(subject)?);
        match self.call("POST", &target, Some(schema)) {
            Err(RestError {
                code: 40401 | 40403,
                ..
            }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns the schema's id.
    pub fn register(
        &mut self,
        subject: &str,
        schema: &Value,
        normalize: bool,
    ) -> Result<i32, RestError> {
        #[derive(Deserialize)]
        struct Registered {
            id: i32,
        }
        let target = format!(
            "/subjects/{}/versions?normalize={normalize}",
            unqualified(subject)?
        );
        Ok(self.call::<Registered>("POST", &target, Some(schema))?.id)
    }

    /// Why a registration would be refused as incompatible or invalid; `None` if it would not.
    pub fn check(
        &mut self,
        subject: &str,
        schema: &Value,
        normalize: bool,
    ) -> Result<Option<Vec<String>>, RestError> {
        #[derive(Deserialize)]
        struct Verdict {
            is_compatible: bool,
            messages: Option<Vec<String>>,
        }
        let subject = unqualified(subject)?;
        let path = format!("/compatibility/subjects/{subject}/versions");
        let query = format!("verbose=true&normalize={normalize}");
        let mut verdict = self.call::<Verdict>("POST", &format!("{path}?{query}"), Some(schema));
        // Karapace and Redpanda need a version.
        if matches!(
            verdict,
            Err(RestError {
                status: 404 | 405,
                ..
            })
        ) {
            verdict = self.call("POST", &format!("{path}/latest?{query}"), Some(schema));
        }
        let verdict = match verdict {
            Err(RestError {
                code: 40401 | 40402,
                ..
            }) => return Ok(None),
            verdict => verdict?,
        };
        Ok((!verdict.is_compatible).then(|| verdict.messages.unwrap_or_default()))
    }

    /// Deletes a version or the whole subject, and returns the versions.
    pub fn delete(
        &mut self,
        subject: &str,
        version: Option<i32>,
        is_permanent: bool,
    ) -> Result<Vec<i32>, RestError> {
        let version_path = version.map(|it| format!("/versions/{it}"));
        // Another registry may take the qualifier by itself for the whole context.
        let subject = if subject.is_empty() && !self.registry.asks_broker {
            unqualified(subject)?
        } else {
            segment(subject)
        };
        let path = format!("/subjects/{subject}{}", version_path.unwrap_or_default());
        let mut delete = |target: &str| match version {
            Some(number) => (self.call::<IgnoredAny>("DELETE", target, None)).map(|_| vec![number]),
            None => self.call("DELETE", target, None),
        };
        match delete(&path) {
            soft if !is_permanent => soft,
            Err(error) if !SOFT_DELETED.contains(&error.code) => Err(error),
            _ => delete(&format!("{path}?permanent=true")),
        }
    }
}
