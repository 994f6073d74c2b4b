//! DescribeCluster: who is there (KIP-700).

use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::wire::{
    DecodeError, DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse, ErrorCode,
};

/// The endpoints that brokers offer; the other kind, 2, is the controllers' (KIP-919).
const BROKER_ENDPOINTS: i8 = 1;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeClusterRequest = head.decode(&frame)?;
    if head.version >= 1 && request.endpoint_type != BROKER_ENDPOINTS {
        let response = DescribeClusterResponse {
            error_code: match request.endpoint_type {
                2 => ErrorCode::MISMATCHED_ENDPOINT_TYPE,
                _ => ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
            },
            error_message: Some("this listener serves brokers' endpoints only".into()),
            ..Default::default()
        };
        return Ok(head.reply(&response));
    }
    let brokers = context.known_brokers();
    let brokers = brokers.filter(|it| request.include_fenced_brokers || !it.broker.fenced);
    let brokers = brokers.map(|it| DescribeClusterBroker {
        broker_id: it.broker.id.0,
        host: it.endpoint.host.as_str().into(),
        port: i32::from(it.endpoint.port),
        rack: it.broker.rack.as_deref().map(Into::into),
        is_fenced: it.broker.fenced,
    });
    let response = DescribeClusterResponse {
        endpoint_type: BROKER_ENDPOINTS,
        cluster_id: context.identity.cluster_id.as_ref().into(),
        controller_id: context.identity.node.0,
        brokers: brokers.collect(),
        cluster_authorized_operations: context
            .cluster_operations(request.include_cluster_authorized_operations),
        ..Default::default()
    };
    Ok(head.reply(&response))
}
