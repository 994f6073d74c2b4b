//! `authorizer.class.name` and the settings of Kafka's `StandardAuthorizer`.

use super::load::{ConfigError, Settings};

const CLASS_NAME: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The settings of a node that enforces ACLs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AuthorizerConfig {
    /// `super.users`.
    pub super_users: Vec<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_if_no_acl: bool,
}

impl AuthorizerConfig {
    /// `None` if no authorizer is configured.
    pub(super) fn new(settings: &Settings) -> Result<Option<AuthorizerConfig>, ConfigError> {
        let value = |name| settings.explicit(name).unwrap_or_default().trim();
        match value(CLASS_NAME) {
            "" => return Ok(None),
            STANDARD_AUTHORIZER => {}
            class => {
                let reason = format!(
                    "{class} is not supported; the only authorizer is {STANDARD_AUTHORIZER}"
                );
                return Err(settings.refuse(CLASS_NAME, reason));
            }
        }
        let users = value(SUPER_USERS).split(';').map(str::trim);
        let super_users: Vec<String> = users
            .filter(|user| !user.is_empty())
            .map(String::from)
            .collect();
        if let Some(user) = super_users.iter().find(|user| !user.contains(':')) {
            let reason =
                format!("{user:?} is not a principal; expected a list such as User:alice;User:bob");
            return Err(settings.refuse(SUPER_USERS, reason));
        }
        Ok(Some(AuthorizerConfig {
            super_users,
            allow_if_no_acl: value(ALLOW_EVERYONE).eq_ignore_ascii_case("true"),
        }))
    }
}
