//! DescribeAcls: there is no authorizer, and Kafka without one answers so. Clients that copy entries between
//! clusters, such as MirrorMaker, then do without.

use super::{Context, Head, Progress};
use crate::io::Pieces;
use crate::wire::{DecodeError, DescribeAclsRequest, DescribeAclsResponse, ErrorCode};

pub(super) fn begin(
    _: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let _: DescribeAclsRequest<'_> = head.decode(&frame)?;
    Ok(head.reply(&DescribeAclsResponse {
        error_code: ErrorCode::SECURITY_DISABLED,
        error_message: Some("No Authorizer is configured on the broker".into()),
        ..Default::default()
    }))
}
