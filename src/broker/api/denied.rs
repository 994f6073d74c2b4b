//! Responses for callers that lack the operation on the cluster that an API requires. They have the shape of Kafka's,
//! and repeat only what the request said.

use super::request::{Head, Progress};
use crate::io::Pieces;
use crate::wire::{self, DecodeError, ErrorCode};
use std::borrow::Cow;

type Response = Result<Progress, DecodeError>;

const ERROR: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
const MESSAGE: Option<Cow<'static, str>> = Some(Cow::Borrowed("Cluster authorization failed."));

/// Defines the responses that consist of a top-level error.
macro_rules! top_level_errors {
    ($($name:ident: $response:ident $(with $message:ident)?;)*) => {$(
        pub(super) fn $name(head: &Head, _: &Pieces) -> Response {
            Ok(head.reply(&wire::$response {
                error_code: ERROR,
                $($message: MESSAGE,)?
                ..Default::default()
            }))
        }
    )*};
}

top_level_errors! {
    add_raft_voter: AddRaftVoterResponse with error_message;
    allocate_producer_ids: AllocateProducerIdsResponse;
    alter_partition: AlterPartitionResponse;
    assign_replicas_to_dirs: AssignReplicasToDirsResponse;
    broker_heartbeat: BrokerHeartbeatResponse;
    broker_registration: BrokerRegistrationResponse;
    describe_acls: DescribeAclsResponse with error_message;
    describe_client_quotas: DescribeClientQuotasResponse with error_message;
    describe_cluster: DescribeClusterResponse with error_message;
    describe_diagnostics: DescribeDiagnosticsResponse;
    describe_log_dirs: DescribeLogDirsResponse;
    describe_quorum: DescribeQuorumResponse with error_message;
    envelope: EnvelopeResponse;
    fetch: FetchResponse;
    fetch_snapshot: FetchSnapshotResponse;
    list_config_resources: ListConfigResourcesResponse;
    quorum: QuorumResponse;
    remove_raft_voter: RemoveRaftVoterResponse with error_message;
    unregister_broker: UnregisterBrokerResponse with error_message;
    update_features: UpdateFeaturesResponse with error_message;
}

/// The response has no error code.
pub(super) fn recovery_state(_: &Head, _: &Pieces) -> Response {
    Ok(Progress::Disconnect(
        "a recovery request needs ClusterAction on the cluster".into(),
    ))
}

pub(super) fn create_acls(head: &Head, frame: &Pieces) -> Response {
    let request: wire::CreateAclsRequest<'_> = head.decode(frame)?;
    let result = wire::AclCreationResult {
        error_code: ERROR,
        error_message: MESSAGE,
    };
    Ok(head.reply(&wire::CreateAclsResponse {
        results: vec![result; request.creations.len()],
        ..Default::default()
    }))
}

pub(super) fn delete_acls(head: &Head, frame: &Pieces) -> Response {
    let request: wire::DeleteAclsRequest<'_> = head.decode(frame)?;
    let result = wire::DeleteAclsFilterResult {
        error_code: ERROR,
        error_message: MESSAGE,
        matching_acls: Vec::new(),
    };
    Ok(head.reply(&wire::DeleteAclsResponse {
        filter_results: vec![result; request.filters.len()],
        ..Default::default()
    }))
}

pub(super) fn describe_user_scram_credentials(head: &Head, frame: &Pieces) -> Response {
    let request: wire::DescribeUserScramCredentialsRequest<'_> = head.decode(frame)?;
    let result = wire::ScramUserResult {
        error_code: ERROR,
        error_message: MESSAGE,
        ..Default::default()
    };
    Ok(head.reply(&wire::DescribeUserScramCredentialsResponse {
        error_code: ERROR,
        error_message: MESSAGE,
        results: vec![result; request.users.map_or(0, |users| users.len())],
        ..Default::default()
    }))
}

pub(super) fn alter_client_quotas(head: &Head, frame: &Pieces) -> Response {
    let request: wire::AlterClientQuotasRequest<'_> = head.decode(frame)?;
    let entries = request
        .entries
        .into_iter()
        .map(|entry| wire::AlterQuotaEntryResult {
            error_code: ERROR,
            error_message: MESSAGE,
            entity: entry.entity,
        });
    Ok(head.reply(&wire::AlterClientQuotasResponse {
        entries: entries.collect(),
        ..Default::default()
    }))
}

pub(super) fn alter_partition_reassignments(head: &Head, frame: &Pieces) -> Response {
    let request: wire::AlterPartitionReassignmentsRequest<'_> = head.decode(frame)?;
    let partition = |partition: wire::ReassignablePartition| wire::ReassignablePartitionResponse {
        partition_index: partition.partition_index,
        error_code: ERROR,
        error_message: MESSAGE,
    };
    let topics = request
        .topics
        .into_iter()
        .map(|topic| wire::ReassignableTopicResponse {
            name: topic.name,
            partitions: topic.partitions.into_iter().map(partition).collect(),
        });
    Ok(head.reply(&wire::AlterPartitionReassignmentsResponse {
        error_code: ERROR,
        error_message: MESSAGE,
        responses: topics.collect(),
        ..Default::default()
    }))
}

pub(super) fn list_partition_reassignments(head: &Head, frame: &Pieces) -> Response {
    let request: wire::ListPartitionReassignmentsRequest<'_> = head.decode(frame)?;
    let partition = |partition_index| wire::OngoingPartitionReassignment {
        partition_index,
        ..Default::default()
    };
    let topics = request.topics.into_iter().flatten();
    let topics = topics.map(|topic| wire::OngoingTopicReassignment {
        name: topic.name,
        partitions: topic.partition_indexes.into_iter().map(partition).collect(),
    });
    Ok(head.reply(&wire::ListPartitionReassignmentsResponse {
        error_code: ERROR,
        error_message: MESSAGE,
        topics: topics.collect(),
        ..Default::default()
    }))
}

pub(super) fn alter_replica_log_dirs(head: &Head, frame: &Pieces) -> Response {
    let request: wire::AlterReplicaLogDirsRequest<'_> = head.decode(frame)?;
    Ok(head.reply(&replica_moves_refused(request.dirs, ERROR)))
}

pub(super) fn replica_moves_refused(
    dirs: Vec<wire::AlterReplicaLogDir<'_>>,
    error_code: ErrorCode,
) -> wire::AlterReplicaLogDirsResponse<'_> {
    let partition = |partition_index| wire::AlterReplicaLogDirPartitionResult {
        partition_index,
        error_code,
    };
    let topics = dirs.into_iter().flat_map(|dir| dir.topics);
    let topics = topics.map(|topic| wire::AlterReplicaLogDirTopicResult {
        topic_name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    wire::AlterReplicaLogDirsResponse {
        results: topics.collect(),
        ..Default::default()
    }
}

pub(super) fn elect_leaders(head: &Head, frame: &Pieces) -> Response {
    let request: wire::ElectLeadersRequest<'_> = head.decode(frame)?;
    let partition = |partition_id| wire::ElectLeadersPartitionResult {
        partition_id,
        error_code: ERROR,
        error_message: MESSAGE,
    };
    let topics = request.topic_partitions.into_iter().flatten();
    let topics = topics.map(|topic| wire::ElectLeadersTopicResult {
        topic: topic.topic,
        partition_result: topic.partitions.into_iter().map(partition).collect(),
    });
    Ok(head.reply(&wire::ElectLeadersResponse {
        error_code: if head.version >= 1 {
            ERROR
        } else {
            ErrorCode::NONE
        },
        replica_election_results: topics.collect(),
        ..Default::default()
    }))
}
