//! The cipher suites of rustls sessions: the library with the widest AES-GCM, and key updates that ask for no answer.

use rustls::crypto::cipher::{
    AeadKey, Iv, MessageDecrypter, MessageEncrypter, OutboundOpaqueMessage, OutboundPlainMessage,
    Tls13AeadAlgorithm, UnsupportedOperationError,
};
use rustls::crypto::{CipherSuiteCommon, aws_lc_rs, ring};
use rustls::{
    CipherSuite, ConnectionTrafficSecrets, ContentType, Error, SupportedCipherSuite,
    Tls13CipherSuite,
};
use std::sync::LazyLock;

/// The two KeyUpdate messages of RFC 8446.
const UPDATE_REQUESTED: [u8; 5] = [24, 0, 0, 1, 1];
const UPDATE_NOT_REQUESTED: [u8; 5] = [24, 0, 0, 1, 0];

static CIPHERS: LazyLock<Vec<Cipher>> = LazyLock::new(|| {
    let suites = match ring_has_wider_cipher() {
        true => ring::ALL_CIPHER_SUITES,
        false => aws_lc_rs::ALL_CIPHER_SUITES,
    };
    suites
        .iter()
        .filter_map(|it| it.tls13())
        .map(Cipher)
        .collect()
});

static SUITES: LazyLock<Vec<Tls13CipherSuite>> = LazyLock::new(|| {
    let suite = |cipher: &'static Cipher| Tls13CipherSuite {
        common: CipherSuiteCommon { ..cipher.0.common },
        aead_alg: cipher,
        ..*cipher.0
    };
    CIPHERS.iter().map(suite).collect()
});

/// The suite of that standard name, if rustls has it.
pub(super) fn find(name: &str) -> Option<SupportedCipherSuite> {
    let wanted = match name {
        "TLS_AES_256_GCM_SHA384" => CipherSuite::TLS13_AES_256_GCM_SHA384,
        "TLS_AES_128_GCM_SHA256" => CipherSuite::TLS13_AES_128_GCM_SHA256,
        "TLS_CHACHA20_POLY1305_SHA256" => CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
        _ => return None,
    };
    let suite = SUITES.iter().find(|it| it.common.suite == wanted);
    suite.map(SupportedCipherSuite::Tls13)
}

/// AWS-LC uses the vector instructions for AES only with AVX-512, and ring only those of AVX2.
fn ring_has_wider_cipher() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("vaes") && !is_x86_feature_detected!("avx512vl");
    #[cfg(not(target_arch = "x86_64"))]
    false
}

/// A library's cipher with an [`Encrypter`].
struct Cipher(&'static Tls13CipherSuite);

impl Tls13AeadAlgorithm for Cipher {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        Box::new(Encrypter(self.0.aead_alg.encrypter(key, iv)))
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        self.0.aead_alg.decrypter(key, iv)
    }

    fn key_len(&self) -> usize {
        self.0.aead_alg.key_len()
    }

    fn extract_keys(
        &self,
        key: AeadKey,
        iv: Iv,
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        self.0.aead_alg.extract_keys(key, iv)
    }
}

/// Clears the request in a KeyUpdate. rustls always asks the peer to update its key too, which Kafka's Java clients
/// before 3.1.1 take for a renegotiation, and disconnect (KAFKA-13418). The message is not part of the transcript, and
/// rustls expects no answer.
struct Encrypter(Box<dyn MessageEncrypter>);

impl MessageEncrypter for Encrypter {
    fn encrypt(
        &mut self,
        mut message: OutboundPlainMessage<'_>,
        sequence: u64,
    ) -> Result<OutboundOpaqueMessage, Error> {
        if message.typ == ContentType::Handshake && message.payload.to_vec() == UPDATE_REQUESTED {
            message.payload = UPDATE_NOT_REQUESTED[..].into();
        }
        self.0.encrypt(message, sequence)
    }

    fn encrypted_payload_len(&self, payload_len: usize) -> usize {
        self.0.encrypted_payload_len(payload_len)
    }
}
