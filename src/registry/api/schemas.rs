//! The routes below `/schemas`.

use super::call::{self, Call};
use super::documents::{Document, Reply, format, list, reply};
use crate::decide::Context;
use crate::failure::{Code, Result};
use crate::limits::SCHEMAS_PER_PAGE;
use crate::state::Version;
use millstream_schemas::SchemaId;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

pub type Answer = fn(&Context<'_>, &Call, SchemaId) -> Result<Reply>;

type Holder<'a> = (&'a str, &'a Version);

pub fn parse_id(kind: &str, text: &str) -> Result<SchemaId> {
    let id = match kind {
        "ids" => text.parse().ok().map(SchemaId::Number),
        _ => SchemaId::parse(text).filter(|id| matches!(id, SchemaId::Guid(_))),
    };
    id.ok_or_else(|| Code::SchemaNotFound.because(format!("Schema {text} not found")))
}

fn holders<'a>(cx: &Context<'a>, id: SchemaId) -> Box<dyn Iterator<Item = Holder<'a>> + 'a> {
    match id {
        SchemaId::Number(id) => Box::new(cx.state.with_id(id)),
        SchemaId::Guid(guid) => Box::new(cx.state.with_guid(guid)),
    }
}

/// A version with this id that the caller may read, preferably in the subject that the request names.
fn find<'a>(cx: &Context<'a>, call: &'a Call, id: SchemaId) -> Result<Holder<'a>> {
    let subject = cx
        .state
        .resolve_alias(call::subject(call.value("subject").unwrap_or_default())?);
    let preferred = cx
        .state
        .versions(subject)
        .iter()
        .rev()
        .map(|version| (subject, version));
    let preferred = preferred.filter(|(_, version)| SchemaId::Number(version.id) == id);
    let found = preferred
        .chain(holders(cx, id))
        .find(|(subject, _)| cx.may_read(subject));
    let found = found.or_else(|| {
        let places = holders(cx, id).map(|(subject, version)| (subject, version.number));
        holders(cx, id)
            .next()
            .filter(|_| cx.may_read_any(places.collect()))
    });
    found.ok_or_else(|| match holders(cx, id).next() {
        Some(_) => cx.denial(
            &format!("schema {id}"),
            "Describe on a topic whose subject has it",
        ),
        None => Code::SchemaNotFound.because(format!("Schema {id} not found")),
    })
}

pub fn schema(cx: &Context<'_>, call: &Call, id: SchemaId) -> Result<Reply> {
    let (subject, version) = find(cx, call, id)?;
    let mut document = Document::formatted(cx, call, subject, version)?;
    document.id = None;
    if !call.wants_details || matches!(id, SchemaId::Guid(_)) || !cx.may_read(subject) {
        (document.subject, document.version) = (None, None);
    }
    document.max_id = call.flag("fetchMaxId").then(|| cx.state.highest_id());
    reply(&document)
}

pub fn text(cx: &Context<'_>, call: &Call, id: SchemaId) -> Result<Reply> {
    let (_, version) = find(cx, call, id)?;
    Ok(format(cx, call, version.content())?
        .into_owned()
        .into_bytes())
}

fn listed<'a>(
    cx: &'a Context<'a>,
    call: &'a Call,
    id: SchemaId,
) -> Result<impl Iterator<Item = Holder<'a>>> {
    find(cx, call, id)?;
    let with_deleted = call.flag("deleted");
    Ok(holders(cx, id)
        .filter(move |(subject, it)| (with_deleted || !it.is_deleted) && cx.may_read(subject)))
}

pub fn subjects(cx: &Context<'_>, call: &Call, id: SchemaId) -> Result<Reply> {
    let names: BTreeSet<&str> = listed(cx, call, id)?.map(|(subject, _)| subject).collect();
    list(cx.allowance, call.page(names.iter(), usize::MAX)?)
}

pub fn versions(cx: &Context<'_>, call: &Call, id: SchemaId) -> Result<Reply> {
    let page = call.page(listed(cx, call, id)?, usize::MAX)?;
    list(
        cx.allowance,
        page.map(|(subject, version)| json!({ "subject": subject, "version": version.number })),
    )
}

/// The id in each context that has the GUID.
pub fn ids(cx: &Context<'_>, call: &Call, guid: SchemaId) -> Result<Reply> {
    match find(cx, call, guid) {
        Ok((_, version)) => reply(&json!([{ "context": ".", "id": version.id }])),
        Err(failure) if failure.code == Code::SchemaNotFound => reply(&json!([])),
        Err(failure) => Err(failure),
    }
}

pub fn list_schemas(cx: &Context<'_>, call: &Call) -> Result<Reply> {
    call.refuse(&["resourceType", "associationType", "lifecycle"])?;
    let prefix = call.subject_prefix()?;
    let mut aliases = BTreeMap::<&str, Vec<&str>>::new();
    if call.flag("aliases") {
        for (alias, subject) in cx.state.aliases() {
            if alias.starts_with(prefix) && cx.may_read(alias) {
                aliases.entry(subject).or_default().push(alias);
            }
        }
    }
    let scanned = if aliases.is_empty() { prefix } else { "" };
    let is_listed = |subject: &str| {
        (subject.starts_with(prefix) || aliases.contains_key(subject)) && cx.may_read(subject)
    };
    let (with_deleted, only_latest) = (call.flag("deleted"), call.flag("latestOnly"));
    let rule_type = call.value("ruleType");
    let subjects = cx
        .state
        .subjects(scanned)
        .filter(|(subject, _)| is_listed(subject));
    let versions = subjects.flat_map(|(subject, versions)| {
        let is_selected = move |version: &Version| with_deleted || !version.is_deleted;
        let first = versions
            .iter()
            .rposition(is_selected)
            .filter(|_| only_latest);
        let selected = versions[first.unwrap_or(0)..]
            .iter()
            .filter(move |it| is_selected(it));
        selected.map(move |version| (subject, version))
    });
    let versions = versions.filter(|(_, it)| {
        rule_type.is_none_or(|name| it.content().contract.has_rule_of_type(name))
    });
    list(
        cx.allowance,
        call.page(versions, SCHEMAS_PER_PAGE)?
            .map(|(subject, version)| {
                let mut document = Document::new(call, subject, version);
                document.aliases = aliases.get(subject).map_or(&[], Vec::as_slice);
                document
            }),
    )
}
