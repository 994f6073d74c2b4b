//! OAUTHBEARER (RFC 7628) with signed JWTs (KIP-768).

mod endpoint;
mod refresh;
mod signature;
mod token_source;
mod validator;

pub(super) use token_source::TokenSource;
pub(super) use validator::Validator;

use super::settings::Settings;
use super::{ConfigError, Mechanism, gs2};
use std::collections::BTreeMap;

/// The error challenge. Like Kafka's, it does not say what is wrong with the token.
pub(super) const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

// Kafka's classes whose behaviour is built in. Before Kafka 3.4 the handlers were in `secured`.
pub(super) const LOGIN: &str = "oauthbearer.internals.OAuthBearerRefreshingLogin";
pub(super) const CLIENT_HANDLER: &str =
    "oauthbearer.internals.OAuthBearerSaslClientCallbackHandler";
pub(super) const LOGIN_HANDLERS: &[&str] = &[
    "oauthbearer.OAuthBearerLoginCallbackHandler",
    "oauthbearer.secured.OAuthBearerLoginCallbackHandler",
];
pub(super) const SERVER_HANDLERS: &[&str] = &[
    "oauthbearer.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
];

/// Returns the authorization id and the bearer token of a client's first message. Extensions are ignored.
pub(super) fn parse_initial_response(message: &[u8]) -> Option<(Option<String>, &str)> {
    let message = gs2::parse(message)?;
    let pairs = message
        .body
        .strip_prefix('\x01')?
        .strip_suffix("\x01\x01")?;
    let authorization = pairs
        .split('\x01')
        .find_map(|pair| pair.strip_prefix("auth="))?;
    let (scheme, token) = authorization.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some((message.authorization_id, token.trim_start()))
}

/// The options of the OAUTHBEARER login module, if there is one.
fn jaas_options(settings: &Settings<'_>) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut modules = settings.login_modules()?.into_iter();
    let module = modules.find(|module| module.implements(Mechanism::OAuthBearer));
    Ok(module.map(|module| module.options).unwrap_or_default())
}
