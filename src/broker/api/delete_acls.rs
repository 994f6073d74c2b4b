//! DeleteAcls: refused, filter by filter, as there is no authorizer.

use super::create_acls::NO_AUTHORIZER;
use super::{Context, Head, Progress};
use crate::io::Pieces;
use crate::wire::{
    DecodeError, DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse, ErrorCode,
};

pub(super) fn begin(
    _: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DeleteAclsRequest<'_> = head.decode(&frame)?;
    let results = request.filters.iter().map(|_| DeleteAclsFilterResult {
        error_code: ErrorCode::SECURITY_DISABLED,
        error_message: Some(NO_AUTHORIZER.into()),
        ..Default::default()
    });
    Ok(head.reply(&DeleteAclsResponse {
        filter_results: results.collect(),
        ..Default::default()
    }))
}
