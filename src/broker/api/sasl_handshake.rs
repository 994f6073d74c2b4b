//! SaslHandshake: selects the mechanism of a login or a re-authentication.

use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::wire::{DecodeError, ErrorCode, SaslHandshakeRequest, SaslHandshakeResponse};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: SaslHandshakeRequest<'_> = head.decode(&frame)?;
    let login = &mut context.session.login;
    let error = login
        .select_mechanism(&request.mechanism, head.version == 0)
        .err();
    let error_code = error.as_ref().map_or(ErrorCode::NONE, |error| error.code);
    let mechanisms = match error_code {
        ErrorCode::ILLEGAL_SASL_STATE => Vec::new(),
        _ => login.mechanisms().map(Into::into).collect(),
    };
    let response = head.reply(&SaslHandshakeResponse {
        error_code,
        mechanisms,
    });
    Ok(match error {
        None => response,
        Some(error) => error.respond(context, response),
    })
}
