//! ExpireDelegationToken: revokes a token, or sets its expiry time within its maximum lifetime.

use super::request::{Context, Head, Progress};
use super::{credentials, forwarded};
use crate::io::Pieces;
use crate::metadata::CredentialChange;
use crate::types::Timestamp;
use crate::wire::{
    DecodeError, ErrorCode, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ExpireDelegationTokenRequest<'_> = head.decode(&frame)?;
    let allowed = credentials::allow_token_request(context, head);
    if allowed.is_ok() && forwarded::has_others(context) {
        return Ok(forwarded::begin(context, head, &frame));
    }
    let prepared = allowed.and_then(|()| prepare(context, &request));
    let head = *head;
    Ok(credentials::submit_token_change(
        context,
        prepared,
        move |result| {
            head.reply(&ExpireDelegationTokenResponse {
                error_code: result.err().unwrap_or(ErrorCode::NONE),
                expiry_timestamp_ms: result.unwrap_or(Timestamp::NONE).0,
                throttle_time_ms: head.throttle_time_ms,
            })
        },
    ))
}

fn prepare(
    context: &Context<'_>,
    request: &ExpireDelegationTokenRequest<'_>,
) -> Result<(CredentialChange, Timestamp), ErrorCode> {
    let now = context.now.wall;
    let (id, token) = credentials::find_token(context, &request.hmac)?;
    credentials::require_renewer(context, token)?;
    if request.expiry_time_period_ms < 0 {
        return Ok((CredentialChange::RevokeToken(id.clone()), now));
    }
    if token.has_expired(now) {
        return Err(ErrorCode::DELEGATION_TOKEN_EXPIRED);
    }
    let expiry = Timestamp(
        now.0
            .saturating_add(request.expiry_time_period_ms)
            .min(token.expires_max),
    );
    Ok((CredentialChange::SetTokenExpiry(id.clone(), expiry), expiry))
}
