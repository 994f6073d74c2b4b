//! Validates a JWT against the identity provider's key set (JWKS) and the configured claims.

use super::endpoint::{Endpoint, FILE_POLL_INTERVAL};
use super::refresh::Refreshed;
use super::{jaas_options, signature};
use crate::sasl::server::quote;
use crate::sasl::settings::Settings;
use crate::sasl::{Authenticated, ConfigError};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use serde_json::Value;
use std::collections::HashSet;

const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

pub(in crate::sasl) struct Validator {
    keys: Refreshed<Vec<Key>>,
    /// Checks the audience and the issuer. Times are checked here, against the caller's clock.
    validation: Validation,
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
        let mut validation = Validation::new(Algorithm::RS256);
        for (claim, name, is_set) in [
            ("aud", "audience", !audience.is_empty()),
            ("iss", "issuer", issuer.is_some()),
        ] {
            let waiver = format!("sasl.oauthbearer.allow.unverified.{name}");
            if is_set {
                validation.required_spec_claims.insert(claim.to_owned());
            } else if !settings.parse(&waiver, false)? {
                return Err(ConfigError(format!(
                    "OAUTHBEARER needs sasl.oauthbearer.expected.{name}, or {waiver}=true to accept any {name}"
                )));
            }
        }
        validation.validate_exp = false;
        validation.validate_nbf = false;
        validation.validate_aud = !audience.is_empty();
        validation.set_audience(&audience);
        validation.iss = issuer.map(|issuer| [issuer].into());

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
                "{JWKS_URL} has no RSA, P-256, P-384 or Ed25519 signing key"
            )));
        }
        signature::install_provider();
        let claim_name = |claim: &str| {
            settings
                .get(&format!("sasl.oauthbearer.{claim}.claim.name"))
                .unwrap_or_else(|| claim.to_owned())
        };
        Ok(Validator {
            keys,
            validation,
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

    /// Checks the signature, the audience and the issuer, and returns the claims.
    fn verify(&self, jwt: &str) -> Result<Value, String> {
        if jwt.ends_with('.') {
            return Err("the token is unsigned".to_owned());
        }
        let header = jsonwebtoken::decode_header(jwt)
            .map_err(|_| "the token is not a JWT with a supported algorithm")?;
        let mut validation = self.validation.clone();
        validation.algorithms = vec![header.alg];
        let keys = self.keys.get();
        let candidates = keys.iter().filter(|key| {
            (header.kid.is_none() || key.id == header.kid)
                && key.key.family() == header.alg.family()
                && key
                    .algorithm
                    .is_none_or(|algorithm| algorithm == header.alg)
        });
        let key_id = quote(header.kid.as_deref().unwrap_or_default());
        let mut cause = format!("the JWKS has no {:?} key with the id {key_id}", header.alg);
        for candidate in candidates {
            let error = match jsonwebtoken::decode(jwt, &candidate.key, &validation) {
                Ok(token) => return Ok(token.claims),
                Err(error) => error,
            };
            cause = match error.kind() {
                ErrorKind::InvalidSignature => "the token's signature is invalid".to_owned(),
                ErrorKind::InvalidKeyFormat => {
                    format!("the JWKS key {key_id} is malformed or too short")
                }
                ErrorKind::InvalidAudience => {
                    return Err("the token is for another audience".to_owned());
                }
                ErrorKind::InvalidIssuer => {
                    return Err("the token is from another issuer".to_owned());
                }
                ErrorKind::MissingRequiredClaim(claim) => return Err(invalid_claim(claim)),
                _ => return Err("the token is malformed".to_owned()),
            };
        }
        // The provider may have rotated its keys.
        self.keys.refresh_soon();
        Err(cause)
    }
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
        let key = DecodingKey::from_jwk(&serde_json::from_value(jwk.clone()).ok()?).ok()?;
        let verifies = key.family() != AlgorithmFamily::Hmac
            && jwk["use"].as_str().is_none_or(|usage| usage == "sig")
            && jwk["key_ops"]
                .as_array()
                .is_none_or(|operations| operations.contains(&"verify".into()));
        let algorithm = jwk["alg"].as_str().map(str::parse).transpose().ok()?;
        verifies.then(|| Key {
            id: jwk["kid"].as_str().map(str::to_owned),
            algorithm,
            key,
        })
    };
    Ok(keys.iter().filter_map(parse).collect())
}
