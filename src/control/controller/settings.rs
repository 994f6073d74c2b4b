//! Settings that change while the broker runs: which are allowed.

use super::support::{check_stores, is_tiered};
use crate::config::{self, BrokerConfig, Unfit};
use crate::metadata::{
    self, ConfigChange, ConfigEdit, ConfigRules, ConfigStep, Decision, Image, Refusal, Resource,
};
use crate::sorted::SortedMap;
use crate::wire::ErrorCode;

/// Decides about changes of settings.
pub(super) fn alter(
    image: &Image,
    config: &BrokerConfig,
    changes: &[ConfigChange],
    validate_only: bool,
) -> Decision<Vec<(Resource, Result<(), Refusal>)>> {
    let rules = ConfigRules {
        list: &config::list_default,
        check: &|resource, settings| check(image, config, resource, settings),
    };
    let changes: Vec<_> = changes.iter().cloned().map(without_auto).collect();
    metadata::alter_configs(image, &changes, validate_only, &rules)
}

/// Setting `auto` deletes the setting, so the metadata log holds only values that Apache Kafka can parse.
fn without_auto(mut change: ConfigChange) -> ConfigChange {
    let property = match change.resource.kind {
        Resource::BROKER => config::broker_property,
        Resource::GROUP => config::group_property,
        _ => return change,
    };
    let is_auto = |name: &str, value: &str| property(name).is_some_and(|it| it.is_auto(value));
    match &mut change.edit {
        ConfigEdit::Replace(settings) => settings.retain(|name, value| !is_auto(name, value)),
        ConfigEdit::Each(steps) => {
            for (name, step) in steps {
                if matches!(step, ConfigStep::Set(value) if is_auto(name, value)) {
                    *step = ConfigStep::Delete;
                }
            }
        }
    }
    change
}

/// What a broker says of changes that the controllers of its cluster are to make: they know neither what its other
/// settings are nor which of them it can change while it runs.
pub fn judge(
    image: &Image,
    config: &BrokerConfig,
    changes: &[ConfigChange],
) -> Vec<(Resource, Result<(), Refusal>)> {
    alter(image, config, changes, true).outcome
}

/// Whether the resource may have these settings and no others.
fn check(
    image: &Image,
    config: &BrokerConfig,
    resource: &Resource,
    settings: &SortedMap<String, String>,
) -> Result<(), Refusal> {
    let name = &resource.name;
    let request = |why: String| Refusal::new(ErrorCode::INVALID_REQUEST, why);
    let invalid = |why: String| Refusal::new(ErrorCode::INVALID_CONFIG, why);
    match resource.kind {
        Resource::TOPIC if name.is_empty() => {
            Err(request("Default topic resources are not allowed.".into()))
        }
        Resource::TOPIC => {
            metadata::check_topic_name(name)
                .map_err(|why| Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why))?;
            config::validate_topic(config, settings).map_err(invalid)?;
            if config::enables_remote_storage(settings)
                && !is_tiered(image, name)
                && let Some(topic) = image.topic(name)
            {
                let replicas = topic.partitions.values().flat_map(|it| &it.replicas);
                check_stores(image, name, replicas.copied(), ErrorCode::INVALID_CONFIG)?;
            }
            let before = image.config(resource);
            before.map_or(Ok(()), |before| {
                config::check_tiering_change(before, settings).map_err(invalid)
            })
        }
        Resource::BROKER if !name.is_empty() && *resource != Resource::broker(config.node_id) => {
            config::validate_other_broker(settings, true).map_err(request)
        }
        Resource::BROKER => {
            config::validate_broker(config, settings, !name.is_empty()).map_err(request)
        }
        Resource::CLIENT_METRICS if name.is_empty() => {
            Err(request("Subscription name can't be empty".into()))
        }
        Resource::CLIENT_METRICS => {
            config::validate_client_metrics(settings).map_err(|unfit| match unfit {
                Unfit::Request(why) => request(why),
                Unfit::Config(why) => invalid(why),
            })
        }
        Resource::GROUP if name.is_empty() => {
            Err(request("Default group resources are not allowed.".into()))
        }
        Resource::GROUP => config::validate_group(config, settings).map_err(invalid),
        kind => Err(request(format!("Unknown resource type {kind}"))),
    }
}
