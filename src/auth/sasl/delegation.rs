//! The secrets of delegation tokens (KIP-48), which follow from their ids and `delegation.token.secret.key`.

use super::{ScramCredential, ScramMechanism, constant_time_eq};
use crate::internal::lock;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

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

/// The HMACs of a node's tokens, so that each is computed once and not once per request.
#[derive(Default)]
pub struct TokenHmacs(Mutex<Arc<[Arc<TokenHmac>]>>);

/// A token's id and its secret.
pub struct TokenHmac {
    id: String,
    hmac: Vec<u8>,
}

impl TokenHmac {
    /// The secret.
    pub fn bytes(&self) -> &[u8] {
        &self.hmac
    }

    /// Compares in constant time.
    pub fn matches(&self, hmac: &[u8]) -> bool {
        constant_time_eq(&self.hmac, hmac)
    }
}

impl TokenHmacs {
    /// One HMAC for each of these ids, which are in ascending order. Only those that the last call lacked are computed,
    /// and no lock is held meanwhile. The key must be the same in every call.
    pub fn of(&self, key: &TokenKey, ids: &[&str]) -> Arc<[Arc<TokenHmac>]> {
        let previous = lock(&self.0).clone();
        if ids.iter().eq(previous.iter().map(|known| &known.id)) {
            return previous;
        }
        let mut known = previous.iter().peekable();
        let current: Arc<[_]> = ids
            .iter()
            .map(|&id| {
                while known.next_if(|known| known.id.as_str() < id).is_some() {}
                let cached = known.next_if(|known| known.id == id).cloned();
                cached.unwrap_or_else(|| {
                    Arc::new(TokenHmac {
                        id: id.to_owned(),
                        hmac: key.hmac(id),
                    })
                })
            })
            .collect();
        *lock(&self.0) = current.clone();
        current
    }
}

impl fmt::Debug for TokenHmacs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TokenHmacs")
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
        if let Some(credential) = lock(&self.cache).get(token_id) {
            return credential.clone();
        }
        let iterations = *ScramMechanism::ITERATIONS.start();
        let password = BASE64.encode(self.key.hmac(token_id));
        let salted = self.mechanism.salted_password(&password, salt, iterations);
        let credential = self.mechanism.credential(&salted, salt, iterations);
        let mut cache = lock(&self.cache);
        if cache.len() >= Self::ENTRIES_MAX {
            cache.clear();
        }
        cache.insert(token_id.to_owned(), credential.clone());
        credential
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_hmac_is_computed_once() {
        let (key, hmacs) = (TokenKey::new("secret").unwrap(), TokenHmacs::default());
        let before = hmacs.of(&key, &["a", "b", "d"]);
        let ids = ["b", "c", "d", "e"];
        let after = hmacs.of(&key, &ids);
        assert!(Arc::ptr_eq(&before[1], &after[0]) && Arc::ptr_eq(&before[2], &after[2]));
        assert_eq!(after.len(), ids.len());
        for (id, hmac) in ids.iter().zip(&*after) {
            assert!(hmac.matches(&key.hmac(id)) && !hmac.matches(&key.hmac("a")));
            assert!(key.verify(id, hmac.bytes()) && !key.verify("a", hmac.bytes()));
        }
        assert!(Arc::ptr_eq(&after, &hmacs.of(&key, &ids)));
    }
}
