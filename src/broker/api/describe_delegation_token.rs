//! DescribeDelegationToken: the tokens that name the caller or that an ACL lets it describe, with their secrets.

use super::credentials;
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::metadata::DelegationToken;
use crate::security::{Operation, ResourceType};
use crate::wire::{
    DecodeError, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
    DescribedDelegationToken, ErrorCode, TokenPrincipal,
};
use std::collections::BTreeSet;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeDelegationTokenRequest<'_> = head.decode(&frame)?;
    let (error_code, tokens) = match visible_tokens(context, head, &request) {
        Ok(tokens) => (ErrorCode::NONE, tokens),
        Err(code) => (code, Vec::new()),
    };
    Ok(head.reply(&DescribeDelegationTokenResponse {
        error_code,
        tokens,
        throttle_time_ms: head.throttle_time_ms,
    }))
}

fn visible_tokens<'a>(
    context: &'a Context<'_>,
    head: &Head,
    request: &DescribeDelegationTokenRequest<'_>,
) -> Result<Vec<DescribedDelegationToken<'a>>, ErrorCode> {
    credentials::allow_token_request(context, head)?;
    let hmacs = credentials::token_hmacs(context)?;
    let caller = context.session.principal().as_str();
    let wanted: Option<BTreeSet<String>> = request.owners.as_ref().map(|owners| {
        owners
            .iter()
            .map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name))
            .collect()
    });
    let tokens = context.image.shared_tokens().iter().zip(&*hmacs);
    let visible = tokens.filter(|((id, token), _)| {
        let principals = || {
            token
                .renewers
                .iter()
                .chain([&token.owner, &token.requester])
        };
        wanted
            .as_ref()
            .is_none_or(|wanted| principals().any(|principal| wanted.contains(principal)))
            && (principals().any(|principal| principal == caller)
                || context.may(Operation::Describe, ResourceType::DelegationToken, id)
                || context.may(Operation::DescribeTokens, ResourceType::User, &token.owner))
    });
    Ok(visible
        .map(|((id, token), hmac)| describe(id, token, hmac.bytes().to_vec()))
        .collect())
}

fn describe<'a>(
    id: &'a str,
    token: &'a DelegationToken,
    hmac: Vec<u8>,
) -> DescribedDelegationToken<'a> {
    let (owner, requester) = (split(&token.owner), split(&token.requester));
    DescribedDelegationToken {
        principal_type: owner.principal_type,
        principal_name: owner.principal_name,
        token_requester_principal_type: requester.principal_type,
        token_requester_principal_name: requester.principal_name,
        issue_timestamp: token.issued,
        expiry_timestamp: token.expires,
        max_timestamp: token.expires_max,
        token_id: id.into(),
        hmac: hmac.into(),
        renewers: token
            .renewers
            .iter()
            .map(|renewer| split(renewer))
            .collect(),
    }
}

fn split(principal: &str) -> TokenPrincipal<'_> {
    let (principal_type, name) = principal.split_once(':').unwrap_or(("", principal));
    TokenPrincipal {
        principal_type: principal_type.into(),
        principal_name: name.into(),
    }
}
