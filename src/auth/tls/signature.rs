//! The handshake signatures of rustls sessions. OpenSSL makes and checks them, so they work with every key that it can
//! load, whatever the certificate's version or extensions.

use super::store::Identity;
use openssl::ec::{EcGroup, EcKey};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{HasPublic, PKey, PKeyRef, Private};
use openssl::rsa::Padding;
use openssl::sign::{RsaPssSaltlen, Signer, Verifier};
use openssl::x509::{X509, X509Ref};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use std::sync::Arc;

const RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const RSA_PSS: &[u64] = &[1, 2, 840, 113_549, 1, 1, 10];
const ELLIPTIC_CURVE: &[u64] = &[1, 2, 840, 10_045, 2, 1];

const OPENSSL_3_2: i64 = 0x3020_0000;
const OPENSSL_3_5: i64 = 0x3050_0000;

/// A signature scheme of TLS 1.3.
#[derive(Debug)]
struct Scheme {
    code: u16,
    /// The object identifier of the key's algorithm, or of its curve.
    key: &'static [u64],
    /// `UNDEF` if the algorithm hashes the message itself.
    digest: Nid,
    /// The first version of OpenSSL whose sessions accept it.
    since: i64,
}

#[rustfmt::skip]
static SCHEMES: [Scheme; 17] = [
    scheme(0x0403, &[1, 2, 840, 10_045, 3, 1, 7], Nid::SHA256, 0),             // P-256
    scheme(0x0503, &[1, 3, 132, 0, 34], Nid::SHA384, 0),                       // P-384
    scheme(0x0603, &[1, 3, 132, 0, 35], Nid::SHA512, 0),                       // P-521
    scheme(0x0807, &[1, 3, 101, 112], Nid::UNDEF, 0),                          // Ed25519
    scheme(0x0808, &[1, 3, 101, 113], Nid::UNDEF, 0),                          // Ed448
    scheme(0x0804, RSA, Nid::SHA256, 0),
    scheme(0x0805, RSA, Nid::SHA384, 0),
    scheme(0x0806, RSA, Nid::SHA512, 0),
    scheme(0x0809, RSA_PSS, Nid::SHA256, 0),
    scheme(0x080a, RSA_PSS, Nid::SHA384, 0),
    scheme(0x080b, RSA_PSS, Nid::SHA512, 0),
    scheme(0x081a, &[1, 3, 36, 3, 3, 2, 8, 1, 1, 7], Nid::SHA256, OPENSSL_3_2),  // Brainpool
    scheme(0x081b, &[1, 3, 36, 3, 3, 2, 8, 1, 1, 11], Nid::SHA384, OPENSSL_3_2),
    scheme(0x081c, &[1, 3, 36, 3, 3, 2, 8, 1, 1, 13], Nid::SHA512, OPENSSL_3_2),
    scheme(0x0904, &[2, 16, 840, 1, 101, 3, 4, 3, 17], Nid::UNDEF, OPENSSL_3_5), // ML-DSA
    scheme(0x0905, &[2, 16, 840, 1, 101, 3, 4, 3, 18], Nid::UNDEF, OPENSSL_3_5),
    scheme(0x0906, &[2, 16, 840, 1, 101, 3, 4, 3, 19], Nid::UNDEF, OPENSSL_3_5),
];

/// RSA PKCS #1, and SHA-224. Peers also compare our list with the signatures of their certificates, but no handshake may be
/// signed with these.
const CERTIFICATE_SCHEMES: [u16; 5] = [0x0401, 0x0501, 0x0601, 0x0303, 0x0301];

const fn scheme(code: u16, key: &'static [u64], digest: Nid, since: i64) -> Scheme {
    Scheme {
        code,
        key,
        digest,
        since,
    }
}

impl Scheme {
    fn supported() -> impl Iterator<Item = &'static Scheme> {
        (SCHEMES.iter()).filter(|it| it.since <= openssl::version::number())
    }

    fn of_key<T: HasPublic>(key: &PKeyRef<T>) -> impl Iterator<Item = &'static Scheme> {
        let algorithm = algorithm_of(key);
        Scheme::supported().filter(move |it| algorithm.as_deref() == Some(it.key))
    }

    fn uses_pss(&self) -> bool {
        self.key == RSA || self.key == RSA_PSS
    }

    fn sign(&self, key: &PKeyRef<Private>, message: &[u8]) -> Result<Vec<u8>, ErrorStack> {
        let mut signer = match MessageDigest::from_nid(self.digest) {
            Some(digest) => Signer::new(digest, key)?,
            None => Signer::new_without_digest(key)?,
        };
        if self.uses_pss() {
            signer.set_rsa_padding(Padding::PKCS1_PSS)?;
            signer.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        signer.sign_oneshot_to_vec(message)
    }

    fn verify<T: HasPublic>(
        &self,
        key: &PKeyRef<T>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<bool, ErrorStack> {
        let mut verifier = match MessageDigest::from_nid(self.digest) {
            Some(digest) => Verifier::new(digest, key)?,
            None => Verifier::new_without_digest(key)?,
        };
        if self.uses_pss() {
            verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
            verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        verifier.verify_oneshot(signature, message)
    }
}

/// The object identifier in a key's SubjectPublicKeyInfo: that of its curve if it has one.
fn algorithm_of<T: HasPublic>(key: &PKeyRef<T>) -> Option<Vec<u64>> {
    let read_algorithm = |fields: &mut yasna::BERReaderSeq<'_, '_>| {
        let algorithm = fields.next().read_oid()?;
        if algorithm.components() == ELLIPTIC_CURVE {
            return fields.next().read_oid();
        }
        fields.read_optional(|parameters| parameters.read_der())?;
        Ok(algorithm)
    };
    let info = match key.ec_key() {
        // The key may spell out the parameters of a named curve.
        Ok(key) => {
            let curve = EcGroup::from_curve_name(key.group().curve_name()?).ok()?;
            EcKey::from_public_key(&curve, key.public_key()).and_then(|it| it.public_key_to_der())
        }
        Err(_) => key.public_key_to_der(),
    };
    let algorithm = yasna::parse_der(&info.ok()?, |info| {
        info.read_sequence(|fields| {
            let algorithm = fields.next().read_sequence(read_algorithm)?;
            fields.next().read_der()?;
            Ok(algorithm)
        })
    });
    Some(algorithm.ok()?.components().clone())
}

/// What a peer may sign with, most preferred first.
pub(super) fn accepted_schemes() -> Vec<SignatureScheme> {
    let of_handshakes = Scheme::supported().map(|it| it.code);
    (of_handshakes.chain(CERTIFICATE_SCHEMES).map(Into::into)).collect()
}

/// Whether the owner of `certificate` has signed `message`, with a scheme that fits its key.
pub(super) fn is_valid(
    certificate: &X509Ref,
    scheme: SignatureScheme,
    message: &[u8],
    signature: &[u8],
) -> bool {
    certificate.public_key().is_ok_and(|key| {
        Scheme::of_key(&key)
            .find(|it| it.code == u16::from(scheme))
            .is_some_and(|it| it.verify(&key, message, signature).unwrap_or(false))
    })
}

/// A key and its chain for rustls, unless no scheme of TLS 1.3 works with the key.
pub(super) fn certified_key(identity: &Identity) -> Option<Arc<CertifiedKey>> {
    // A key can be too short for a digest, or be restricted to another.
    let signers: Vec<_> = Scheme::of_key(&identity.key)
        .filter(|scheme| scheme.sign(&identity.key, b"probe").is_ok())
        .map(|scheme| SchemeSigner {
            key: identity.key.clone(),
            scheme,
        })
        .collect();
    let encode = |certificate: &X509| Some(certificate.to_der().ok()?.into());
    let chain = [&identity.certificate].into_iter().chain(&identity.issuers);
    let chain = chain.map(encode).collect::<Option<_>>()?;
    (!signers.is_empty()).then(|| Arc::new(CertifiedKey::new(chain, Arc::new(Key(signers)))))
}

/// A private key with each of its schemes.
#[derive(Debug)]
struct Key(Vec<SchemeSigner>);

#[derive(Clone, Debug)]
struct SchemeSigner {
    key: PKey<Private>,
    scheme: &'static Scheme,
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn rustls::sign::Signer>> {
        let signer = (self.0.iter()).find(|it| offered.contains(&it.scheme.code.into()))?;
        Some(Box::new(signer.clone()))
    }

    /// Only TLS 1.2 chooses cipher suites by it.
    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::Anonymous
    }
}

impl rustls::sign::Signer for SchemeSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature = self.scheme.sign(&self.key, message);
        signature.map_err(|stack| rustls::Error::General(super::error::reason(&stack).into()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme.code.into()
    }
}
