//! Refuses requests that would be decided in one step, if they have more than [`BATCH_ENTRIES_MAX`] entries of a kind.
//!
//! The check precedes forwarding and authorization, which cost as much per entry. The responses repeat only what the
//! request said.

use super::request::{Head, Progress};
use crate::cost::BATCH_ENTRIES_MAX;
use crate::io::Pieces;
use crate::wire::{self, Body, DecodeError, ErrorCode, Str};

/// The refusal, if the request is too large.
pub(super) type Check = fn(&Head, &Pieces) -> Checked;
type Checked = Result<Option<Progress>, DecodeError>;

const ERROR: ErrorCode = ErrorCode::POLICY_VIOLATION;
const LIMIT: &str = "The request exceeds the limit of 10000 entries of one kind.";
const MESSAGE: Option<Str<'static>> = Some(Str::Borrowed(LIMIT));

const _: () = assert!(BATCH_ENTRIES_MAX == 10_000, "LIMIT names it");

fn fits(counts: &[usize]) -> bool {
    counts.iter().all(|count| *count <= BATCH_ENTRIES_MAX)
}

fn total<T>(entries: &[T], count: impl Fn(&T) -> usize) -> usize {
    entries.iter().map(count).sum()
}

fn refuse<'a>(head: &Head, response: &impl Body<'a>) -> Checked {
    Ok(Some(head.refuse(response, LIMIT.into())))
}

pub(super) fn create_topics(head: &Head, frame: &Pieces) -> Checked {
    let wire::CreateTopicsRequest { topics, .. } = head.decode(frame)?;
    let (configs, partitions) = (
        total(&topics, |it| it.configs.len()),
        total(&topics, |it| it.assignments.len()),
    );
    if fits(&[topics.len(), configs, partitions]) {
        return Ok(None);
    }
    let topics = topics.into_iter().map(|topic| wire::CreateTopicResult {
        name: topic.name,
        error_code: ERROR,
        error_message: MESSAGE,
        configs: None,
        ..Default::default()
    });
    refuse(
        head,
        &wire::CreateTopicsResponse {
            topics: topics.collect(),
            ..Default::default()
        },
    )
}

pub(super) fn create_partitions(head: &Head, frame: &Pieces) -> Checked {
    let wire::CreatePartitionsRequest { topics, .. } = head.decode(frame)?;
    let partitions = total(&topics, |topic| {
        topic.assignments.as_ref().map_or(0, Vec::len)
    });
    if fits(&[topics.len(), partitions]) {
        return Ok(None);
    }
    let results = topics
        .into_iter()
        .map(|topic| wire::CreatePartitionsResult {
            name: topic.name,
            error_code: ERROR,
            error_message: MESSAGE,
        });
    refuse(
        head,
        &wire::CreatePartitionsResponse {
            results: results.collect(),
            ..Default::default()
        },
    )
}

pub(super) fn delete_topics(head: &Head, frame: &Pieces) -> Checked {
    let wire::DeleteTopicsRequest {
        topics,
        topic_names,
        ..
    } = head.decode(frame)?;
    if fits(&[topics.len() + topic_names.len()]) {
        return Ok(None);
    }
    let by_name = topic_names
        .into_iter()
        .map(|name| (Some(name), Default::default()));
    let topics = by_name.chain(topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
    let responses = topics.map(|(name, topic_id)| wire::DeleteTopicResult {
        name,
        topic_id,
        error_code: ERROR,
        error_message: MESSAGE,
    });
    refuse(
        head,
        &wire::DeleteTopicsResponse {
            responses: responses.collect(),
            ..Default::default()
        },
    )
}

/// Defines the check of an API whose messages have the shape of AlterConfigs.
macro_rules! config_checks {
    ($($name:ident: $request:ident, $response:ident, $result:ident;)*) => {$(
        pub(super) fn $name(head: &Head, frame: &Pieces) -> Checked {
            let wire::$request { resources, .. } = head.decode(frame)?;
            // After a reassignment, tools delete two throttles of every topic.
            let pairs = total(&resources, |resource| resource.configs.len()).div_ceil(2);
            if fits(&[resources.len(), pairs]) {
                return Ok(None);
            }
            let responses = resources.into_iter().map(|resource| wire::$result {
                error_code: ERROR,
                error_message: MESSAGE,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
            });
            refuse(head, &wire::$response { responses: responses.collect(), ..Default::default() })
        }
    )*};
}

config_checks! {
    alter_configs: AlterConfigsRequest, AlterConfigsResponse, AlterConfigsResult;
    incremental_alter_configs:
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalAlterConfigsResult;
}

pub(super) fn create_acls(head: &Head, frame: &Pieces) -> Checked {
    let wire::CreateAclsRequest { creations } = head.decode(frame)?;
    if fits(&[creations.len()]) {
        return Ok(None);
    }
    let result = wire::AclCreationResult {
        error_code: ERROR,
        error_message: MESSAGE,
    };
    refuse(
        head,
        &wire::CreateAclsResponse {
            results: vec![result; creations.len()],
            ..Default::default()
        },
    )
}

pub(super) fn alter_client_quotas(head: &Head, frame: &Pieces) -> Checked {
    let wire::AlterClientQuotasRequest { entries, .. } = head.decode(frame)?;
    // A valid entity has at most two parts.
    let pairs = total(&entries, |entry| entry.entity.len().div_ceil(2));
    if fits(&[
        entries.len(),
        pairs,
        total(&entries, |entry| entry.ops.len()),
    ]) {
        return Ok(None);
    }
    let entries = entries
        .into_iter()
        .map(|entry| wire::AlterQuotaEntryResult {
            error_code: ERROR,
            error_message: MESSAGE,
            entity: entry.entity,
        });
    refuse(
        head,
        &wire::AlterClientQuotasResponse {
            entries: entries.collect(),
            ..Default::default()
        },
    )
}

pub(super) fn alter_user_scram_credentials(head: &Head, frame: &Pieces) -> Checked {
    let wire::AlterUserScramCredentialsRequest {
        deletions,
        upsertions,
    } = head.decode(frame)?;
    if fits(&[deletions.len() + upsertions.len()]) {
        return Ok(None);
    }
    let deleted = deletions.into_iter().map(|deletion| deletion.name);
    let users = deleted.chain(upsertions.into_iter().map(|upsertion| upsertion.name));
    let results = users.map(|user| wire::AlterUserScramCredentialsResult {
        user,
        error_code: ERROR,
        error_message: MESSAGE,
    });
    refuse(
        head,
        &wire::AlterUserScramCredentialsResponse {
            results: results.collect(),
            ..Default::default()
        },
    )
}

pub(super) fn describe_user_scram_credentials(head: &Head, frame: &Pieces) -> Checked {
    let wire::DescribeUserScramCredentialsRequest { users } = head.decode(frame)?;
    if fits(&[users.map_or(0, |users| users.len())]) {
        return Ok(None);
    }
    refuse(
        head,
        &wire::DescribeUserScramCredentialsResponse {
            error_code: ERROR,
            error_message: MESSAGE,
            ..Default::default()
        },
    )
}

pub(super) fn alter_replica_log_dirs(head: &Head, frame: &Pieces) -> Checked {
    let wire::AlterReplicaLogDirsRequest { dirs } = head.decode(frame)?;
    let partitions = total(&dirs, |dir| {
        total(&dir.topics, |topic| topic.partitions.len().max(1))
    });
    if fits(&[partitions]) {
        return Ok(None);
    }
    refuse(head, &super::denied::replica_moves_refused(dirs, ERROR))
}

pub(super) fn update_features(head: &Head, frame: &Pieces) -> Checked {
    let wire::UpdateFeaturesRequest {
        feature_updates, ..
    } = head.decode(frame)?;
    if fits(&[feature_updates.len()]) {
        return Ok(None);
    }
    refuse(
        head,
        &wire::UpdateFeaturesResponse {
            error_code: ERROR,
            error_message: MESSAGE,
            ..Default::default()
        },
    )
}

pub(super) fn join_group(head: &Head, frame: &Pieces) -> Checked {
    let wire::JoinGroupRequest { protocols, .. } = head.decode(frame)?;
    if fits(&[protocols.len()]) {
        return Ok(None);
    }
    refuse(
        head,
        &wire::JoinGroupResponse {
            error_code: ERROR,
            protocol_name: Some("".into()),
            ..Default::default()
        },
    )
}
