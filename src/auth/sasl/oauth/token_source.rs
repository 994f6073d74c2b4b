//! A client's access token, from a file or from the client credentials grant (RFC 6749, section 4.4).

use super::endpoint::{Endpoint, FILE_POLL_INTERVAL, FetchError, read_body, read_file};
use super::jaas_options;
use super::refresh::Refreshed;
use crate::sasl::ConfigError;
use crate::sasl::settings::Settings;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// Assumed if neither the response nor the token states a lifetime.
const LIFETIME_SECONDS_DEFAULT: f64 = 60.0;

pub(in crate::sasl) struct TokenSource {
    token: Refreshed<String>,
    /// The module's `extension_*` options, encoded for the initial response (KIP-342).
    extensions: String,
}

impl TokenSource {
    pub(in crate::sasl) fn load(settings: &Settings<'_>) -> Result<TokenSource, ConfigError> {
        const BACKOFF: &str = "sasl.login.retry.backoff";
        settings.require_built_in(
            "sasl.oauthbearer.jwt.retriever.class",
            &[
                "oauthbearer.DefaultJwtRetriever",
                "oauthbearer.FileJwtRetriever",
                "oauthbearer.ClientCredentialsJwtRetriever",
            ],
        )?;
        let options = jaas_options(settings)?;
        let token = match Endpoint::load(TOKEN_URL, settings, &options)? {
            Endpoint::File(path) => Refreshed::start(TOKEN_URL, settings, BACKOFF, move || {
                Ok((checked(&read_file(&path)?)?, FILE_POLL_INTERVAL))
            })?,
            Endpoint::Http(agent, url) => {
                let grant = Grant::load(settings, &options)?;
                Refreshed::start(TOKEN_URL, settings, BACKOFF, move || {
                    grant.request(&agent, &url)
                })?
            }
        };
        let extensions = options.iter().filter_map(|(option, value)| {
            Some(format!(
                "{}={value}\x01",
                option.strip_prefix("extension_")?
            ))
        });
        Ok(TokenSource {
            token,
            extensions: extensions.collect(),
        })
    }

    pub(in crate::sasl) fn initial_response(&self) -> Vec<u8> {
        format!(
            "n,,\x01auth=Bearer {}\x01{}\x01",
            self.token.get(),
            self.extensions
        )
        .into_bytes()
    }
}

struct Grant {
    authorization: String,
    scope: Option<String>,
    /// The share of a token's lifetime after which it is replaced.
    refresh_factor: f64,
}

impl Grant {
    fn load(
        settings: &Settings<'_>,
        options: &BTreeMap<String, String>,
    ) -> Result<Grant, ConfigError> {
        let setting = |property: &str, option: &str| {
            settings
                .get(property)
                .or_else(|| options.get(option).cloned())
        };
        let url_encode = settings.parse("sasl.oauthbearer.header.urlencode", false)?;
        let required = |name: &str, option: &str| {
            let property = format!("sasl.oauthbearer.client.credentials.client.{name}");
            match setting(&property, option) {
                Some(value) if url_encode => {
                    Ok(utf8_percent_encode(&value, NON_ALPHANUMERIC).to_string())
                }
                Some(value) => Ok(value),
                None => Err(ConfigError(format!(
                    "{TOKEN_URL} needs {property} or the JAAS option {option}; JWT assertions are not supported"
                ))),
            }
        };
        let credentials = format!(
            "{}:{}",
            required("id", "clientId")?,
            required("secret", "clientSecret")?
        );
        let refresh_factor = settings.parse("sasl.login.refresh.window.factor", 0.8)?;
        if !(0.5..=1.0).contains(&refresh_factor) {
            return Err(ConfigError(
                "sasl.login.refresh.window.factor must be between 0.5 and 1".to_owned(),
            ));
        }
        Ok(Grant {
            authorization: format!("Basic {}", BASE64.encode(credentials)),
            scope: setting("sasl.oauthbearer.scope", "scope"),
            refresh_factor,
        })
    }

    /// Returns a new token and the time after which to replace it.
    fn request(&self, agent: &ureq::Agent, url: &str) -> Result<(String, Duration), FetchError> {
        let scope = self.scope.as_deref().map(|scope| ("scope", scope));
        let response = agent
            .post(url)
            .header("Accept", "application/json")
            .header("Authorization", &self.authorization)
            .send_form(
                [("grant_type", "client_credentials")]
                    .into_iter()
                    .chain(scope),
            )?;
        let response: Value = serde_json::from_str(&read_body(response)?).unwrap_or_default();
        let token = response["access_token"]
            .as_str()
            .or(response["id_token"].as_str());
        let token = checked(token.unwrap_or_default())?;
        let lifetime = response["expires_in"].as_f64().or_else(|| {
            // The claims only schedule the refresh; the broker verifies them.
            let claims: Value = jsonwebtoken::dangerous::insecure_decode_claims(&token).ok()?;
            Some(claims["exp"].as_f64()? - claims["iat"].as_f64()?)
        });
        let seconds = lifetime
            .unwrap_or(LIFETIME_SECONDS_DEFAULT)
            .clamp(1.0, 86_400.0);
        Ok((
            token,
            Duration::from_secs_f64(seconds * self.refresh_factor),
        ))
    }
}

fn checked(token: &str) -> Result<String, String> {
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("found no access token".to_owned());
    }
    Ok(token.to_owned())
}
