//! Key stores and trust stores in JKS, PKCS12 or PEM, recognized by their content.

use super::error::reason;
use super::settings::StoreSource;
use super::{distinguished_name, jks, pem};
use openssl::pkcs12::Pkcs12;
use openssl::pkey::{PKey, Private};
use openssl::provider::Provider;
use openssl::x509::{X509, X509VerifyResult};
use std::path::Path;
use std::sync::OnceLock;
use std::{fs, io};

/// Far above any real store: a bundle of all public authorities has 250 KiB.
const STORE_BYTES_MAX: u64 = 16 << 20;

/// A private key and its certificates.
pub(super) struct Identity {
    pub key: PKey<Private>,
    pub certificate: X509,
    /// From the certificate's issuer towards the root.
    pub issuers: Vec<X509>,
}

/// What to take from a store.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// The first key, and the certificates from which its chain is built.
    Key { password: Option<&'a str> },
    /// The certificates that Java would trust.
    Trusted,
}

/// The part of a store that was asked for.
#[derive(Default)]
pub(super) struct Entries {
    pub key: Option<PKey<Private>>,
    pub certificates: Vec<X509>,
}

/// Loads a key store.
pub(super) fn load_identity(
    source: &StoreSource,
    key_password: Option<&str>,
) -> Result<Identity, String> {
    load(
        source,
        Wanted::Key {
            password: key_password,
        },
    )
    .and_then(identity)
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
    /// Loads the trust store, if one is configured, for an HTTPS client.
    pub(crate) fn trusted_certificates(&self) -> Result<Option<Vec<X509>>, String> {
        self.truststore.as_ref().map(load_trusted).transpose()
    }
}

/// The subjects in the bytes of a store: of the key's chain if `key_password` is given, else of the trusted entries.
/// For fuzzing.
#[doc(hidden)]
pub fn store_subjects(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Vec<String>, String> {
    let certificates = if key_password.is_some() {
        let identity = identity(parse(
            bytes,
            password,
            Wanted::Key {
                password: key_password,
            },
        )?)?;
        [vec![identity.certificate], identity.issuers].concat()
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
        [0x30, 0x80..=0x84, ..] => parse_pkcs12(bytes, password, wanted),
        _ => pem::parse(&String::from_utf8_lossy(bytes), wanted),
    }
}

fn parse_pkcs12(
    bytes: &[u8],
    password: Option<&str>,
    wanted: Wanted<'_>,
) -> Result<Entries, String> {
    let store = Pkcs12::from_der(bytes).map_err(|_| "it is not a valid JKS, PKCS12 or PEM file")?;
    let parsed = store
        .parse2(password.unwrap_or(""))
        // Java opens a store without a MAC with any password; OpenSSL 3.0 only with none.
        .or_else(|stack| match reason(&stack) {
            "mac absent" => store.parse2(""),
            _ => Err(stack),
        })
        .map_err(|stack| match reason(&stack) {
            "mac verify failure" => "the store password is wrong or missing".to_owned(),
            other => format!("failed to decrypt the PKCS12 store: {other}"),
        })?;
    let mut others: Vec<X509> = parsed.ca.into_iter().flatten().collect();
    if matches!(wanted, Wanted::Trusted) && parsed.pkey.is_some() {
        // Java does not trust the issuers in a key's chain. They have no alias, or their subject as one.
        others.retain(|certificate| {
            let subject = distinguished_name::subject(certificate).unwrap_or_default();
            certificate
                .alias()
                .is_some_and(|alias| alias != subject.as_bytes())
        });
    }
    Ok(Entries {
        key: parsed.pkey,
        certificates: parsed.cert.into_iter().chain(others).collect(),
    })
}

/// Finds the key's certificate and orders its issuers. Stores also hold duplicates and unrelated certificates.
fn identity(
    Entries {
        key,
        mut certificates,
    }: Entries,
) -> Result<Identity, String> {
    let key = key.ok_or("it contains no private key")?;
    let certificate = certificates
        .iter()
        .find(|certificate| {
            certificate
                .public_key()
                .is_ok_and(|public| public.public_eq(&key))
        })
        .ok_or("it contains no certificate for its private key")?
        .clone();
    let mut issuers: Vec<X509> = Vec::new();
    loop {
        let last = issuers.last().unwrap_or(&certificate);
        certificates.retain(|other| other != last);
        match certificates
            .iter()
            .find(|other| other.issued(last) == X509VerifyResult::OK)
        {
            Some(issuer) => issuers.push(issuer.clone()),
            None => {
                return Ok(Identity {
                    key,
                    certificate,
                    issuers,
                });
            }
        }
    }
}
