//! The client's errors, and which of them are retriable.

use millstream_formats::wire::{ApiKey, DecodeError, EncodeError, ErrorCode};
use std::time::Duration;
use std::{fmt, io};

/// The result of a client operation.
pub type Result<T> = std::result::Result<T, Error>;

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq)]
pub enum Error {
    /// The connection could not be opened, or it broke.
    Network(String),
    /// The broker closed the connection.
    Closed {
        /// The broker's address.
        address: String,
        /// The oldest request in flight, if any.
        api: Option<ApiKey>,
        /// Whether the client's security protocol may be the cause.
        may_be_security: bool,
    },
    /// The broker did not respond in time.
    Timeout {
        /// The broker's address.
        address: String,
        /// The oldest request in flight.
        api: ApiKey,
        /// The time limit.
        limit: Duration,
    },
    /// The peer at this address does not speak Kafka's protocol.
    NotKafka(String),
    /// The TLS or SASL handshake failed.
    Handshake(String),
    /// The broker and the client have no version of an API in common.
    Unsupported(String),
    /// A message could not be encoded or decoded, or violates the protocol.
    Protocol(String),
    /// The broker returned an error code.
    Broker {
        /// What was attempted, such as "create topic orders".
        operation: String,
        /// The code.
        code: ErrorCode,
        /// The broker's explanation.
        message: Option<String>,
    },
}

impl Error {
    pub(crate) fn broker(operation: String, code: ErrorCode, message: Option<&str>) -> Error {
        let message = message.filter(|text| !text.is_empty()).map(str::to_owned);
        Error::Broker {
            operation,
            code,
            message,
        }
    }

    /// The broker's error code, if it returned one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Error::Broker { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether a later attempt, possibly at another broker, may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            Error::Network(_)
            | Error::Closed { .. }
            | Error::Timeout { .. }
            | Error::NotKafka(_) => true,
            Error::Handshake(_) | Error::Unsupported(_) | Error::Protocol(_) => false,
            Error::Broker { code, .. } => matches!(
                *code,
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    | ErrorCode::UNKNOWN_TOPIC_ID
                    | ErrorCode::INCONSISTENT_TOPIC_ID
                    | ErrorCode::LEADER_NOT_AVAILABLE
                    | ErrorCode::NOT_LEADER_OR_FOLLOWER
                    | ErrorCode::REPLICA_NOT_AVAILABLE
                    | ErrorCode::FENCED_LEADER_EPOCH
                    | ErrorCode::UNKNOWN_LEADER_EPOCH
                    | ErrorCode::OFFSET_NOT_AVAILABLE
                    | ErrorCode::REQUEST_TIMED_OUT
                    | ErrorCode::NETWORK_EXCEPTION
                    | ErrorCode::KAFKA_STORAGE_ERROR
                    | ErrorCode::NOT_ENOUGH_REPLICAS
                    | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
                    | ErrorCode::NOT_CONTROLLER
                    | ErrorCode::THROTTLING_QUOTA_EXCEEDED
                    | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
                    | ErrorCode::COORDINATOR_NOT_AVAILABLE
                    | ErrorCode::NOT_COORDINATOR
                    | ErrorCode::CONCURRENT_TRANSACTIONS
                    | ErrorCode::FETCH_SESSION_ID_NOT_FOUND
                    | ErrorCode::INVALID_FETCH_SESSION_EPOCH
                    | ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
            ),
        }
    }
}

/// Turns an error code into an error of the operation.
pub(crate) fn check(
    code: ErrorCode,
    message: Option<&str>,
    operation: impl FnOnce() -> String,
) -> Result<()> {
    if code.is_none() {
        Ok(())
    } else {
        Err(Error::broker(operation(), code, message))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SECURITY: &str = "check that security.protocol in --command-config (default PLAINTEXT) matches the listener, and that the broker is not at a connection limit";
        match self {
            Error::Network(text)
            | Error::Handshake(text)
            | Error::Unsupported(text)
            | Error::Protocol(text) => f.write_str(text),
            Error::Closed {
                address,
                api,
                may_be_security,
            } => {
                write!(f, "{address} closed the connection")?;
                if let Some(api) = api {
                    write!(f, " at {}", request_name(*api))?;
                }
                if *may_be_security {
                    write!(f, "; {SECURITY}")?;
                }
                Ok(())
            }
            Error::Timeout {
                address,
                api,
                limit,
            } => {
                write!(
                    f,
                    "{address} has not answered {} within {} s",
                    request_name(*api),
                    limit.as_secs_f64()
                )
            }
            Error::NotKafka(address) => {
                write!(f, "{address} does not answer as a broker does; {SECURITY}")
            }
            Error::Broker {
                operation,
                code,
                message,
            } => {
                let message = message.as_deref().unwrap_or(code.message());
                write!(
                    f,
                    "failed to {operation}: {code}: {}",
                    message.trim_end_matches('.')
                )
            }
        }
    }
}

/// Millstream's own APIs have no name in Kafka's table.
fn request_name(api: ApiKey) -> &'static str {
    api.api().map_or("a request", |_| api.name())
}

impl std::error::Error for Error {}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Error {
        Error::Protocol(format!("failed to decode a response: {error}"))
    }
}

impl From<EncodeError> for Error {
    fn from(error: EncodeError) -> Error {
        Error::Protocol(format!("failed to encode a request: {error}"))
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::other(error)
    }
}
