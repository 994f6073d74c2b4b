//! Properties of a single certificate.

use super::distinguished_name;
use openssl::asn1::Asn1Time;
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::x509::{X509, X509ExtendedKeyUsage, X509NameRef, X509Ref, X509VerifyResult};
use yasna::Tag;

/// The object identifiers of extensions.
const BASIC_CONSTRAINTS: &[u64] = &[2, 5, 29, 19];
pub(super) const NAME_CONSTRAINTS: &[u64] = &[2, 5, 29, 30];
pub(super) const NETSCAPE_CERTIFICATE_TYPE: &[u64] = &[2, 16, 840, 1, 113_730, 1, 1];

/// Java's minimum key sizes. OpenSSL's default level depends on who built it.
pub(super) const SECURITY_LEVEL: u8 = 1;
/// What that level demands: RSA with 1,024 bits.
const SECURITY_BITS_MIN: u32 = 80;
/// SHA-224.
const DIGEST_BYTES_MIN: usize = 28;
/// A peer chooses the names in its certificate.
const LOGGED_NAME_BYTES_MAX: usize = 256;

/// Shortens and escapes a name for the log.
pub(super) fn quote(name: &X509NameRef) -> String {
    let der = name.to_der().unwrap_or_default();
    let text = distinguished_name::format(&der).unwrap_or_default();
    format!(
        "{:?}",
        &text[..text.floor_char_boundary(LOGGED_NAME_BYTES_MAX)]
    )
}

pub(super) fn check_validity_period(certificate: &X509Ref) -> Result<(), &'static str> {
    let now = Asn1Time::days_from_now(0).map_err(|_| "the clock is out of range")?;
    match (
        certificate.not_before() <= now,
        certificate.not_after() >= now,
    ) {
        (true, true) => Ok(()),
        (false, _) => Err("certificate is not yet valid"),
        (_, false) => Err("certificate has expired"),
    }
}

pub(super) fn is_current(certificate: &X509) -> bool {
    check_validity_period(certificate).is_ok()
}

pub(super) fn has_strong_key(certificate: &X509Ref) -> bool {
    certificate
        .public_key()
        .is_ok_and(|key| key.security_bits() >= SECURITY_BITS_MIN)
}

/// Whether it is signed with SHA-1, something older, or an unknown algorithm.
pub(super) fn has_weak_signature(certificate: &X509Ref) -> bool {
    let algorithm = certificate.signature_algorithm().object().nid();
    // EdDSA and RSA-PSS name no digest.
    !algorithm.signature_algorithms().is_some_and(|algorithms| {
        algorithms.digest == Nid::UNDEF
            || MessageDigest::from_nid(algorithms.digest)
                .is_some_and(|digest| digest.size() >= DIGEST_BYTES_MIN)
    })
}

/// Whether the names, key identifiers, key usage and signature all say that `issuer` has issued the certificate.
pub(super) fn is_issued_by(certificate: &X509Ref, issuer: &X509Ref) -> bool {
    let is_issued = issuer.issued(certificate) == X509VerifyResult::OK
        && issuer
            .public_key()
            .and_then(|key| certificate.verify(&key))
            .unwrap_or(false);
    // A wrong signature leaves errors on the thread's queue, where the next operation would find them.
    drop(ErrorStack::get());
    is_issued
}

/// Whether its extended key usage, if it has one, includes the purpose.
pub(super) fn allows(certificate: &X509Ref, purpose: X509ExtendedKeyUsage) -> bool {
    certificate
        .extended_key_usage()
        .is_none_or(|usage| usage.intersects(purpose | X509ExtendedKeyUsage::ANYEKU))
}

/// Whether its basic constraints mark it as an authority.
pub(super) fn is_authority(certificate: &X509Ref) -> bool {
    let Ok(Some(constraints)) = extension(certificate, BASIC_CONSTRAINTS) else {
        return false;
    };
    let is_authority = yasna::parse_ber(&constraints, |constraints| {
        constraints.read_sequence(|fields| {
            let is_authority = fields.read_optional(|field| field.read_bool())?;
            fields.read_optional(|path_length| path_length.read_der())?;
            Ok(is_authority)
        })
    });
    is_authority == Ok(Some(true))
}

/// Whether it is a self-issued X.509 v1 certificate, which has no extension to mark it as an authority.
pub(super) fn is_v1_root(certificate: &X509Ref) -> bool {
    certificate.version() == 0 && certificate.issued(certificate) == X509VerifyResult::OK
}

pub(super) fn lacks_extension(certificate: &X509Ref, oid: &[u64]) -> bool {
    extension(certificate, oid) == Ok(None)
}

/// The encoded value of an extension for which the `openssl` crate has no accessor.
fn extension(certificate: &X509Ref, oid: &[u64]) -> yasna::ASN1Result<Option<Vec<u8>>> {
    let der = certificate.to_der().unwrap_or_default();
    let elements = |der: &[u8]| {
        yasna::parse_ber(der, |sequence| {
            sequence.collect_sequence_of(|element| element.read_der())
        })
    };
    let signed = elements(&der)?.into_iter().next().unwrap_or_default();
    // The extensions are the last field of the signed part, with the constructed context tag 3.
    let Some(field) = elements(&signed)?
        .pop()
        .filter(|field| field.starts_with(&[0xA3]))
    else {
        return Ok(None);
    };
    let extensions = yasna::parse_ber(&field, |field| {
        field.read_tagged(Tag::context(3), |extensions| {
            extensions.collect_sequence_of(|extension| {
                extension.read_sequence(|fields| {
                    let id = fields.next().read_oid()?;
                    fields.read_optional(|is_critical| is_critical.read_bool())?;
                    Ok((id, fields.next().read_bytes()?))
                })
            })
        })
    })?;
    let found = extensions
        .into_iter()
        .find(|(id, _)| id.components() == oid);
    Ok(found.map(|(_, value)| value))
}
