//! CreateDelegationToken: issues a token for the caller or, with the right to, for another user.

use super::request::{Context, Head, Progress};
use super::{credentials, forwarded};
use crate::io::Pieces;
use crate::metadata::{CredentialChange, DelegationToken};
use crate::security::{Operation, Principal, ResourceType};
use crate::types::Uuid;
use crate::wire::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DecodeError, ErrorCode,
};
use millstream_auth::sasl::random_bytes;

/// The limit of all principals of a token together. Every user may create tokens, and every node keeps them.
const PRINCIPAL_BYTES_MAX: usize = 16 * 1024;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: CreateDelegationTokenRequest<'_> = head.decode(&frame)?;
    let requester = context.session.principal().clone();
    let owner = match request.owner_principal_name.as_deref() {
        None | Some("") => requester.clone(),
        Some(name) => Principal::new(
            request.owner_principal_type.as_deref().unwrap_or_default(),
            name,
        ),
    };
    let allowed = authorize(context, head, &request, &owner);
    if allowed.is_ok() && forwarded::has_others(context) {
        return Ok(forwarded::begin(context, head, &frame));
    }
    let prepared = allowed.and_then(|()| prepare(context, &request, &owner));
    let head = *head;
    Ok(credentials::submit_token_change(
        context,
        prepared,
        move |result| {
            let outcome = result.unwrap_or_else(|error_code| CreateDelegationTokenResponse {
                error_code,
                issue_timestamp_ms: -1,
                expiry_timestamp_ms: -1,
                max_timestamp_ms: -1,
                ..Default::default()
            });
            head.reply(&CreateDelegationTokenResponse {
                principal_type: owner.principal_type().to_owned().into(),
                principal_name: owner.name().to_owned().into(),
                token_requester_principal_type: requester.principal_type().to_owned().into(),
                token_requester_principal_name: requester.name().to_owned().into(),
                throttle_time_ms: head.throttle_time_ms,
                ..outcome
            })
        },
    ))
}

fn authorize(
    context: &Context<'_>,
    head: &Head,
    request: &CreateDelegationTokenRequest<'_>,
    owner: &Principal,
) -> Result<(), ErrorCode> {
    credentials::allow_token_request(context, head)?;
    if owner != context.session.principal() {
        context.authorize(Operation::CreateTokens, ResourceType::User, owner.as_str())?;
    }
    // A token logs in as the user with the owner's name, whatever the owner's type.
    if owner.principal_type() != "User"
        || request
            .renewers
            .iter()
            .any(|renewer| renewer.principal_type != "User")
    {
        return Err(ErrorCode::INVALID_PRINCIPAL_TYPE);
    }
    Ok(())
}

fn prepare(
    context: &Context<'_>,
    request: &CreateDelegationTokenRequest<'_>,
    owner: &Principal,
) -> Result<(CredentialChange, CreateDelegationTokenResponse<'static>), ErrorCode> {
    let config = credentials::token_config(context)?;
    // Keeps the HMACs current on a controller, so that the first renewal does not compute them all.
    credentials::token_hmacs(context)?;
    let issued = context.now.wall.0;
    let lifetime_ms =
        credentials::limited_period_ms(request.max_lifetime_ms, config.lifetime_ms_max);
    let token = DelegationToken {
        owner: owner.as_str().to_owned(),
        requester: context.session.principal().as_str().to_owned(),
        renewers: request
            .renewers
            .iter()
            .map(|renewer| format!("User:{}", renewer.principal_name))
            .collect(),
        issued,
        expires: issued.saturating_add(lifetime_ms.min(config.renewal_ms)),
        expires_max: issued.saturating_add(lifetime_ms),
    };
    let principals = token
        .renewers
        .iter()
        .chain([&token.owner, &token.requester]);
    if principals.map(String::len).sum::<usize>() > PRINCIPAL_BYTES_MAX {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let id = Uuid::from_random(random_bytes()).to_string();
    let response = CreateDelegationTokenResponse {
        issue_timestamp_ms: token.issued,
        expiry_timestamp_ms: token.expires,
        max_timestamp_ms: token.expires_max,
        token_id: id.clone().into(),
        hmac: config.key.hmac(&id).into(),
        ..Default::default()
    };
    Ok((CredentialChange::CreateToken(id, token), response))
}
