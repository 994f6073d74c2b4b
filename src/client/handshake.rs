//! The requests that open a connection: ApiVersions, then SASL if it is configured.
//!
//! The handshake does no I/O and reads no clock. The caller sends each frame that it returns and passes in each
//! response; no other request may be in flight meanwhile. After an error the connection must be closed.

use bytes::Bytes;
use millstream_auth::internal::kerberos;
use millstream_auth::sasl::{ClientConfig, ClientExchange, ClientStep, Mechanism};
use millstream_formats::wire::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, Body, ErrorCode, Message,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
    decode_response, encode_request,
};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// Served since Kafka 2.4. Older brokers respond in version 0, with an error (KIP-511).
const API_VERSIONS_VERSION: i16 = 3;
/// The first version that is followed by SaslAuthenticate requests, served since Kafka 1.0.
const SASL_HANDSHAKE_VERSION: i16 = 1;
/// The share of the session lifetime after which to re-authenticate, which leaves time to drain requests.
const REAUTHENTICATE_PERCENT: u32 = 85;
/// Longer sessions are renewed early, so that callers can add the time to any clock without overflow.
const SESSION_LIFETIME_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The API versions and finalized features of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiVersions {
    ranges: BTreeMap<i16, (i16, i16)>,
    features: BTreeMap<String, i16>,
}

impl ApiVersions {
    /// The lowest and highest version of an API, if the broker serves it.
    pub fn get(&self, key: ApiKey) -> Option<(i16, i16)> {
        self.ranges.get(&key.0).copied()
    }

    /// All APIs in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (ApiKey, (i16, i16))> {
        self.ranges
            .iter()
            .map(|(key, range)| (ApiKey(*key), *range))
    }

    /// The cluster's level of a feature such as `transaction.version`.
    pub fn finalized_feature(&self, name: &str) -> Option<i16> {
        self.features.get(name).copied()
    }
}

impl From<&ApiVersionsResponse<'_>> for ApiVersions {
    fn from(response: &ApiVersionsResponse<'_>) -> ApiVersions {
        let (apis, features) = (response.api_keys.iter(), response.finalized_features.iter());
        ApiVersions {
            ranges: apis
                .map(|api| (api.api_key, (api.min_version, api.max_version)))
                .collect(),
            features: features
                .map(|feature| (feature.name.to_string(), feature.max_version_level))
                .collect(),
        }
    }
}

/// What the caller does after a response.
pub enum Step {
    /// Send this frame, which includes its size.
    Send(Bytes),
    /// The connection is ready for other requests.
    Done(Established),
}

/// The result of a handshake.
#[derive(Clone, Debug)]
pub struct Established {
    /// What the broker serves.
    pub versions: ApiVersions,
    /// After this time, [`Handshake::reauthenticate`] must precede the next request (KIP-368).
    pub reauthenticate_after: Option<Duration>,
}

/// Why a handshake failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandshakeError {
    /// The peer does not follow Kafka's protocol, or a request cannot be encoded.
    Protocol(String),
    /// The broker responded to ApiVersions with an error.
    ApiVersions(ErrorCode),
    /// The listener does not use SASL.
    SaslNotEnabled,
    /// The listener enables only the listed mechanisms.
    MechanismNotEnabled(Mechanism, Vec<String>),
    /// One side rejected the other's credentials.
    Authentication(String),
}

impl HandshakeError {
    /// Whether the SASL configuration or the credentials are at fault, so that a retry would fail too.
    pub fn is_authentication(&self) -> bool {
        !matches!(self, Self::Protocol(_) | Self::ApiVersions(_))
    }
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protocol(cause) => write!(formatter, "protocol error in the handshake: {cause}"),
            Self::ApiVersions(code) => write!(formatter, "ApiVersions failed with {code}"),
            Self::SaslNotEnabled => write!(
                formatter,
                "the listener does not use SASL; check security.protocol"
            ),
            Self::MechanismNotEnabled(mechanism, enabled) => {
                formatter.write_str(&not_enabled(mechanism.name(), enabled))
            }
            Self::Authentication(cause) => write!(formatter, "SASL login failed: {cause}"),
        }
    }
}

impl std::error::Error for HandshakeError {}

fn not_enabled(mechanism: &str, enabled: &[String]) -> String {
    format!(
        "the SASL mechanism {mechanism} is not enabled; the listener has {}",
        enabled.join(", ").escape_debug()
    )
}

/// A handshake with one request in flight.
#[derive(Debug)]
pub struct Handshake {
    client_id: String,
    versions: ApiVersions,
    /// `None` once the handshake has ended.
    awaiting: Option<Awaiting>,
    /// Of the request in flight.
    version: i16,
    correlation_id: i32,
}

#[derive(Debug)]
enum Awaiting {
    ApiVersions(Option<ClientConfig>),
    SaslHandshake(ClientConfig),
    SaslAuthenticate(ClientExchange),
}

impl Handshake {
    /// Starts the handshake of a new connection and returns its first frame.
    ///
    /// # Errors
    /// If the client id is too long.
    pub fn start(
        client_id: &str,
        sasl: Option<&ClientConfig>,
    ) -> Result<(Handshake, Bytes), HandshakeError> {
        let mut handshake = Handshake::new(client_id, ApiVersions::default());
        let frame = handshake.request_versions(API_VERSIONS_VERSION, sasl.cloned())?;
        Ok((handshake, frame))
    }

    /// Starts the re-authentication of an established connection and returns its first frame.
    ///
    /// # Errors
    /// If the client id is too long or the broker does not serve SASL.
    pub fn reauthenticate(
        client_id: &str,
        sasl: &ClientConfig,
        versions: ApiVersions,
    ) -> Result<(Handshake, Bytes), HandshakeError> {
        let mut handshake = Handshake::new(client_id, versions);
        let frame = handshake.request_mechanism(sasl.clone())?;
        Ok((handshake, frame))
    }

    /// Handles a response frame, given without its size.
    ///
    /// # Errors
    /// If the response is malformed or authentication has failed.
    pub fn handle_response(&mut self, frame: &[u8]) -> Result<Step, HandshakeError> {
        match self.awaiting.take() {
            Some(Awaiting::ApiVersions(sasl)) => self.handle_versions(frame, sasl),
            Some(Awaiting::SaslHandshake(sasl)) => self.handle_mechanisms(frame, &sasl),
            Some(Awaiting::SaslAuthenticate(exchange)) => self.handle_token(frame, exchange),
            None => Err(HandshakeError::Protocol(
                "no request is in flight".to_owned(),
            )),
        }
    }

    fn new(client_id: &str, versions: ApiVersions) -> Handshake {
        Handshake {
            client_id: client_id.to_owned(),
            versions,
            awaiting: None,
            version: 0,
            correlation_id: 0,
        }
    }

    fn request_versions(
        &mut self,
        version: i16,
        sasl: Option<ClientConfig>,
    ) -> Result<Bytes, HandshakeError> {
        let request = ApiVersionsRequest {
            client_software_name: "millstream".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        self.encode(version, &request, Awaiting::ApiVersions(sasl))
    }

    fn handle_versions(
        &mut self,
        frame: &[u8],
        sasl: Option<ClientConfig>,
    ) -> Result<Step, HandshakeError> {
        // The error code follows the correlation id in every version.
        let unsupported = ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes();
        if self.version > 0 && frame.get(4..6) == Some(&unsupported[..]) {
            return self.request_versions(0, sasl).map(Step::Send);
        }
        let response: ApiVersionsResponse = self.decode(frame)?;
        if !response.error_code.is_none() {
            return Err(HandshakeError::ApiVersions(response.error_code));
        }
        self.versions = ApiVersions::from(&response);
        match sasl {
            Some(sasl) => self.request_mechanism(sasl).map(Step::Send),
            None => Ok(self.finish(0)),
        }
    }

    fn request_mechanism(&mut self, sasl: ClientConfig) -> Result<Bytes, HandshakeError> {
        self.authenticate_version()?;
        let request = SaslHandshakeRequest {
            mechanism: sasl.mechanism_name().into(),
        };
        self.encode(
            SASL_HANDSHAKE_VERSION,
            &request,
            Awaiting::SaslHandshake(sasl),
        )
    }

    fn handle_mechanisms(
        &mut self,
        frame: &[u8],
        sasl: &ClientConfig,
    ) -> Result<Step, HandshakeError> {
        let response: SaslHandshakeResponse = self.decode(frame)?;
        match response.error_code {
            ErrorCode::NONE => {
                let (token, exchange) = sasl.start();
                self.send_token(token, exchange)
            }
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                let enabled: Vec<_> = response.mechanisms.into_iter().map(String::from).collect();
                if sasl.mechanism_name() == kerberos::NAME {
                    let cause = not_enabled(kerberos::NAME, &enabled);
                    return Err(HandshakeError::Authentication(cause));
                }
                Err(HandshakeError::MechanismNotEnabled(
                    sasl.mechanism(),
                    enabled,
                ))
            }
            ErrorCode::ILLEGAL_SASL_STATE => Err(HandshakeError::SaslNotEnabled),
            code => Err(HandshakeError::Authentication(code.to_string())),
        }
    }

    fn send_token(
        &mut self,
        token: Vec<u8>,
        exchange: ClientExchange,
    ) -> Result<Step, HandshakeError> {
        let request = SaslAuthenticateRequest {
            auth_bytes: token.into(),
        };
        self.encode(
            self.authenticate_version()?,
            &request,
            Awaiting::SaslAuthenticate(exchange),
        )
        .map(Step::Send)
    }

    fn handle_token(
        &mut self,
        frame: &[u8],
        exchange: ClientExchange,
    ) -> Result<Step, HandshakeError> {
        let response: SaslAuthenticateResponse = self.decode(frame)?;
        if !response.error_code.is_none() {
            exchange.on_rejection();
            return Err(HandshakeError::Authentication(
                match response.error_message {
                    Some(message) => message.replace(char::is_control, " "),
                    None => response.error_code.to_string(),
                },
            ));
        }
        match exchange
            .step(&response.auth_bytes)
            .map_err(HandshakeError::Authentication)?
        {
            ClientStep::Respond(token, exchange) => self.send_token(token, exchange),
            ClientStep::Done => Ok(self.finish(response.session_lifetime_ms)),
        }
    }

    fn finish(&mut self, session_lifetime_ms: i64) -> Step {
        let lifetime =
            Duration::from_millis(session_lifetime_ms.unsigned_abs()).min(SESSION_LIFETIME_MAX);
        Step::Done(Established {
            versions: std::mem::take(&mut self.versions),
            reauthenticate_after: (session_lifetime_ms > 0)
                .then(|| lifetime * REAUTHENTICATE_PERCENT / 100),
        })
    }

    fn authenticate_version(&self) -> Result<i16, HandshakeError> {
        let (_, highest) = self
            .versions
            .get(ApiKey::SASL_AUTHENTICATE)
            .ok_or(HandshakeError::SaslNotEnabled)?;
        Ok(highest.min(SaslAuthenticateRequest::VERSIONS.last))
    }

    fn encode<'a>(
        &mut self,
        version: i16,
        request: &impl Body<'a>,
        awaiting: Awaiting,
    ) -> Result<Bytes, HandshakeError> {
        self.correlation_id += 1;
        let frame = encode_request(version, self.correlation_id, Some(&self.client_id), request)
            .map_err(|error| HandshakeError::Protocol(error.to_string()))?;
        self.version = version;
        self.awaiting = Some(awaiting);
        Ok(frame.bytes.freeze())
    }

    fn decode<'a, B: Body<'a>>(&self, frame: &'a [u8]) -> Result<B, HandshakeError> {
        let (correlation_id, body) = decode_response([frame], self.version)
            .map_err(|error| HandshakeError::Protocol(error.to_string()))?;
        if correlation_id != self.correlation_id {
            let expected = self.correlation_id;
            return Err(HandshakeError::Protocol(format!(
                "expected correlation id {expected}, got {correlation_id}"
            )));
        }
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_formats::wire::{ApiVersion, encode_response};

    fn plain() -> ClientConfig {
        let lookup = |key: &str| match key {
            "sasl.mechanism" => Some("PLAIN".to_owned()),
            "sasl.username" | "sasl.password" => Some("alice".to_owned()),
            _ => None,
        };
        ClientConfig::from_properties(&lookup).unwrap()
    }

    fn respond<'a>(
        handshake: &mut Handshake,
        version: i16,
        body: &impl Body<'a>,
    ) -> Result<Step, HandshakeError> {
        let frame = encode_response(version, handshake.correlation_id, body).unwrap();
        handshake.handle_response(&frame.bytes[4..])
    }

    /// The API key and version of the request that is sent next.
    fn sent(step: Result<Step, HandshakeError>) -> (u8, u8) {
        let Step::Send(frame) = step.unwrap() else {
            panic!("the handshake ended early");
        };
        (frame[5], frame[7])
    }

    #[test]
    fn negotiates_with_an_old_broker_and_schedules_reauthentication() {
        let (mut handshake, _) = Handshake::start("test", Some(&plain())).unwrap();
        let refusal = ApiVersionsResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            ..Default::default()
        };
        assert_eq!(sent(respond(&mut handshake, 0, &refusal)), (18, 0));
        let api_keys = vec![ApiVersion {
            api_key: 36,
            min_version: 0,
            max_version: 1,
        }];
        assert_eq!(
            sent(respond(
                &mut handshake,
                0,
                &ApiVersionsResponse {
                    api_keys,
                    ..Default::default()
                }
            )),
            (17, 1)
        );
        assert_eq!(
            sent(respond(
                &mut handshake,
                1,
                &SaslHandshakeResponse::default()
            )),
            (36, 1)
        );
        let success = SaslAuthenticateResponse {
            session_lifetime_ms: 1000,
            ..Default::default()
        };
        let Ok(Step::Done(established)) = respond(&mut handshake, 1, &success) else {
            panic!("the handshake did not end");
        };
        assert_eq!(
            established.reauthenticate_after,
            Some(Duration::from_millis(850))
        );
        let (_, frame) = Handshake::reauthenticate("test", &plain(), established.versions).unwrap();
        assert_eq!(sent(Ok(Step::Send(frame))), (17, 1));
    }

    #[test]
    fn does_not_skip_sasl_when_the_broker_lacks_it() {
        let (mut handshake, _) = Handshake::start("test", Some(&plain())).unwrap();
        let result = respond(&mut handshake, 3, &ApiVersionsResponse::default());
        assert_eq!(result.err(), Some(HandshakeError::SaslNotEnabled));
    }
}
