//! Steps shared by the handlers of SCRAM credentials and delegation tokens.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::config::TokenConfig;
use crate::controller::admin::{AdminAsk, Alteration};
use crate::mail::{Answer, Ask};
use crate::metadata::{CredentialChange, DelegationToken, Refusal};
use crate::security::{AUDIT, Principal};
use crate::wire::ErrorCode;
use millstream_auth::internal::TokenHmac;
use std::sync::Arc;

/// Submits changes to the local controller; `respond` gets one result for each.
pub(super) fn submit(
    context: &mut Context<'_>,
    changes: Vec<CredentialChange>,
    respond: impl FnOnce(Vec<Result<(), Refusal>>) -> Progress + Send + 'static,
) -> Progress {
    let ask = Ask::Admin(AdminAsk::Alter(Alteration::Credentials(changes)));
    context.ask_controller(ask);
    Progress::Wait(Pending::boxed(move |_, answer| match answer {
        Answer::Admin(answer) => respond(answer.altered()),
        _ => unreachable!("the controller responds to an admin request"),
    }))
}

/// Submits the change of a valid token request; `respond` gets the value beside it once it is committed.
pub(super) fn submit_token_change<T: Send + 'static>(
    context: &mut Context<'_>,
    prepared: Result<(CredentialChange, T), ErrorCode>,
    respond: impl FnOnce(Result<T, ErrorCode>) -> Progress + Send + 'static,
) -> Progress {
    let (caller, address) = (context.session.principal().clone(), context.session.peer);
    match prepared {
        Err(code) => respond(Err(code)),
        Ok((change, value)) => submit(context, vec![change], move |results| {
            let refusal = results.into_iter().find_map(Result::err);
            // The responses have no field for a message.
            if let Some(refusal) = &refusal
                && refusal.code == ErrorCode::POLICY_VIOLATION
            {
                let (caller, address) = (caller.as_str(), address.to_canonical());
                info!(target: AUDIT, "audit: {caller:?} from {address} was refused a delegation token: {}", refusal.message);
            }
            respond(refusal.map_or(Ok(value), |refusal| Err(refusal.code)))
        }),
    }
}

/// Token requests need a client that has authenticated, and not with a token. A forwarding broker has checked the
/// client's listener.
pub(super) fn allow_token_request(context: &Context<'_>, head: &Head) -> Result<(), ErrorCode> {
    let principal = context.session.principal();
    let is_anonymous = !head.is_forwarded
        && !context.session.login.is_required()
        && *principal == Principal::anonymous();
    if is_anonymous || principal.is_token_authenticated() {
        return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    }
    Ok(())
}

pub(super) fn token_config(context: &Context<'_>) -> Result<TokenConfig, ErrorCode> {
    context
        .config
        .delegation_tokens()
        .ok_or(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)
}

/// The HMACs of all tokens, in the order of the image.
pub(super) fn token_hmacs(context: &Context<'_>) -> Result<Arc<[Arc<TokenHmac>]>, ErrorCode> {
    context
        .config
        .token_hmacs(context.image.shared_tokens().keys())
        .ok_or(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)
}

/// The id and the token that have this HMAC.
pub(super) fn find_token<'a>(
    context: &'a Context<'_>,
    hmac: &[u8],
) -> Result<(&'a String, &'a DelegationToken), ErrorCode> {
    let hmacs = token_hmacs(context)?;
    let mut tokens = context.image.shared_tokens().iter().zip(&*hmacs);
    tokens
        .find_map(|(token, own)| own.matches(hmac).then_some(token))
        .ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)
}

/// Only the owner and the renewers may renew or expire a token.
pub(super) fn require_renewer(
    context: &Context<'_>,
    token: &DelegationToken,
) -> Result<(), ErrorCode> {
    let caller = context.session.principal().as_str();
    if token.owner != caller && !token.renewers.iter().any(|renewer| renewer == caller) {
        return Err(ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH);
    }
    Ok(())
}

/// The requested period up to the limit; one that is not positive selects the limit.
pub(super) fn limited_period_ms(requested_ms: i64, limit_ms: i64) -> i64 {
    if requested_ms > 0 {
        requested_ms.min(limit_ms)
    } else {
        limit_ms
    }
}
