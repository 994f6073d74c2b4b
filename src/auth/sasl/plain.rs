//! The server side of PLAIN (RFC 4616), with the accounts of a JAAS login module.

use super::settings::Settings;
use super::{Authenticated, ConfigError, Mechanism, Rejection, constant_time_eq};
use openssl::sha::sha256;
use std::collections::HashMap;

/// Password digests by user. Comparing digests hides the length of a password.
pub(super) struct Accounts(HashMap<String, [u8; 32]>);

impl Accounts {
    pub(super) fn load(settings: &Settings<'_>) -> Result<Accounts, ConfigError> {
        let mut modules = settings.login_modules()?;
        modules.retain(|module| module.implements(Mechanism::Plain));
        if modules.is_empty() {
            return Err(ConfigError(format!(
                "PLAIN needs a PlainLoginModule with user_NAME=\"password\" options, in {} or in the KafkaServer \
                 section of the JAAS file named in KAFKA_OPTS",
                settings.jaas_property()
            )));
        }
        // In reverse, so that the first module that has a user wins.
        let options = modules.iter().rev().flat_map(|module| &module.options);
        let accounts = options.filter_map(|(option, password)| {
            Some((
                option.strip_prefix("user_")?.to_owned(),
                sha256(password.as_bytes()),
            ))
        });
        Ok(Accounts(accounts.collect()))
    }

    pub(super) fn contains(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    pub(super) fn authenticate(&self, message: &[u8]) -> Result<Authenticated, Rejection> {
        let message = str::from_utf8(message).map_err(|_| Rejection::malformed())?;
        let parts: Vec<&str> = message.splitn(4, '\0').collect();
        let [authorization_id, user, password] = parts[..] else {
            let message = format!(
                "Invalid SASL/PLAIN response: expected 3 tokens, got {}",
                parts.len()
            );
            return Err(Rejection::malformed().with_message(message));
        };
        for (field, value) in [("username", user), ("password", password)] {
            if value.is_empty() {
                let message = format!("Authentication failed: {field} not specified");
                return Err(Rejection::new(format!("empty {field}")).with_message(message));
            }
        }
        let invalid = |cause| {
            Rejection::of_user(user, cause)
                .with_message("Authentication failed: Invalid username or password")
        };
        let digest = sha256(password.as_bytes());
        let expected = self.0.get(user).ok_or_else(|| invalid("unknown user"))?;
        if !constant_time_eq(expected, &digest) {
            return Err(invalid("wrong password"));
        }
        if !authorization_id.is_empty() && authorization_id != user {
            return Err(Rejection::impersonation(user));
        }
        Ok(Authenticated::user(user))
    }
}
