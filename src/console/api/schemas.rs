//! The subjects of this broker's schema registry, two versions of one, and the registration of a schema.
//!
//! A registry at a URL is not shown, because the console's login there is not the viewer's.

use super::{Context, Failure, Output, Paged, Result, parse, refuse};
use crate::kafka::records::catalog;
use axum::http::StatusCode;
use millstream_doctor::internal::mistakes;
use millstream_schemas::{Catalog, RestError, Side, indented};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// More than the registry accepts, and little enough for the path of a request.
const SUBJECT_BYTES_MAX: usize = 4 << 10;

impl From<RestError> for Failure {
    fn from(error: RestError) -> Failure {
        let status = match error.status {
            403 => StatusCode::FORBIDDEN,
            404 => StatusCode::NOT_FOUND,
            400..500 => StatusCode::BAD_REQUEST,
            _ => StatusCode::BAD_GATEWAY,
        };
        Failure::new(status, error.message)
    }
}

fn own_registry(context: &Context) -> Option<Catalog<'_>> {
    let registry = &context.server.access.settings.registry;
    (registry.asks_broker()).then(|| catalog(&context.viewer.client, registry.clone()))
}

fn registry_off() -> Failure {
    Failure::not_found("This broker's schema registry is off.")
}

pub fn list(context: &Context, body: &[u8]) -> Result<Output> {
    let Paged { paging } = parse(body)?;
    let Some(mut registry) = own_registry(context) else {
        return Ok(Value::Null.into());
    };
    let names = registry.subjects(false)?.into_iter();
    let selection = paging.select(names.filter(|name| paging.matches(name)).collect());
    let mut document = selection.document(|name| json!({ "name": name }));
    for (index, name) in selection.rows.iter().enumerate() {
        let latest = match registry.version(name, None) {
            // A refusal concerns only this subject: it has just been deleted, say, or it or its name is too large.
            Err(RestError {
                status: 400..500, ..
            }) => continue,
            latest => latest?,
        };
        document["rows"][index] = json!({ "name": name, "type": latest.schema_type(), "version": latest.version, "id": latest.id });
    }
    Ok(document.into())
}

pub fn describe(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        subject: String,
        /// By default the one before `right`, if there is one.
        left: Option<i32>,
        /// By default the latest.
        right: Option<i32>,
    }

    let Request {
        subject,
        left,
        right,
    } = parse(body)?;
    let mut registry = own_registry(context).ok_or_else(registry_off)?;
    let (versions, level) = (
        registry.versions(&subject, false)?,
        registry.level(&subject)?,
    );
    let right = right.or(versions.last().copied());
    let left = left.or(versions.iter().copied().rfind(|it| Some(*it) < right));
    let mut side = |number: i32| -> Result<Value> {
        let it = registry.version(&subject, Some(number))?;
        Ok(json!({
            "version": number, "id": it.id, "guid": it.guid, "type": it.schema_type(),
            "references": it.references.as_deref().unwrap_or_default(), "text": indented(&it.schema),
        }))
    };
    let (left, right) = (
        left.map(&mut side).transpose()?,
        right.map(&mut side).transpose()?,
    );
    Ok(
        json!({ "versions": versions, "compatibility": level, "left": left, "right": right })
            .into(),
    )
}

/// Whether the keys and the values of a topic have a subject, in whichever registry the console uses.
pub fn of_topic(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        topic: String,
    }

    let Request { topic } = parse(body)?;
    context.view(Some(&[&topic]))?.topic(&topic)?;
    let registry = context.server.access.settings.registry.clone();
    let mut catalog = catalog(&context.viewer.client, registry);
    let [key, value] =
        [Side::Key, Side::Value].map(|side| catalog.has_subject(side.subject(&topic)));
    let outage = key.as_ref().and(value.as_ref()).err();
    Ok(json!({ "key": key == Ok(true), "value": value == Ok(true), "outage": outage }).into())
}

/// The registry applies the viewer's ACLs and the subject's compatibility level. It adds no version for a schema that the
/// subject has, so the request may be repeated.
pub fn register(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        subject: String,
        /// `AVRO`, `PROTOBUF` or `JSON`.
        schema_type: String,
        schema: String,
        #[serde(default)]
        references: Vec<Reference>,
    }

    #[derive(Deserialize, Serialize)]
    struct Reference {
        name: String,
        subject: String,
        version: i32,
    }

    let request: Request = parse(body)?;
    let subject = request.subject.as_str();
    if matches!(subject, "" | "." | "..") || subject.len() > SUBJECT_BYTES_MAX {
        return Err(Failure::invalid("The subject's name is not valid."));
    }
    let mut registry = own_registry(context).ok_or_else(registry_off)?;
    if let Some(mistake) = mistakes::in_any_name(subject) {
        // A subject that has such a name may get new versions.
        refuse(
            registry
                .versions(subject, false)
                .is_err()
                .then_some(mistake),
        )?;
    }
    let schema = json!({
        "schemaType": request.schema_type,
        "schema": request.schema,
        "references": request.references,
    });
    // A failure here recurs in the registration, which words it better.
    let known = registry.look_up(subject, &schema, false).ok().flatten();
    let id = registry.register(subject, &schema, false)?;
    if known.is_none() {
        context.audit(format_args!(
            "registered schema {id} under subject {subject:?}"
        ));
    }
    Ok(json!({ "id": id, "known_version": known.and_then(|it| it.version) }).into())
}
