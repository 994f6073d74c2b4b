//! Client quotas: the list, and setting and removing those of one entity.

use super::{Context, Failure, Output, Paged, Result, confirm, parse, refuse};
use millstream_client::internal::{AdminClient, ClientQuota, QuotaEntity};
use millstream_doctor::internal::mistakes;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub fn list(context: &Context, body: &[u8]) -> Result<Output> {
    let Paged { paging } = parse(body)?;
    let mut quotas = describe(context)?;
    quotas.retain(|quota| {
        let mut parts = quota.entity.iter();
        parts.any(|(_, name)| paging.matches(shown(name)))
    });
    let document = paging.select(quotas).document(|quota| {
        let values = quota.values.iter().cloned();
        json!({ "entity": quota.entity, "name": name(&quota.entity), "values": values.collect::<Value>() })
    });
    Ok(document.into())
}

pub fn set(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        entity: QuotaEntity,
        /// By Kafka's keys. Null removes one, and those that are absent stay.
        values: BTreeMap<String, Option<f64>>,
    }

    let Request { entity, values } = parse(body)?;
    if values.values().all(Option::is_none) {
        return Err(Failure::invalid("Set at least one limit."));
    }
    refuse(mistakes::in_entity(&entity))?;
    alter(context, &entity, &Vec::from_iter(values))
}

pub fn delete(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        entity: QuotaEntity,
        confirmation: String,
    }

    let Request {
        entity,
        confirmation,
    } = parse(body)?;
    confirm(name(&entity), &confirmation)?;
    let found = describe(context)?
        .into_iter()
        .find(|quota| quota.entity == entity);
    let quota = found.ok_or_else(|| Failure::not_found("There is no such quota."))?;
    let removals: Vec<_> = quota
        .values
        .into_iter()
        .map(|(key, _)| (key, None))
        .collect();
    alter(context, &entity, &removals)
}

fn alter(
    context: &Context,
    entity: &QuotaEntity,
    changes: &[(String, Option<f64>)],
) -> Result<Output> {
    let mut admin = context.admin();
    admin
        .alter_quotas(entity, changes)?
        .check("change the quota")?;
    context.audit(format_args!(
        "changed the quotas of {entity:?}: {changes:?}"
    ));
    Ok(json!({}).into())
}

/// Sorted, with the user first in each entity.
fn describe(context: &Context) -> Result<Vec<ClientQuota>> {
    let described = context
        .viewer
        .client
        .query_own(AdminClient::describe_quotas)?;
    let mut quotas = described.check("list the quotas")?;
    for quota in &mut quotas {
        quota.entity.sort_by_key(|(kind, _)| kind != "user");
    }
    quotas.sort_by(|a, b| a.entity.cmp(&b.entity));
    Ok(quotas)
}

/// The name that confirms a removal.
fn name(entity: &QuotaEntity) -> &str {
    entity.first().map_or("", |(_, name)| shown(name))
}

fn shown(name: &Option<String>) -> &str {
    name.as_deref().unwrap_or("default")
}
