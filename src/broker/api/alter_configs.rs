//! AlterConfigs: a resource gets these settings and loses all others. What it shares with
//! IncrementalAlterConfigs is here too: what a request may say at all, and the answers in its order.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use super::{call_mirrors, forwarded, loggers};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::io::Pieces;
use crate::mail::Ask;
use crate::metadata::{ConfigChange, ConfigEdit, ConfigStep, Refusal, Resource};
use crate::security::{Operation, ResourceType};
use crate::sorted::{SortedMap, SortedSet};
use crate::wire::{
    AlterConfigsProperty, AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse,
    AlterConfigsResult, DecodeError, EncodeError, ErrorCode, IncrementalAlterConfigsProperty,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource,
    IncrementalAlterConfigsResponse, IncrementalAlterConfigsResult, decode_response,
    encode_request,
};
use bytes::Bytes;

/// What IncrementalAlterConfigs does to a setting.
pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
pub(super) const APPEND: i8 = 2;
pub(super) const SUBTRACT: i8 = 3;

/// A request that waits for its settings, of either API.
pub struct AlterConfigs {
    head: Head,
    resources: Vec<(Resource, Verdict)>,
    incremental: bool,
}

/// What is known of a resource before the controller has decided.
enum Verdict {
    Refused(Refusal),
    /// This node has made the change by itself.
    Applied,
    Asked,
}

/// A resource of a request, and what it is to become or why it is not even asked for.
pub(super) type Wanted = (Resource, Result<ConfigEdit, Refusal>);

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: AlterConfigsRequest<'_> = head.decode(&frame)?;
    let wanted = request.resources.iter().map(|resource| {
        let named = Resource {
            kind: resource.resource_type,
            name: resource.resource_name.to_string(),
        };
        let settings = resource
            .configs
            .iter()
            .map(|it| (&*it.name, it.value.as_deref()));
        let edit = check_names(settings.clone())
            .and_then(|()| check_resource(context, &named))
            .and_then(|()| match named.kind {
                Resource::BROKER_LOGGER => Err(unknown_kind(named.kind)),
                _ => authorize(context, &named),
            })
            .map(|()| {
                let values =
                    settings.map(|(name, value)| (name.into(), value.unwrap_or("").into()));
                ConfigEdit::Replace(values.collect())
            });
        (named, edit)
    });
    let wanted = wanted.collect();
    Ok(ask(context, head, wanted, request.validate_only, false))
}

/// Hands what may be asked for to the controller; a resource that stands twice may not.
pub(super) fn ask(
    context: &mut Context<'_>,
    head: &Head,
    wanted: Vec<Wanted>,
    validate_only: bool,
    incremental: bool,
) -> Progress {
    let mut times: SortedMap<Resource, usize> = SortedMap::new();
    for (resource, _) in &wanted {
        *times.entry(resource.clone()).or_default() += 1;
    }
    let mut changes = Vec::new();
    let resources = wanted.into_iter().map(|(resource, edit)| {
        let edit =
            edit.and_then(|edit| check_cordoned(context, head, &resource, &edit).map(|()| edit));
        let edit =
            edit.and_then(|edit| check_dead_letter_topic(context, &resource, &edit).map(|()| edit));
        let edit = edit.and_then(|edit| check_mirror(context, &resource, &edit).map(|()| edit));
        let verdict = match edit {
            _ if times[&resource] > 1 => Verdict::Refused(Refusal::new(
                ErrorCode::INVALID_REQUEST,
                "Each resource must appear at most once.",
            )),
            Err(refusal) => Verdict::Refused(refusal),
            Ok(edit) if resource.kind == Resource::BROKER_LOGGER => {
                let altered = loggers::alter(context, &resource, &edit, validate_only);
                altered.map_or_else(Verdict::Refused, |()| Verdict::Applied)
            }
            Ok(edit) => {
                let resource = resource.clone();
                changes.push(ConfigChange { resource, edit });
                Verdict::Asked
            }
        };
        (resource, verdict)
    });
    let waiting = AlterConfigs {
        head: *head,
        resources: resources.collect(),
        incremental,
    };
    if forwarded::has_others(context) {
        return waiting.forward(context, changes, validate_only);
    }
    if changes.is_empty() {
        return waiting.reply(&SortedMap::new());
    }
    let ask = AdminAsk::AlterConfigs {
        changes,
        validate_only,
    };
    context.ask_controller(Ask::Admin(ask));
    Progress::Wait(Pending::AlterConfigs(waiting))
}

/// Only a broker knows its paths, so a request that bypasses it may only remove entries of `cordoned.log.dirs`.
fn check_cordoned(
    context: &Context<'_>,
    head: &Head,
    resource: &Resource,
    edit: &ConfigEdit,
) -> Result<(), Refusal> {
    const NAME: &str = "cordoned.log.dirs";
    if resource.kind != Resource::BROKER || head.is_forwarded || !context.is_for_controllers() {
        return Ok(());
    }
    let wanted = match edit {
        ConfigEdit::Replace(settings) => settings.get(NAME),
        ConfigEdit::Each(steps) => steps.iter().find_map(|(name, step)| match step {
            ConfigStep::Set(value) | ConfigStep::Append(value) if name == NAME => Some(value),
            _ => None,
        }),
    };
    let current = context.image.config_value(resource, NAME).unwrap_or("");
    let mut paths = wanted
        .into_iter()
        .flat_map(|value| value.split(','))
        .map(str::trim);
    if paths.all(|path| path.is_empty() || current.split(',').any(|known| known.trim() == path)) {
        return Ok(());
    }
    let why = format!(
        "A controller can only remove entries of {NAME}: send other changes to the broker."
    );
    Err(Refusal::new(ErrorCode::INVALID_CONFIG, why))
}

/// A replacement of all settings leaves those of a mirror alone. The controller authorizes a forwarded change.
fn check_mirror(
    context: &Context<'_>,
    resource: &Resource,
    edit: &ConfigEdit,
) -> Result<(), Refusal> {
    match edit {
        ConfigEdit::Each(steps)
            if resource.kind == Resource::TOPIC && !forwarded::has_others(context) =>
        {
            call_mirrors::authorize_settings(context, steps.iter().map(|(name, _)| name.as_str()))
        }
        _ => Ok(()),
    }
}

/// The broker writes dead letters without a principal, so naming their topic needs Write on it. Kafka does not check that.
///
/// A name without the required prefix is accepted, as in Kafka: the prefix may be changed next.
fn check_dead_letter_topic(
    context: &Context<'_>,
    resource: &Resource,
    edit: &ConfigEdit,
) -> Result<(), Refusal> {
    const NAME: &str = "errors.deadletterqueue.topic.name";
    // A forwarded change is authorized by the controller.
    if resource.kind != Resource::GROUP || forwarded::has_others(context) {
        return Ok(());
    }
    let wanted = match edit {
        ConfigEdit::Replace(settings) => settings.get(NAME),
        ConfigEdit::Each(steps) => steps.iter().find_map(|(name, step)| match step {
            ConfigStep::Set(value) if name == NAME => Some(value),
            _ => None,
        }),
    };
    let current = context.image.config_value(resource, NAME);
    let Some(wanted) = wanted.filter(|wanted| current != Some(wanted.as_str())) else {
        return Ok(());
    };
    let topic = wanted.trim();
    if topic.is_empty() {
        return Ok(());
    }
    if let Err(error) = context.authorize(Operation::Write, ResourceType::Topic, topic) {
        return Err(Refusal::new(
            error,
            format!("Setting {NAME} requires Write on that topic."),
        ));
    }
    let prefix = context.config.dead_letter_prefix();
    if !topic.starts_with(prefix) {
        warn!(
            "group {:?} cannot write dead letters to {topic:?}: the topic's name must begin with {prefix:?} ({NAME}.prefix)",
            resource.name
        );
    }
    Ok(())
}

/// No name stands twice, and none lacks a value.
pub(super) fn check_names<'a>(
    settings: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<(), Refusal> {
    let mut seen = SortedSet::new();
    let mut without = Vec::new();
    for (name, value) in settings {
        if !seen.insert(name) {
            return Err(invalid("Error due to duplicate config keys"));
        }
        if value.is_none() {
            without.push(name);
        }
    }
    match without.is_empty() {
        true => Ok(()),
        false => Err(invalid(format!(
            "Null value not supported for : {}",
            without.join(", ")
        ))),
    }
}

/// The kind is one with settings, and a broker is this one, or any where a broker hands its request on to the
/// controller here.
pub(super) fn check_resource(context: &Context<'_>, resource: &Resource) -> Result<(), Refusal> {
    let node = context.identity.node;
    match resource.kind {
        Resource::TOPIC | Resource::CLIENT_METRICS | Resource::GROUP => Ok(()),
        Resource::BROKER if resource.name.is_empty() => Ok(()),
        Resource::BROKER | Resource::BROKER_LOGGER => match resource.name.parse::<i32>() {
            Err(_) => Err(invalid(format!(
                "Node id must be an integer, but it is: {}",
                resource.name
            ))),
            Ok(id) if id != node.0 && !context.is_for_controllers() => Err(invalid(format!(
                "Unexpected broker id, expected {node}, but received {}",
                resource.name
            ))),
            Ok(_) => Ok(()),
        },
        kind => Err(unknown_kind(kind)),
    }
}

/// A forwarded change is authorized by the controller. A broker's settings are authorized here as well, because
/// validating them reveals facts about this machine.
pub(super) fn authorize(context: &Context<'_>, resource: &Resource) -> Result<(), Refusal> {
    if forwarded::has_others(context)
        && !matches!(resource.kind, Resource::BROKER | Resource::BROKER_LOGGER)
    {
        return Ok(());
    }
    context
        .authorize_config(Operation::AlterConfigs, resource)
        .map_err(|error| Refusal::new(error, error.message()))
}

fn unknown_kind(kind: i8) -> Refusal {
    invalid(format!("Unknown resource type {kind}"))
}

pub(super) fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::INVALID_REQUEST, why)
}

impl AlterConfigs {
    /// Has the controllers of the cluster make the changes in which this broker finds no fault.
    fn forward(
        mut self,
        context: &mut Context<'_>,
        mut changes: Vec<ConfigChange>,
        validate_only: bool,
    ) -> Progress {
        let (brokers, others) = changes
            .into_iter()
            .partition(|change| change.resource.kind == Resource::BROKER);
        changes = others;
        let judged = crate::controller::settings::judge(context.image, context.config, &brokers);
        for (change, (resource, result)) in brokers.into_iter().zip(judged) {
            match result {
                Ok(()) => changes.push(change),
                Err(refusal) => {
                    let mut asked = self.resources.iter_mut();
                    let refused = asked.find(|(it, _)| *it == resource);
                    refused.expect("it was asked for").1 = Verdict::Refused(refusal);
                }
            }
        }
        if changes.is_empty() {
            return self.reply(&SortedMap::new());
        }
        let client = context.session.client_id.clone();
        match self.request(&changes, validate_only, client.as_deref()) {
            Ok(frame) => forwarded::ask(context, frame),
            Err(error) => return Progress::Disconnect(error.to_string()),
        }
        Progress::Wait(Pending::AlterConfigs(self))
    }

    /// The request for these changes alone, without its size.
    fn request(
        &self,
        changes: &[ConfigChange],
        validate_only: bool,
        client: Option<&str>,
    ) -> Result<Bytes, EncodeError> {
        let (version, number) = (self.head.version, self.head.correlation_id);
        let frame = if self.incremental {
            let resources = changes
                .iter()
                .map(|change| IncrementalAlterConfigsResource {
                    resource_type: change.resource.kind,
                    resource_name: change.resource.name.as_str().into(),
                    configs: steps(&change.edit),
                });
            let request = IncrementalAlterConfigsRequest {
                resources: resources.collect(),
                validate_only,
            };
            encode_request(version, number, client, &request)?
        } else {
            let resources = changes.iter().map(|change| AlterConfigsResource {
                resource_type: change.resource.kind,
                resource_name: change.resource.name.as_str().into(),
                configs: values(&change.edit),
            });
            let request = AlterConfigsRequest {
                resources: resources.collect(),
                validate_only,
            };
            encode_request(version, number, client, &request)?
        };
        Ok(frame.bytes.freeze().slice(size_of::<u32>()..))
    }

    /// The controllers have decided.
    pub(super) fn decided(self, response: Option<Bytes>) -> Progress {
        let Some(response) = response else {
            return forwarded::no_controller();
        };
        match self.results(&response) {
            Ok(altered) => self.reply(&altered),
            Err(error) => Progress::Disconnect(error.to_string()),
        }
    }

    fn results(
        &self,
        response: &Bytes,
    ) -> Result<SortedMap<Resource, Result<(), Refusal>>, DecodeError> {
        let (frame, version) = ([&response[..]], self.head.version);
        let result = |kind, name: &str, code, why: Option<&str>| {
            let name = name.to_owned();
            let result = match code {
                ErrorCode::NONE => Ok(()),
                code => Err(Refusal::new(code, why.unwrap_or_default())),
            };
            (Resource { kind, name }, result)
        };
        if self.incremental {
            let (_, response) =
                decode_response::<IncrementalAlterConfigsResponse<'_>>(frame, version)?;
            let results = response.responses.iter().map(|it| {
                let why = it.error_message.as_deref();
                result(it.resource_type, &it.resource_name, it.error_code, why)
            });
            return Ok(results.collect());
        }
        let (_, response) = decode_response::<AlterConfigsResponse<'_>>(frame, version)?;
        let results = response.responses.iter().map(|it| {
            let why = it.error_message.as_deref();
            result(it.resource_type, &it.resource_name, it.error_code, why)
        });
        Ok(results.collect())
    }

    /// The controller has decided, and every shard has what it decided.
    pub(super) fn answered(self, answer: AdminAnswer) -> Progress {
        let AdminAnswer::Configured(altered) = answer else {
            unreachable!("changes of settings are answered by their results")
        };
        self.reply(&altered.into_iter().collect())
    }

    fn reply(&self, altered: &SortedMap<Resource, Result<(), Refusal>>) -> Progress {
        let unanswered = Refusal::new(
            ErrorCode::UNKNOWN_SERVER_ERROR,
            "The controller says nothing of this resource.",
        );
        let results = self.resources.iter().map(|(resource, verdict)| {
            let result = match verdict {
                Verdict::Refused(refusal) => Err(refusal),
                Verdict::Applied => Ok(()),
                Verdict::Asked => match altered.get(resource) {
                    Some(result) => result.as_ref().copied(),
                    None => Err(&unanswered),
                },
            };
            match result {
                Ok(()) => (resource, ErrorCode::NONE, None),
                Err(refusal) => (resource, refusal.code, Some(refusal.message.as_str())),
            }
        });
        if self.incremental {
            let responses = results.map(|(resource, code, why)| IncrementalAlterConfigsResult {
                error_code: code,
                error_message: why.map(Into::into),
                resource_type: resource.kind,
                resource_name: resource.name.as_str().into(),
            });
            return self.head.reply(&IncrementalAlterConfigsResponse {
                responses: responses.collect(),
                ..Default::default()
            });
        }
        let responses = results.map(|(resource, code, why)| AlterConfigsResult {
            error_code: code,
            error_message: why.map(Into::into),
            resource_type: resource.kind,
            resource_name: resource.name.as_str().into(),
        });
        self.head.reply(&AlterConfigsResponse {
            responses: responses.collect(),
            ..Default::default()
        })
    }
}

/// The settings of a change of AlterConfigs.
fn values(edit: &ConfigEdit) -> Vec<AlterConfigsProperty<'_>> {
    let ConfigEdit::Replace(settings) = edit else {
        unreachable!("AlterConfigs replaces all settings")
    };
    let settings = settings.iter().map(|(name, value)| AlterConfigsProperty {
        name: name.as_str().into(),
        value: Some(value.as_str().into()),
    });
    settings.collect()
}

/// The steps of a change of IncrementalAlterConfigs.
fn steps(edit: &ConfigEdit) -> Vec<IncrementalAlterConfigsProperty<'_>> {
    let ConfigEdit::Each(steps) = edit else {
        unreachable!("IncrementalAlterConfigs changes settings one by one")
    };
    let steps = steps.iter().map(|(name, step)| {
        let (operation, value) = match step {
            ConfigStep::Set(value) => (SET, Some(value)),
            ConfigStep::Delete => (DELETE, None),
            ConfigStep::Append(value) => (APPEND, Some(value)),
            ConfigStep::Subtract(value) => (SUBTRACT, Some(value)),
        };
        IncrementalAlterConfigsProperty {
            name: name.as_str().into(),
            config_operation: operation,
            value: value.map(|value| value.as_str().into()),
        }
    });
    steps.collect()
}
