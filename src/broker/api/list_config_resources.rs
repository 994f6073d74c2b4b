//! ListConfigResources: the names of everything that has settings. Groups and client metrics subscriptions
//! are listed if any of theirs is set.

use super::listing;
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::metadata::{Image, Resource};
use crate::wire::{
    DecodeError, ErrorCode, ListConfigResourcesItem, ListConfigResourcesRequest,
    ListConfigResourcesResponse,
};
use std::sync::Arc;

/// The kinds, in the order in which they are answered.
const KINDS: [i8; 5] = [
    Resource::GROUP,
    Resource::CLIENT_METRICS,
    Resource::BROKER_LOGGER,
    Resource::BROKER,
    Resource::TOPIC,
];

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ListConfigResourcesRequest = head.decode(&frame)?;
    let known: &[i8] = match head.version {
        0 => &[Resource::CLIENT_METRICS],
        _ => &KINDS,
    };
    let wanted = &request.resource_types;
    if wanted.iter().any(|kind| !known.contains(kind)) {
        return Ok(head.reply(&ListConfigResourcesResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            ..Default::default()
        }));
    }
    let is_wanted = |kind: &&i8| wanted.is_empty() || wanted.contains(*kind);
    let kinds = known.iter().filter(is_wanted);
    let kinds: Vec<_> = kinds
        .map(|kind| (*kind, names(context.image, *kind)))
        .collect();
    let resources = kinds.into_iter().flat_map(|(resource_type, names)| {
        names.map(move |name| ListConfigResourcesItem {
            resource_name: name.into(),
            resource_type,
        })
    });
    let empty = ListConfigResourcesResponse::default();
    Ok(listing::respond_from(
        context,
        head,
        empty,
        resources,
        |_, listing, resource, _| listing.push_or_disconnect(&*resource),
    ))
}

fn names(image: &Arc<Image>, kind: i8) -> Box<dyn Iterator<Item = String> + Send> {
    match kind {
        Resource::BROKER | Resource::BROKER_LOGGER => {
            let active = image.brokers().filter(|broker| !broker.fenced);
            let ids: Vec<_> = active.map(|broker| broker.id.to_string()).collect();
            Box::new(ids.into_iter())
        }
        Resource::TOPIC => Box::new(image.topic_snapshot().map(|topic| topic.name.to_string())),
        _ => {
            let image = image.clone();
            let next = move |last: Option<&String>| {
                let is_listed = |it: &Resource| (it.kind, Some(&it.name)) <= (kind, last);
                let (resource, _) = image.shared_configs().seek(is_listed).next()?;
                (resource.kind == kind).then(|| resource.name.clone())
            };
            Box::new(std::iter::successors(next(None), move |last| {
                next(Some(last))
            }))
        }
    }
}
