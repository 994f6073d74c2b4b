//! RenewDelegationToken: extends a token by at most one renewal period, within its maximum lifetime.

use super::request::{Context, Head, Progress};
use super::{credentials, forwarded};
use crate::io::Pieces;
use crate::metadata::CredentialChange;
use crate::types::Timestamp;
use crate::wire::{
    DecodeError, ErrorCode, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: RenewDelegationTokenRequest<'_> = head.decode(&frame)?;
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
            head.reply(&RenewDelegationTokenResponse {
                error_code: result.err().unwrap_or(ErrorCode::NONE),
                expiry_timestamp_ms: result.unwrap_or(Timestamp::NONE).0,
                throttle_time_ms: head.throttle_time_ms,
            })
        },
    ))
}

fn prepare(
    context: &Context<'_>,
    request: &RenewDelegationTokenRequest<'_>,
) -> Result<(CredentialChange, Timestamp), ErrorCode> {
    let now = context.now.wall;
    let (id, token) = credentials::find_token(context, &request.hmac)?;
    if token.has_expired(now) {
        return Err(ErrorCode::DELEGATION_TOKEN_EXPIRED);
    }
    credentials::require_renewer(context, token)?;
    let renewal_ms = credentials::token_config(context)?.renewal_ms;
    let period_ms = credentials::limited_period_ms(request.renew_period_ms, renewal_ms);
    let expiry = Timestamp(now.0.saturating_add(period_ms).min(token.expires_max));
    Ok((CredentialChange::SetTokenExpiry(id.clone(), expiry), expiry))
}
