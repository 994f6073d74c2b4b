//! IncrementalAlterConfigs: single settings are set, deleted, and lists added to or taken from.

use super::alter_configs::{
    self, APPEND, DELETE, SET, SUBTRACT, check_names, check_resource, invalid,
};
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::metadata::{ConfigEdit, ConfigStep, Refusal, Resource};
use crate::security::Operation;
use crate::wire::{DecodeError, IncrementalAlterConfigsProperty, IncrementalAlterConfigsRequest};
use millstream_client::internal::SCHEMA_ID_FLOOR;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: IncrementalAlterConfigsRequest<'_> = head.decode(&frame)?;
    let wanted = request.resources.iter().map(|resource| {
        let named = Resource {
            kind: resource.resource_type,
            name: resource.resource_name.to_string(),
        };
        let settings = resource.configs.iter().map(|it| match it.config_operation {
            DELETE => (&*it.name, Some("")),
            _ => (&*it.name, it.value.as_deref()),
        });
        let edit = check_names(settings)
            .and_then(|()| check_resource(context, &named))
            .and_then(|()| authorize(context, &named, &resource.configs))
            .and_then(|()| steps(&resource.configs));
        (named, edit)
    });
    let wanted = wanted.collect();
    let validate_only = request.validate_only;
    Ok(alter_configs::ask(
        context,
        head,
        wanted,
        validate_only,
        true,
    ))
}

/// A broker's schema registry raises its id floor with ClusterAction alone.
fn authorize(
    context: &Context<'_>,
    resource: &Resource,
    configs: &[IncrementalAlterConfigsProperty<'_>],
) -> Result<(), Refusal> {
    let raises_floor =
        matches!(configs, [it] if &*it.name == SCHEMA_ID_FLOOR && it.config_operation == SET);
    if raises_floor
        && *resource == Resource::cluster()
        && context.may_on_cluster(Operation::ClusterAction)
    {
        return Ok(());
    }
    alter_configs::authorize(context, resource)
}

fn steps(configs: &[IncrementalAlterConfigsProperty<'_>]) -> Result<ConfigEdit, Refusal> {
    let mut steps = Vec::with_capacity(configs.len());
    for config in configs {
        let value = || config.value.as_deref().unwrap_or("").to_owned();
        let step = match config.config_operation {
            SET => ConfigStep::Set(value()),
            DELETE => ConfigStep::Delete,
            APPEND => ConfigStep::Append(value()),
            SUBTRACT => ConfigStep::Subtract(value()),
            other => return Err(invalid(format!("Unknown operations type {other}"))),
        };
        steps.push((config.name.to_string(), step));
    }
    Ok(ConfigEdit::Each(steps))
}
