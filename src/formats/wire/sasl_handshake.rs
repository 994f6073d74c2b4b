//! SaslHandshake (17): selects the SASL mechanism (KIP-43).
//!
//! After version 0 the SASL tokens follow as bare frames, after version 1 in SaslAuthenticate requests (KIP-152).

use super::message::*;
use super::{ErrorCode, Str};

message! {
    /// Selects a mechanism.
    SaslHandshakeRequest<'a> key 17 versions [0-1] flexible [none] {
        /// The mechanism's registered name.
        mechanism:  Str<'a>  [0+];
    }
}

message! {
    /// Whether the mechanism is enabled.
    SaslHandshakeResponse<'a> key 17 versions [0-1] flexible [none] {
        /// Error of the request.
        error_code:  ErrorCode     [0+];
        /// The mechanisms enabled on the listener.
        mechanisms:  Vec<Str<'a>>  [0+];
    }
}
