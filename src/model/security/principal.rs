//! The identity of a client.

use std::fmt;
use std::sync::Arc;

/// A principal such as `User:alice`. Equality ignores how it was authenticated.
#[derive(Clone, Debug)]
pub struct Principal {
    text: Arc<str>,
    type_length: usize,
    is_token_authenticated: bool,
}

impl Principal {
    /// A principal of any type.
    pub fn new(principal_type: &str, name: &str) -> Principal {
        Principal {
            text: [principal_type, ":", name].concat().into(),
            type_length: principal_type.len(),
            is_token_authenticated: false,
        }
    }

    /// `User:` and that name.
    pub fn user(name: &str) -> Principal {
        Principal::new("User", name)
    }

    /// The principal of a client that has not authenticated.
    pub fn anonymous() -> Principal {
        Principal::user("ANONYMOUS")
    }

    /// Parses `type:name`. The name may contain colons.
    pub fn parse(text: &str) -> Option<Principal> {
        let (principal_type, name) = text.split_once(':')?;
        Some(Principal::new(principal_type, name))
    }

    /// Records whether the client authenticated with a delegation token.
    pub fn with_token(mut self, is_token_authenticated: bool) -> Principal {
        self.is_token_authenticated = is_token_authenticated;
        self
    }

    /// The part before the colon.
    pub fn principal_type(&self) -> &str {
        &self.text[..self.type_length]
    }

    /// The part after the colon.
    pub fn name(&self) -> &str {
        &self.text[self.type_length + 1..]
    }

    /// `type:name`, as ACLs and `super.users` spell it.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether the client authenticated with a delegation token.
    pub fn is_token_authenticated(&self) -> bool {
        self.is_token_authenticated
    }
}

#[doc(hidden)]
impl Principal {
    /// Its type and name, by which budgets tell principals apart.
    pub fn as_owner(&self) -> &crate::cost::Owner {
        &self.text
    }
}

impl PartialEq for Principal {
    fn eq(&self, other: &Principal) -> bool {
        self.text == other.text
    }
}

impl Eq for Principal {}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
