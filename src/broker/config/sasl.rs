//! The SASL settings that apply to all listeners: delegation tokens and the delay after a failed login.

use super::BrokerConfig;
use millstream_auth::sasl::TokenKey;

/// The `delegation.token.*` properties.
pub(crate) struct TokenConfig {
    pub(crate) key: TokenKey,
    /// The default and the longest period of one renewal.
    pub(crate) renewal_ms: i64,
    pub(crate) lifetime_ms_max: i64,
}

impl BrokerConfig {
    /// `None` if delegation tokens are disabled.
    pub(crate) fn delegation_tokens(&self) -> Option<TokenConfig> {
        Some(TokenConfig {
            key: TokenKey::new(self.value("delegation.token.secret.key")?)?,
            renewal_ms: self.number("delegation.token.expiry.time.ms"),
            lifetime_ms_max: self.number("delegation.token.max.lifetime.ms"),
        })
    }

    pub(crate) fn token_expiry_check_interval_ms(&self) -> u64 {
        self.number("delegation.token.expiry.check.interval.ms")
    }

    pub(crate) fn failed_authentication_delay_ms(&self) -> u64 {
        self.number("connection.failed.authentication.delay.ms")
    }
}
