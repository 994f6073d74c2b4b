//! Key stores and trust stores in JKS, PKCS12 or PEM, recognized by their content.

use super::settings::StoreSource;
use super::{certificate, distinguished_name, jks, pem, pkcs12};
use openssl::pkey::{PKey, Private};
use openssl::provider::Provider;
use openssl::x509::X509;
use std::path::Path;
use std::sync::OnceLock;
use std::{fmt, fs, io};

/// Far above any real store: a bundle of all public authorities has 250 KiB.
const STORE_BYTES_MAX: u64 = 16 << 20;

pub(super) const WRONG_KEY_PASSWORD: &str =
    "failed to decrypt the private key: ssl.key.password is wrong or missing";

/// A private key and its certificates.
#[derive(Clone)]
pub(super) struct Identity {
    pub key: PKey<Private>,
    pub certificate: X509,
    /// From the certificate's issuer towards the root.
    pub issuers: Vec<X509>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&certificate::quote(self.certificate.subject_name()))
    }
}

/// What to take from a store.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// The keys, and the certificates from which their chains are built.
    Key { password: Option<&'a str> },
    /// The certificates that Java would trust.
    Trusted,
}

/// The part of a store that was asked for.
#[derive(Default)]
pub(super) struct Entries {
    pub keys: Vec<PKey<Private>>,
    pub certificates: Vec<X509>,
}

/// Loads a key store, which has at least one key.
pub(super) fn load_identities(
    source: &StoreSource,
    key_password: Option<&str>,
) -> Result<Vec<Identity>, String> {
    load(
        source,
        Wanted::Key {
            password: key_password,
        },
    )
    .and_then(identities)
    .map_err(|cause| failure(source, "ssl.keystore", "key", &cause))
}

/// Loads a trust store.
pub(super) fn load_trusted(source: &StoreSource) -> Result<Vec<X509>, String> {
    let fail = |cause: &str| failure(source, "ssl.truststore", "certificates", cause);
    let entries = load(source, Wanted::Trusted).map_err(|cause| fail(&cause))?;
    if entries.certificates.is_empty() {
        return Err(fail("it contains no certificate"));
    }
    Ok(entries.certificates)
}

impl super::TlsSettings {
    /// Loads the trust store, if one is configured.
    pub(crate) fn trusted_certificates(&self) -> Result<Option<Vec<X509>>, String> {
        self.truststore.as_ref().map(load_trusted).transpose()
    }
}

/// The subjects in the bytes of a store: of the keys' chains if `key_password` is given, else of the trusted entries.
/// For fuzzing.
#[doc(hidden)]
pub fn store_subjects(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Vec<String>, String> {
    let certificates = if key_password.is_some() {
        let identities = identities(parse(
            bytes,
            password,
            Wanted::Key {
                password: key_password,
            },
        )?)?;
        identities
            .into_iter()
            .flat_map(|identity| [identity.certificate].into_iter().chain(identity.issuers))
            .collect()
    } else {
        parse(bytes, password, Wanted::Trusted)?.certificates
    };
    Ok(certificates
        .iter()
        .filter_map(|certificate| distinguished_name::subject(certificate))
        .collect())
}

fn failure(source: &StoreSource, store: &str, inline: &str, cause: &str) -> String {
    match source {
        StoreSource::File { path, .. } => {
            format!("failed to load {store}.location {path:?}: {cause}")
        }
        StoreSource::Inline(_) => format!("failed to load {store}.{inline}: {cause}"),
    }
}

fn load(source: &StoreSource, wanted: Wanted<'_>) -> Result<Entries, String> {
    match source {
        StoreSource::Inline(text) => parse(text.as_bytes(), None, wanted),
        StoreSource::File { path, password } => parse(
            &read(path).map_err(|error| error.to_string())?,
            password.as_deref(),
            wanted,
        ),
    }
}

/// Reads a store file. Pipes and devices are refused, because reading them may never end.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > STORE_BYTES_MAX {
        return Err(io::Error::other("not a regular file of at most 16 MiB"));
    }
    fs::read(path)
}

/// Parses a store of any format.
fn parse<'a>(
    bytes: &[u8],
    password: Option<&'a str>,
    mut wanted: Wanted<'a>,
) -> Result<Entries, String> {
    // Old stores are encrypted with RC2 or DES. The provider adds no cipher suite to those that are configured.
    static LEGACY: OnceLock<Option<Provider>> = OnceLock::new();
    LEGACY.get_or_init(|| Provider::try_load(None, "legacy", true).ok());

    let mut key_password = None;
    if let Wanted::Key { password: own } = wanted {
        key_password = own.or(password);
    }
    if password
        .into_iter()
        .chain(key_password)
        .any(|text| text.contains('\0'))
    {
        return Err("the password contains a NUL character".into());
    }
    if key_password.is_some() {
        wanted = Wanted::Key {
            password: key_password,
        };
    }
    match bytes {
        [0xFE, 0xED, 0xFE, 0xED, ..] => jks::parse(bytes, password, wanted),
        [0x30, 0x80..=0x84, ..] => pkcs12::parse(bytes, password.unwrap_or(""), wanted),
        _ => pem::parse(&String::from_utf8_lossy(bytes), wanted),
    }
}

/// The keys that the password opens. It must open one, unless there is none.
pub(super) fn decrypt_keys<T>(
    encrypted: &[T],
    decrypt: impl Fn(&T) -> Result<PKey<Private>, &'static str>,
) -> Result<Vec<PKey<Private>>, &'static str> {
    let (mut keys, mut failure) = (Vec::new(), None);
    for key in encrypted {
        match decrypt(key) {
            Ok(key) => keys.push(key),
            Err(cause) => failure = failure.or(Some(cause)),
        }
    }
    failure.filter(|_| keys.is_empty()).map_or(Ok(keys), Err)
}

fn identities(Entries { keys, certificates }: Entries) -> Result<Vec<Identity>, String> {
    if keys.is_empty() {
        return Err("it contains no private key".into());
    }
    let identities: Vec<Identity> = keys
        .into_iter()
        .filter_map(|key| identity(key, certificates.clone()))
        .collect();
    if identities.is_empty() {
        return Err("it contains no certificate for its private key".into());
    }
    Ok(identities)
}

/// Finds the key's certificate and orders its issuers. Stores also hold duplicates and unrelated certificates.
fn identity(key: PKey<Private>, mut certificates: Vec<X509>) -> Option<Identity> {
    let certificate = certificates
        .iter()
        .find(|certificate| {
            certificate
                .public_key()
                .is_ok_and(|public| public.public_eq(&key))
        })?
        .clone();
    let mut issuers: Vec<X509> = Vec::new();
    loop {
        let last = issuers.last().unwrap_or(&certificate);
        certificates.retain(|other| other != last);
        match certificates
            .iter()
            .find(|other| certificate::is_issued_by(last, other))
        {
            Some(issuer) => issuers.push(issuer.clone()),
            None => {
                return Some(Identity {
                    key,
                    certificate,
                    issuers,
                });
            }
        }
    }
}
