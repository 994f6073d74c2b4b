//! The SASL settings that apply to all listeners: delegation tokens and the delay after a failed login.

use super::BrokerConfig;
use super::dynamic::listener_property;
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

    /// Refuses a dynamic SASL setting: it would have no effect, so a replaced password would stay valid.
    pub(super) fn validate_sasl_change(&self, next: &BrokerConfig) -> Result<(), String> {
        if !self
            .listener_specs()
            .iter()
            .any(|spec| spec.protocol.uses_sasl())
        {
            return Ok(());
        }
        for name in next.own.keys().chain(next.cluster.keys()) {
            let base = listener_property(name).map_or(name.as_str(), |property| property.name);
            if (base.starts_with("sasl.") || base == "connections.max.reauth.ms")
                && next.value(name) != self.value(name)
            {
                return Err(format!(
                    "{name} cannot be changed dynamically: change the properties file and restart the broker"
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn token_expiry_check_interval_ms(&self) -> u64 {
        self.number("delegation.token.expiry.check.interval.ms")
    }

    pub(crate) fn failed_authentication_delay_ms(&self) -> u64 {
        self.number("connection.failed.authentication.delay.ms")
    }
}
