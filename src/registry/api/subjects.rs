//! The routes below `/subjects`.

use super::Call;
use super::documents::{Document, Reply, format, list, reply};
use crate::decide::{Context, Plan, Registration, Submitted};
use crate::failure::{Failure, Result};
use crate::host::Operation;
use crate::state::Version;
use serde_json::json;
use std::collections::BTreeSet;

/// Whether the parameters `deleted` and `deletedOnly` select a subject or a version.
fn selector(call: &Call) -> impl Fn(bool) -> bool {
    let (with_deleted, only_deleted) = (call.flag("deleted"), call.flag("deletedOnly"));
    move |is_deleted| {
        if is_deleted {
            with_deleted || only_deleted
        } else {
            !only_deleted
        }
    }
}

pub fn list_subjects(cx: &Context<'_>, call: &Call) -> Result<Reply> {
    let is_selected = selector(call);
    let subjects = cx.state.subjects(call.subject_prefix()?);
    let selected =
        subjects.filter(|(_, versions)| is_selected(versions.iter().rev().all(|it| it.is_deleted)));
    let names = selected
        .map(|(name, _)| name)
        .filter(|name| cx.may_read(name));
    list(cx.allowance, call.page(names, usize::MAX)?)
}

pub fn list_versions(cx: &Context<'_>, call: &Call, subject: &str) -> Result<Reply> {
    cx.require(Operation::Describe, subject)?;
    let (is_selected, as_negative) = (selector(call), call.flag("deletedAsNegative"));
    let versions = cx.versions(subject, is_selected(true))?.iter();
    let numbers = versions.filter_map(|version| match version.is_deleted {
        true if as_negative => Some(-version.number),
        is_deleted => (as_negative || is_selected(is_deleted)).then_some(version.number),
    });
    list(cx.allowance, call.page(numbers, usize::MAX)?)
}

fn readable<'a>(
    cx: &Context<'a>,
    subject: &str,
    number: i32,
    with_deleted: bool,
) -> Result<&'a Version> {
    cx.require_version(subject, number)?;
    cx.version(subject, number, with_deleted)
}

pub fn version(cx: &Context<'_>, call: &Call, subject: &str, number: i32) -> Result<Reply> {
    let version = readable(cx, subject, number, call.flag("deleted"))?;
    reply(&Document::formatted(cx, call, subject, version)?)
}

pub fn text(cx: &Context<'_>, call: &Call, subject: &str, number: i32) -> Result<Reply> {
    let version = readable(cx, subject, number, call.flag("deleted"))?;
    Ok(format(cx, call, version.content())?
        .into_owned()
        .into_bytes())
}

pub fn referrers(cx: &Context<'_>, call: &Call, subject: &str, number: i32) -> Result<Reply> {
    cx.require(Operation::Describe, subject)?;
    let with_deleted = call.flag("deleted");
    let referrers = cx
        .state
        .referrers(subject, cx.version(subject, number, true)?.number);
    let selected = referrers.filter(|(_, version)| with_deleted || !version.is_deleted);
    let ids: BTreeSet<i32> = selected.map(|(_, version)| version.id).collect();
    list(cx.allowance, call.page(ids.iter(), usize::MAX)?)
}

/// The latest version whose metadata has all the given properties.
pub fn with_metadata(cx: &Context<'_>, call: &Call, subject: &str) -> Result<Reply> {
    cx.require(Operation::Describe, subject)?;
    let with_deleted = call.flag("deleted");
    let wanted: Vec<(&str, &str)> = call.values("key").zip(call.values("value")).collect();
    let found = cx.versions(subject, with_deleted)?.iter().rfind(|version| {
        let contract = &version.content().contract;
        (with_deleted || !version.is_deleted)
            && contract.metadata.is_some()
            && wanted
                .iter()
                .all(|(name, value)| contract.property(name) == Some(value))
    });
    reply(&Document::formatted(
        cx,
        call,
        subject,
        found.ok_or_else(Failure::no_schema)?,
    )?)
}

pub fn look_up(
    cx: &Context<'_>,
    call: &Call,
    subject: &str,
    submitted: &Submitted,
) -> Result<Reply> {
    let version = cx.look_up(subject, submitted, call.flag("deleted"))?;
    reply(&Document::formatted(cx, call, subject, version)?)
}

pub fn register(
    cx: &Context<'_>,
    call: &Call,
    subject: &str,
    request: &Registration,
) -> Result<Plan<(i32, Reply)>> {
    cx.register(subject, request)?.try_map(|version| {
        let mut document = Document::formatted(cx, call, subject, &version)?;
        document.subject = None;
        let body = match call.wants_details || call.value("format").is_some() {
            true => reply(&document),
            false => reply(&json!({ "id": version.id })),
        };
        Ok((version.id, body?))
    })
}
