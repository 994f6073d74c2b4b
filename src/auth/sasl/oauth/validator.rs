//! Validates a JWT against the identity provider's key set (JWKS) and the configured claims.

use super::endpoint::{Endpoint, FILE_POLL_INTERVAL};
use super::jaas_options;
use super::refresh::Refreshed;
use super::signature::{Algorithm, InvalidKey};
use crate::sasl::server::quote;
use crate::sasl::settings::Settings;
use crate::sasl::{Authenticated, ConfigError};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::{AlgorithmFamily, DecodingKey};
use serde_json::{Value, json};
use std::collections::HashSet;

const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

pub(in crate::sasl) struct Validator {
    keys: Refreshed<Vec<Key>>,
    /// Empty if any is accepted.
    audience: Vec<String>,
    issuer: Option<String>,
    clock_skew_ms: i64,
    subject_claim: String,
    scope_claim: String,
}

struct Key {
    id: Option<String>,
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

impl Validator {
    pub(in crate::sasl) fn load(settings: &Settings<'_>) -> Result<Validator, ConfigError> {
        settings.require_built_in(
            "sasl.oauthbearer.jwt.validator.class",
            &[
                "oauthbearer.DefaultJwtValidator",
                "oauthbearer.BrokerJwtValidator",
            ],
        )?;
        let endpoint = Endpoint::load(JWKS_URL, settings, &jaas_options(settings)?)?;
        let audience = settings.list("sasl.oauthbearer.expected.audience");
        let issuer = settings.get("sasl.oauthbearer.expected.issuer");
        for (name, is_set) in [
            ("audience", !audience.is_empty()),
            ("issuer", issuer.is_some()),
        ] {
            let waiver = format!("sasl.oauthbearer.allow.unverified.{name}");
            if !is_set && !settings.parse(&waiver, false)? {
                return Err(ConfigError(format!(
                    "OAUTHBEARER needs sasl.oauthbearer.expected.{name}, or {waiver}=true to accept any {name}"
                )));
            }
        }

        let interval = match endpoint {
            Endpoint::File(_) => FILE_POLL_INTERVAL,
            Endpoint::Http(..) => {
                settings.duration("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?
            }
        };
        let backoff = "sasl.oauthbearer.jwks.endpoint.retry.backoff";
        let keys = Refreshed::start(JWKS_URL, settings, backoff, move || {
            Ok((parse_key_set(&endpoint.get()?)?, interval))
        })?;
        if keys.get().is_empty() {
            return Err(ConfigError(format!(
                "{JWKS_URL} has no RSA, P-256, P-384, P-521 or Ed25519 signing key"
            )));
        }
        let claim_name = |claim: &str| {
            settings
                .get(&format!("sasl.oauthbearer.{claim}.claim.name"))
                .unwrap_or_else(|| claim.to_owned())
        };
        Ok(Validator {
            keys,
            audience,
            issuer,
            clock_skew_ms: i64::from(settings.parse("sasl.oauthbearer.clock.skew.seconds", 30u32)?)
                * 1000,
            subject_claim: claim_name("sub"),
            scope_claim: claim_name("scope"),
        })
    }

    /// The error is a line for the log.
    pub(in crate::sasl) fn validate(
        &self,
        jwt: &str,
        now_ms: i64,
    ) -> Result<Authenticated, String> {
        let claims = self.verify(jwt)?;
        require_one_of(
            &claims,
            "iss",
            self.issuer.as_slice(),
            "from another issuer",
        )?;
        require_one_of(&claims, "aud", &self.audience, "for another audience")?;
        let user = claims[&self.subject_claim]
            .as_str()
            .map(str::trim)
            .filter(|user| !user.is_empty());
        let user = user.ok_or_else(|| invalid_claim(&self.subject_claim))?;
        let time_ms = |claim: &str| {
            let seconds = claims[claim].as_f64().filter(|seconds| *seconds >= 0.0);
            seconds
                .map(|seconds| (seconds * 1000.0) as i64)
                .ok_or_else(|| invalid_claim(claim))
        };
        time_ms("iat")?;
        if !claims["nbf"].is_null() && time_ms("nbf")? > now_ms.saturating_add(self.clock_skew_ms) {
            return Err(format!("the token of {} is not valid yet", quote(user)));
        }
        let remaining_ms = time_ms("exp")?.saturating_sub(now_ms);
        // A token that passes only because of the clock skew is good for the rest of the skew.
        let lifetime_ms = if remaining_ms > 0 {
            remaining_ms
        } else {
            remaining_ms + self.clock_skew_ms
        };
        if lifetime_ms <= 0 {
            return Err(format!(
                "the token of {} expired {} s ago",
                quote(user),
                -remaining_ms / 1000
            ));
        }
        if let Some(scopes) = claims[&self.scope_claim].as_array() {
            let names = scopes.iter().filter_map(Value::as_str).map(str::trim);
            let distinct: HashSet<&str> = names.filter(|name| !name.is_empty()).collect();
            if distinct.len() != scopes.len() {
                return Err(invalid_claim(&self.scope_claim));
            }
        }
        Ok(Authenticated {
            session_lifetime_ms: Some(lifetime_ms),
            ..Authenticated::user(user)
        })
    }

    /// Checks the signature and returns the claims. `jsonwebtoken` cannot, because it rejects the header of ES512.
    fn verify(&self, jwt: &str) -> Result<Value, String> {
        const UNSUPPORTED: &str = "the token is not a JWT with a supported algorithm";
        const MALFORMED: &str = "the token is malformed";
        if jwt.ends_with('.') {
            return Err("the token is unsigned".to_owned());
        }
        let (message, signature) = jwt.rsplit_once('.').ok_or(UNSUPPORTED)?;
        let (header, claims) = message.split_once('.').ok_or(UNSUPPORTED)?;
        let header = decode_object(header).ok_or(UNSUPPORTED)?;
        let algorithm = header["alg"].as_str().and_then(Algorithm::parse);
        let algorithm = algorithm.ok_or(UNSUPPORTED)?;
        // Only the default of `b64` is understood, so no other extension may be critical (RFC 7515, section 4.1.11).
        let is_understood =
            header["crit"].is_null() || (header["crit"] == json!(["b64"]) && header["b64"] == true);
        if !is_understood || header["b64"] == false {
            return Err("the token's header requires an unsupported extension".to_owned());
        }
        let signature = BASE64.decode(signature).map_err(|_| MALFORMED)?;
        let keys = self.keys.get();
        let candidates = keys.iter().filter(|key| {
            (header["kid"].is_null() || key.id.as_deref().is_some_and(|id| header["kid"] == id))
                && algorithm.accepts(&key.key)
                && key.algorithm.is_none_or(|own| own.name == algorithm.name)
        });
        let key_id = quote(header["kid"].as_str().unwrap_or_default());
        let mut cause = format!(
            "the JWKS has no {} key with the id {key_id}",
            algorithm.name
        );
        for candidate in candidates {
            cause = match algorithm.verify(&candidate.key, message.as_bytes(), &signature) {
                Ok(true) => return Ok(decode_object(claims).ok_or(MALFORMED)?),
                Ok(false) => "the token's signature is invalid".to_owned(),
                Err(InvalidKey) => format!("the JWKS key {key_id} is malformed or too short"),
            };
        }
        // The provider may have rotated its keys.
        self.keys.refresh_soon();
        Err(cause)
    }
}

fn decode_object(part: &str) -> Option<Value> {
    let text = String::from_utf8(BASE64.decode(part).ok()?).ok()?;
    if has_raw_value_key(&text) {
        return None;
    }
    let value: Value = serde_json::from_str(&text).ok()?;
    value.is_object().then_some(value)
}

/// `Value` parses the string under this key as JSON, with a new recursion limit, so nesting it overflows the stack.
fn has_raw_value_key(text: &str) -> bool {
    const KEY: &str = "$serde_json::private::RawValue";
    let unescaped = |piece: &str| serde_json::from_str::<String>(&format!("\"{piece}\""));
    text.split('"')
        .any(|piece| piece.len() >= KEY.len() && unescaped(piece).is_ok_and(|it| it == KEY))
}

/// The claim, a string or an array of strings, must name one of the expected values, unless there is none.
fn require_one_of(
    claims: &Value,
    claim: &str,
    expected: &[String],
    otherwise: &str,
) -> Result<(), String> {
    let values = match &claims[claim] {
        _ if expected.is_empty() => return Ok(()),
        Value::Array(values) if values.iter().all(Value::is_string) => values,
        value @ Value::String(_) => std::slice::from_ref(value),
        _ => return Err(invalid_claim(claim)),
    };
    if !values
        .iter()
        .any(|value| expected.iter().any(|name| value == name))
    {
        return Err(format!("the token is {otherwise}"));
    }
    Ok(())
}

fn invalid_claim(claim: &str) -> String {
    format!("the token's claim {claim} is missing or invalid")
}

/// Skips keys that cannot verify a signature here (RFC 7517, section 5), and symmetric keys: a key set is public.
fn parse_key_set(document: &str) -> Result<Vec<Key>, String> {
    let document: Value =
        serde_json::from_str(document).map_err(|error| format!("invalid JSON: {error}"))?;
    let keys = document["keys"]
        .as_array()
        .ok_or("the document has no \"keys\" array")?;
    let parse = |jwk: &Value| {
        let key = DecodingKey::from_jwk(&serde_json::from_value(in_base64url(jwk)).ok()?).ok()?;
        let verifies = key.family() != AlgorithmFamily::Hmac
            && jwk["use"].as_str().is_none_or(|usage| usage == "sig")
            && jwk["key_ops"]
                .as_array()
                .is_none_or(|operations| operations.contains(&"verify".into()));
        let algorithm = match jwk["alg"].as_str() {
            Some(name) => Some(Algorithm::parse(name)?),
            None => None,
        };
        verifies.then(|| Key {
            id: jwk["kid"].as_str().map(str::to_owned),
            algorithm,
            key,
        })
    };
    Ok(keys.iter().filter_map(parse).collect())
}

/// A key with its numbers encoded as RFC 7518 demands. Some providers pad them or use base64's standard alphabet, and
/// Kafka accepts both.
fn in_base64url(jwk: &Value) -> Value {
    let mut jwk = jwk.clone();
    for name in ["n", "e", "x", "y"] {
        if let Some(Value::String(text)) = jwk.get_mut(name) {
            *text = text
                .trim_end_matches('=')
                .replace('+', "-")
                .replace('/', "_");
        }
    }
    jwk
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_within_a_string_is_never_parsed() {
        let decode = |key: &str| decode_object(&BASE64.encode(format!(r#"{{"{key}":"{{}}"}}"#)));
        assert!(decode("$serde_json::private::RawValue").is_none());
        assert!(decode(r"\u0024serde_json::private::RawValue").is_none());
        assert!(decode("$serde_json::private::RawValues").is_some());
    }
}
