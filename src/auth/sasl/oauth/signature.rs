//! Lets `jsonwebtoken` verify signatures with OpenSSL. Only public-key algorithms are provided.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, signature};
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

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(PublicKey::new(*algorithm, key)?)),
    key_utils: KeyUtils::new_unimplemented(),
};

pub(super) fn install_provider() {
    // Fails only if a provider is already installed.
    let _ = PROVIDER.install_default();
}

struct PublicKey {
    algorithm: Algorithm,
    key: PKey<Public>,
}

impl PublicKey {
    fn new(algorithm: Algorithm, key: &DecodingKey) -> Result<PublicKey, Error> {
        use DecodingKeyKind::{RsaModulusExponent, SecretOrDer};
        let key = match (algorithm, key.kind()) {
            _ if algorithm.family() != key.family() => {
                return Err(ErrorKind::InvalidAlgorithm.into());
            }
            (_, RsaModulusExponent { n, e }) => {
                rsa_key(n, e).ok().filter(|key| key.bits() >= RSA_BITS_MIN)
            }
            (Algorithm::ES256, SecretOrDer(point)) => ec_key(Nid::X9_62_PRIME256V1, point).ok(),
            (Algorithm::ES384, SecretOrDer(point)) => ec_key(Nid::SECP384R1, point).ok(),
            (Algorithm::EdDSA, SecretOrDer(bytes)) => {
                PKey::public_key_from_raw_bytes(bytes, Id::ED25519).ok()
            }
            _ => return Err(ErrorKind::InvalidAlgorithm.into()),
        };
        let key = key.ok_or(ErrorKind::InvalidKeyFormat)?;
        Ok(PublicKey { algorithm, key })
    }

    fn is_valid(&self, message: &[u8], signature: &[u8]) -> Result<bool, ErrorStack> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        let digest = match self.algorithm {
            RS256 | PS256 | ES256 => MessageDigest::sha256(),
            RS384 | PS384 | ES384 => MessageDigest::sha384(),
            RS512 | PS512 => MessageDigest::sha512(),
            EdDSA => {
                return Verifier::new_without_digest(&self.key)?.verify_oneshot(signature, message);
            }
            _ => return Ok(false),
        };
        let mut verifier = Verifier::new(digest, &self.key)?;
        if self.algorithm.family() == AlgorithmFamily::Ec {
            // JWS concatenates r and s; OpenSSL expects DER.
            if signature.len() != 2 * digest.size() {
                return Ok(false);
            }
            let (r, s) = signature.split_at(digest.size());
            let signature =
                EcdsaSig::from_private_components(BigNum::from_slice(r)?, BigNum::from_slice(s)?)?;
            return verifier.verify_oneshot(&signature.to_der()?, message);
        }
        if matches!(self.algorithm, PS256 | PS384 | PS512) {
            verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
            verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        verifier.verify_oneshot(signature, message)
    }
}

impl signature::Verifier<Vec<u8>> for PublicKey {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        match self.is_valid(message, signature) {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(signature::Error::new()),
        }
    }
}

impl JwtVerifier for PublicKey {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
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
