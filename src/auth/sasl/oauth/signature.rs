//! Verifies the signatures of JWTs with OpenSSL. Only public-key algorithms are supported.

use jsonwebtoken::{AlgorithmFamily, DecodingKey, DecodingKeyKind};
use openssl::bn::{BigNum, BigNumContext};
use openssl::ec::{EcGroup, EcKey, EcPoint};
use openssl::ecdsa::EcdsaSig;
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Public};
use openssl::rsa::{Padding, Rsa};
use openssl::sign::{RsaPssSaltlen, Verifier};

/// Required by RFC 7518, section 3.3.
const RSA_BITS_MIN: u32 = 2048;

/// A JWS algorithm (RFC 7518, section 3.1).
#[derive(Clone, Copy)]
pub(super) struct Algorithm {
    pub(super) name: &'static str,
    scheme: Scheme,
    digest: Nid,
}

#[derive(Clone, Copy, PartialEq)]
enum Scheme {
    Rsa,
    RsaPss,
    Ecdsa(Nid),
    Ed25519,
    /// Recognized for the log. No key has it.
    Hmac,
}

/// The key is malformed, too short or on another curve.
pub(super) struct InvalidKey;

impl Algorithm {
    pub(super) fn parse(name: &str) -> Option<Algorithm> {
        let algorithms = [
            ("RS256", Scheme::Rsa, Nid::SHA256),
            ("RS384", Scheme::Rsa, Nid::SHA384),
            ("RS512", Scheme::Rsa, Nid::SHA512),
            ("PS256", Scheme::RsaPss, Nid::SHA256),
            ("PS384", Scheme::RsaPss, Nid::SHA384),
            ("PS512", Scheme::RsaPss, Nid::SHA512),
            ("ES256", Scheme::Ecdsa(Nid::X9_62_PRIME256V1), Nid::SHA256),
            ("ES384", Scheme::Ecdsa(Nid::SECP384R1), Nid::SHA384),
            ("ES512", Scheme::Ecdsa(Nid::SECP521R1), Nid::SHA512),
            ("EdDSA", Scheme::Ed25519, Nid::UNDEF),
            ("HS256", Scheme::Hmac, Nid::SHA256),
            ("HS384", Scheme::Hmac, Nid::SHA384),
            ("HS512", Scheme::Hmac, Nid::SHA512),
        ];
        let (name, scheme, digest) = algorithms.into_iter().find(|row| row.0 == name)?;
        Some(Algorithm {
            name,
            scheme,
            digest,
        })
    }

    /// Whether the key is of this algorithm's type.
    pub(super) fn accepts(self, key: &DecodingKey) -> bool {
        matches!(
            (self.scheme, key.family()),
            (Scheme::Rsa | Scheme::RsaPss, AlgorithmFamily::Rsa)
                | (Scheme::Ecdsa(_), AlgorithmFamily::Ec)
                | (Scheme::Ed25519, AlgorithmFamily::Ed)
        )
    }

    /// Whether the signature is valid, for a key that it [accepts](Self::accepts).
    pub(super) fn verify(
        self,
        key: &DecodingKey,
        message: &[u8],
        signature: &[u8],
    ) -> Result<bool, InvalidKey> {
        use DecodingKeyKind::{RsaModulusExponent, SecretOrDer};
        let key = match (self.scheme, key.kind()) {
            (Scheme::Rsa | Scheme::RsaPss, RsaModulusExponent { n, e }) => {
                rsa_key(n, e).ok().filter(|key| key.bits() >= RSA_BITS_MIN)
            }
            (Scheme::Ecdsa(curve), SecretOrDer(point)) => ec_key(curve, point).ok(),
            (Scheme::Ed25519, SecretOrDer(bytes)) => {
                PKey::public_key_from_raw_bytes(bytes, Id::ED25519).ok()
            }
            _ => None,
        };
        let is_valid = self.is_valid(&key.ok_or(InvalidKey)?, message, signature);
        Ok(is_valid.unwrap_or(false))
    }

    fn is_valid(
        self,
        key: &PKey<Public>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<bool, ErrorStack> {
        if self.scheme == Scheme::Ed25519 {
            return Verifier::new_without_digest(key)?.verify_oneshot(signature, message);
        }
        let Some(digest) = MessageDigest::from_nid(self.digest) else {
            return Ok(false);
        };
        let mut verifier = Verifier::new(digest, key)?;
        if let Scheme::Ecdsa(_) = self.scheme {
            // JWS concatenates r and s; OpenSSL expects DER.
            let half = key.bits().div_ceil(8) as usize;
            if signature.len() != 2 * half {
                return Ok(false);
            }
            let (r, s) = signature.split_at(half);
            let signature =
                EcdsaSig::from_private_components(BigNum::from_slice(r)?, BigNum::from_slice(s)?)?;
            return verifier.verify_oneshot(&signature.to_der()?, message);
        }
        if self.scheme == Scheme::RsaPss {
            verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
            verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        verifier.verify_oneshot(signature, message)
    }
}

fn rsa_key(modulus: &[u8], exponent: &[u8]) -> Result<PKey<Public>, ErrorStack> {
    PKey::from_rsa(Rsa::from_public_components(
        BigNum::from_slice(modulus)?,
        BigNum::from_slice(exponent)?,
    )?)
}

fn ec_key(curve: Nid, point: &[u8]) -> Result<PKey<Public>, ErrorStack> {
    let group = EcGroup::from_curve_name(curve)?;
    let mut context = BigNumContext::new()?;
    let point = EcPoint::from_bytes(&group, point, &mut context)?;
    PKey::from_ec_key(EcKey::from_public_key(&group, &point)?)
}
