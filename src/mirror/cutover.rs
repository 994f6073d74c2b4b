//! The changes of settings by which a mirror ends: it closes, its topics are sealed, and then they open.
//!
//! Each step can be repeated. A mirror whose promotion or failover was interrupted stays closed until one is run again.

use crate::cluster::Cluster;
use crate::reconcile::cutover::{self as steps, Step, state_setting};
use crate::status::{MirrorStatus, Statuses, broker_status, statuses};
use crate::{Result, label};
use millstream_client::Error;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{
    AdminClient, ConfigChange, CopyState, Deadline, MirrorState, Outcome, PRODUCER_ID_FLOOR, Part,
    To, group_by, in_parallel, mirror_key, mirror_topic, resource,
};
use millstream_formats::wire::{DescribedProducer, ErrorCode};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the leaders may take to commit their last records.
const SEALING_TIMEOUT: Duration = Duration::from_secs(60);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The room above the highest known producer id, for those that the source gives out later.
const PRODUCER_ID_HEADROOM: i64 = 1 << 32;

/// The producers that each partition knows.
pub(crate) type Producers = BTreeMap<Part, Vec<DescribedProducer>>;

/// Sets or deletes settings of a resource, through a change of the controller.
fn set(
    admin: &mut AdminClient,
    (kind, name): (i8, &str),
    changes: &[(&str, Option<&str>)],
) -> Result<()> {
    let changes = changes
        .iter()
        .map(|&(key, value)| (key, value.map_or(ConfigChange::Delete, ConfigChange::Set)));
    let (changes, deadline) = (Vec::from_iter(changes), Deadline::after(admin.timeout()));
    let operation = if name.is_empty() {
        "change the mirror".to_owned()
    } else {
        format!("change {name}")
    };
    loop {
        let result = admin
            .alter_configs(To::Any, kind, name, &changes, false)
            .and_then(|it| it.check(&operation));
        let is_transient = |error: &Error| match error.code() {
            None => error.is_retriable(),
            Some(code) => [ErrorCode::NOT_CONTROLLER, ErrorCode::REQUEST_TIMED_OUT].contains(&code),
        };
        if !(result.as_ref().is_err_and(is_transient) && deadline.back_off()) {
            return result.map_err(|error| error.to_string());
        }
    }
}

/// Sets or deletes settings of a topic.
///
/// # Errors
/// The cluster does not respond, or refuses.
pub fn set_topic(
    admin: &mut AdminClient,
    topic: &str,
    changes: &[(&str, Option<&str>)],
) -> Result<()> {
    set(admin, (resource::TOPIC, topic), changes)
}

/// Sets or deletes settings of mirrors, by their whole names.
///
/// # Errors
/// As [`set_topic`].
pub fn set_mirror(admin: &mut AdminClient, settings: &[(String, Option<String>)]) -> Result<()> {
    let changes = settings
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_deref()));
    set(admin, (resource::BROKER, ""), &Vec::from_iter(changes))
}

fn perform(admin: &mut AdminClient, steps: &[Step]) -> Result<()> {
    steps.iter().try_for_each(|step| match step {
        Step::Mirror(changes) => set_mirror(admin, changes),
        Step::Unset(topic, keys) => set_topic(
            admin,
            topic,
            &Vec::from_iter(keys.iter().map(|key| (*key, None))),
        ),
    })
}

fn topic_names(status: &MirrorStatus) -> Vec<String> {
    Vec::from_iter(status.topics.iter().map(|it| it.name.clone()))
}

pub(crate) fn status(admin: &mut AdminClient, name: &str) -> Result<MirrorStatus> {
    statuses(admin)
        .map_err(|error| error.to_string())?
        .take(name)
}

/// Polls the mirror's status until `awaited` names nothing.
fn await_status(
    admin: &mut AdminClient,
    name: &str,
    awaited: impl Fn(&MirrorStatus) -> Option<String>,
) -> Result<MirrorStatus> {
    let deadline = Deadline::after(SEALING_TIMEOUT);
    loop {
        let result =
            status(admin, name).and_then(|status| awaited(&status).map_or(Ok(status), Err));
        if result.is_ok() || !deadline.back_off() {
            return result;
        }
    }
}

/// Ends the copying, and waits until every log is committed. Returns the status then.
pub(crate) fn seal(admin: &mut AdminClient, name: &str) -> Result<MirrorStatus> {
    // Leaders forget how complete they are when they restart.
    let complete_ms = status(admin, name)?.complete_ms();
    let complete = complete_ms.map(|ms| {
        (
            mirror_key::of(name, mirror_key::COMPLETE_MS),
            Some(ms.to_string()),
        )
    });
    set_mirror(
        admin,
        &Vec::from_iter(
            [state_setting(name, MirrorState::Closing)]
                .into_iter()
                .chain(complete),
        ),
    )?;
    // No topic joins a closing mirror, so metadata with that state has all of them.
    let is_open = |status: &MirrorStatus| status.definition.state != MirrorState::Closing;
    let closing = await_status(admin, name, |status| {
        is_open(status).then(|| "the mirror does not close".into())
    })?;
    for topic in &closing.topics {
        set_topic(admin, &topic.name, &[(mirror_topic::SEALED, Some("true"))])?;
    }
    await_status(admin, name, |status| {
        let late = status
            .partitions
            .iter()
            .find(|it| it.state != CopyState::Sealed)?;
        let why = late.reason.as_deref().unwrap_or("its leader is behind");
        Some(format!(
            "{}-{} is not sealed: {why}; run the command again when it is available",
            late.topic, late.partition
        ))
    })
}

/// Has a paused or closing mirror copy again. A closing one no longer takes over existing topics: some may be its own.
///
/// # Errors
/// As [`set_topic`].
pub fn reopen(admin: &mut AdminClient, status: &MirrorStatus) -> Result<()> {
    perform(
        admin,
        &steps::reopen(&status.definition, topic_names(status)),
    )
}

/// Removes a mirror whose topics are deleted.
///
/// # Errors
/// As [`set_topic`].
pub fn remove(admin: &mut AdminClient, status: &MirrorStatus) -> Result<()> {
    perform(
        admin,
        &steps::open(&status.definition, Vec::new(), &status.ledger_keys),
    )
}

/// Has new producers get ids above `highest`, and above those of a Millstream source, which follow its clock.
///
/// # Errors
/// As [`set_topic`].
pub fn raise_producer_ids(admin: &mut AdminClient, highest: i64) -> Result<()> {
    let next = statuses(admin)
        .map_err(|error| error.to_string())?
        .next_producer_id;
    let floor = highest
        .max(next)
        .max(wall_ms().saturating_mul(1000))
        .saturating_add(PRODUCER_ID_HEADROOM);
    set_mirror(
        admin,
        &[(PRODUCER_ID_FLOOR.to_owned(), Some(floor.to_string()))],
    )
}

pub(crate) fn producers(local: &mut Cluster, status: &MirrorStatus) -> Result<Producers> {
    local.refresh()?;
    let parts = Vec::from_iter(
        status
            .partitions
            .iter()
            .map(|it| (it.topic.clone(), it.partition)),
    );
    let led = parts
        .iter()
        .filter_map(|part| Some(((local.partition(part)?.leader?, &part.0), part.1)));
    let mut producers = Producers::new();
    for ((leader, topic), indexes) in group_by(led) {
        let described = local
            .admin
            .describe_producers(leader, topic, indexes)
            .unwrap_or_default();
        producers.extend(
            described
                .into_iter()
                .filter_map(|(part, outcome)| Some((part, outcome.ok()?))),
        );
    }
    for part in &parts {
        if !producers.contains_key(part) {
            let found = local.at_leader(part, |admin, _, topic| {
                let leader = topic
                    .get(part.1)
                    .and_then(|it| it.leader)
                    .expect("it was called at its leader");
                let described = admin
                    .describe_producers(leader, &part.0, vec![part.1])?
                    .pop();
                let unknown =
                    || Outcome::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None, Vec::new());
                Ok(described.map_or_else(unknown, |(_, outcome)| outcome))
            })?;
            producers.insert(part.clone(), found);
        }
    }
    Ok(producers)
}

/// Makes the sealed topics ordinary ones, and removes the mirror.
pub(crate) fn open(local: &mut Cluster, status: &MirrorStatus) -> Result<()> {
    let producers = producers(local, status)?;
    if let Some((part, _)) = producers
        .iter()
        .find(|(_, all)| all.iter().any(|it| it.current_txn_start_offset >= 0))
    {
        return Err(format!("{} has an open transaction", label(part)));
    }
    let highest = producers.values().flatten().map(|it| it.producer_id).max();
    raise_producer_ids(&mut local.admin, highest.unwrap_or(0))?;
    perform(
        &mut local.admin,
        &steps::open(&status.definition, topic_names(status), &status.ledger_keys),
    )?;
    await_removal(local, &status.definition.name);
    Ok(())
}

/// Waits a little for the brokers that still have the mirror, because they refuse producers with an error that is final.
fn await_removal(local: &Cluster, name: &str) {
    in_parallel(&local.brokers, |node| {
        let (mut admin, deadline) = (local.admin.aside(), Deadline::after(REMOVAL_TIMEOUT));
        let has_mirror = |report| Statuses::of([report]).take(name).is_ok();
        while broker_status(&mut admin, To::Node(*node)).is_ok_and(has_mirror)
            && deadline.back_off()
        {}
    });
}
