//! SaslAuthenticate: one round of the exchange that SaslHandshake has started.

use super::login::{self, LoginError, Round};
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::wire::{DecodeError, ErrorCode, SaslAuthenticateRequest, SaslAuthenticateResponse};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: SaslAuthenticateRequest<'_> = head.decode(&frame)?;
    let head = *head;
    let respond = move |context: &mut Context<'_>, round| respond(context, &head, round);
    Ok(login::evaluate(context, &request.auth_bytes, respond))
}

fn respond(context: &mut Context<'_>, head: &Head, round: Result<Round, LoginError>) -> Progress {
    match round {
        Ok(round) => head.reply(&SaslAuthenticateResponse {
            error_code: ErrorCode::NONE,
            error_message: Some("".into()),
            auth_bytes: round.token.unwrap_or_default().into(),
            session_lifetime_ms: round.session_lifetime_ms,
        }),
        Err(error) => {
            let response = head.reply(&SaslAuthenticateResponse {
                error_code: error.code,
                error_message: Some(error.message.as_str().into()),
                ..Default::default()
            });
            error.respond(context, response)
        }
    }
}
