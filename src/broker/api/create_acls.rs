//! CreateAcls: refused, entry by entry, as there is no authorizer.

use super::{Context, Head, Progress};
use crate::io::Pieces;
use crate::wire::{
    AclCreationResult, CreateAclsRequest, CreateAclsResponse, DecodeError, ErrorCode,
};

/// Kafka's words for it, of which its tools tell their users.
pub(super) const NO_AUTHORIZER: &str = "No Authorizer is configured.";

pub(super) fn begin(
    _: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: CreateAclsRequest<'_> = head.decode(&frame)?;
    let results = request.creations.iter().map(|_| AclCreationResult {
        error_code: ErrorCode::SECURITY_DISABLED,
        error_message: Some(NO_AUTHORIZER.into()),
    });
    Ok(head.reply(&CreateAclsResponse {
        results: results.collect(),
        ..Default::default()
    }))
}
