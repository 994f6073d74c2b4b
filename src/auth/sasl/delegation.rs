//! The secrets of delegation tokens (KIP-48), which follow from their ids and `delegation.token.secret.key`.

use super::{ScramCredential, ScramMechanism, constant_time_eq};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

/// The key that signs delegation tokens. All nodes of a cluster must have the same.
pub struct TokenKey(Vec<u8>);

impl TokenKey {
    /// Returns `None` for an empty secret, which disables tokens.
    pub fn new(secret: &str) -> Option<TokenKey> {
        let secret = secret.trim();
        (!secret.is_empty()).then(|| TokenKey(secret.as_bytes().to_vec()))
    }

    /// The token's HMAC, which in base64 is its SCRAM password.
    pub fn hmac(&self, token_id: &str) -> Vec<u8> {
        ScramMechanism::Sha512
            .hash()
            .hmac(&self.0, token_id.as_bytes())
    }

    /// Whether `hmac` belongs to the token.
    pub fn verify(&self, token_id: &str, hmac: &[u8]) -> bool {
        constant_time_eq(&self.hmac(token_id), hmac)
    }
}

/// The SCRAM credentials of tokens for one mechanism, so that PBKDF2 runs once per token and not once per login.
pub(super) struct TokenCredentials {
    key: TokenKey,
    mechanism: ScramMechanism,
    cache: Mutex<HashMap<String, ScramCredential>>,
}

impl TokenCredentials {
    /// A full cache is cleared, which also drops the entries of expired tokens.
    const ENTRIES_MAX: usize = 10_000;

    pub(super) fn new(key: TokenKey, mechanism: ScramMechanism) -> TokenCredentials {
        TokenCredentials {
            key,
            mechanism,
            cache: Mutex::default(),
        }
    }

    /// The salt must be the same in every call for one token.
    pub(super) fn get(&self, token_id: &str, salt: &[u8]) -> ScramCredential {
        let lock = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(credential) = lock().get(token_id) {
            return credential.clone();
        }
        let iterations = *ScramMechanism::ITERATIONS.start();
        let password = BASE64.encode(self.key.hmac(token_id));
        let salted = self.mechanism.salted_password(&password, salt, iterations);
        let credential = self.mechanism.credential(&salted, salt, iterations);
        let mut cache = lock();
        if cache.len() >= Self::ENTRIES_MAX {
            cache.clear();
        }
        cache.insert(token_id.to_owned(), credential.clone());
        credential
    }
}
