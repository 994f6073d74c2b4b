//! The `ssl.*` properties of one listener or client. Parsing them reads no file.

use super::mapping::PrincipalMapper;
use crate::Lookup;
use std::fmt;
use std::path::{Path, PathBuf};

const DEFAULT_ENGINE_FACTORY: &str = "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory";
const TLS12_CIPHERS: &str = "ECDHE+AESGCM:ECDHE+CHACHA20:DHE+AESGCM:!aNULL:!PSK";
const TLS13_CIPHERS: &str =
    "TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256";
/// Parts of the names of cipher suites that old files list and that Java disables regardless.
const OBSOLETE_CIPHERS: [&str; 5] = ["_anon_", "_NULL_", "_RC4_", "DES", "_ECDH_"];

/// Validated TLS settings. `Debug` omits keys and passwords.
#[derive(Clone, PartialEq)]
pub struct TlsSettings {
    pub(super) keystore: Option<StoreSource>,
    pub(super) key_password: Option<String>,
    pub(super) truststore: Option<StoreSource>,
    pub(super) client_auth: ClientAuth,
    /// The cipher suites in OpenSSL's syntax, or `None` if the version is disabled.
    pub(super) tls12: Option<String>,
    pub(super) tls13: Option<String>,
    /// `ssl.protocol=TLSv1.2`, which limits only the client side.
    pub(super) connects_with_tls12: bool,
    /// `millstream.ssl.library=openssl`.
    pub(super) requires_openssl: bool,
    pub(super) verifies_host: bool,
    pub(super) mapping_rules: String,
    pub(super) allows_dn_changes: bool,
    pub(super) allows_san_changes: bool,
}

/// Where a store comes from.
#[derive(Clone, PartialEq)]
pub(super) enum StoreSource {
    File {
        path: PathBuf,
        password: Option<String>,
    },
    /// PEM text in the properties themselves.
    Inline(String),
}

/// `ssl.client.auth`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ClientAuth {
    None,
    Requested,
    Required,
}

impl TlsSettings {
    /// Parses the `ssl.*` properties.
    ///
    /// # Errors
    /// A message that names the property at fault.
    pub fn from_properties(lookup: Lookup<'_>) -> Result<TlsSettings, String> {
        // Kafka trims every value, passwords included.
        let trimmed = |name: &str| lookup(name).map(|value| value.trim().to_owned());
        let get = |name: &str| trimmed(name).filter(|value| !value.is_empty());
        let flag = |name: &str| get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if let Some(class) =
            get("ssl.engine.factory.class").filter(|class| class != DEFAULT_ENGINE_FACTORY)
        {
            return Err(format!(
                "ssl.engine.factory.class: the Java class {class} is not supported"
            ));
        }
        let inline_key = match (
            get("ssl.keystore.key"),
            get("ssl.keystore.certificate.chain"),
        ) {
            (Some(key), Some(chain)) => Some(format!("{key}\n{chain}")),
            (None, None) => None,
            _ => {
                return Err(
                    "ssl.keystore.key and ssl.keystore.certificate.chain must be set together"
                        .into(),
                );
            }
        };
        let client_auth = match get("ssl.client.auth")
            .map(|value| value.to_ascii_lowercase())
            .as_deref()
        {
            None | Some("none") => ClientAuth::None,
            Some("requested") => ClientAuth::Requested,
            Some("required") => ClientAuth::Required,
            Some(other) => {
                return Err(format!(
                    "ssl.client.auth: '{other}' is not required, requested or none"
                ));
            }
        };
        let verifies_host = match trimmed("ssl.endpoint.identification.algorithm").as_deref() {
            None => true,
            Some("") => false,
            Some(name) if name.eq_ignore_ascii_case("https") => true,
            Some(other) => {
                return Err(format!(
                    "ssl.endpoint.identification.algorithm: '{other}' is neither https nor empty"
                ));
            }
        };
        let requires_openssl = match get("millstream.ssl.library").as_deref() {
            None | Some("auto") => false,
            Some("openssl") => true,
            Some(other) => {
                return Err(format!(
                    "millstream.ssl.library: '{other}' is neither auto nor openssl"
                ));
            }
        };
        let mapping_rules =
            trimmed("ssl.principal.mapping.rules").unwrap_or_else(|| "DEFAULT".into());
        PrincipalMapper::parse(&mapping_rules)?;
        let (tls12, tls13) = enabled_ciphers(&get)?;
        Ok(TlsSettings {
            keystore: source(&get, "ssl.keystore", inline_key)?,
            key_password: get("ssl.key.password"),
            truststore: source(&get, "ssl.truststore", get("ssl.truststore.certificates"))?,
            client_auth,
            connects_with_tls12: tls12.is_some()
                && get("ssl.protocol").as_deref() == Some("TLSv1.2"),
            tls12,
            tls13,
            requires_openssl,
            verifies_host,
            mapping_rules,
            allows_dn_changes: flag("ssl.allow.dn.changes"),
            allows_san_changes: flag("ssl.allow.san.changes"),
        })
    }

    /// Whether a key and its certificate are configured.
    pub fn has_keystore(&self) -> bool {
        self.keystore.is_some()
    }

    /// Whether every client must present a certificate.
    pub fn requires_client_certificate(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    /// The store files.
    pub(super) fn files(&self) -> impl Iterator<Item = &Path> {
        self.keystore
            .iter()
            .chain(&self.truststore)
            .filter_map(|source| match source {
                StoreSource::File { path, .. } => Some(path.as_path()),
                StoreSource::Inline(_) => None,
            })
    }
}

impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSettings")
            .field("files", &self.files().collect::<Vec<_>>())
            .field("client_auth", &self.client_auth)
            .finish_non_exhaustive()
    }
}

/// The source of `ssl.keystore` or `ssl.truststore`. The content decides the format: many `.jks` files are PKCS12.
fn source(
    get: Lookup<'_>,
    store: &str,
    inline: Option<String>,
) -> Result<Option<StoreSource>, String> {
    if let Some(kind) = get(&format!("{store}.type"))
        && !["JKS", "PKCS12", "PEM"].contains(&kind.to_ascii_uppercase().as_str())
    {
        return Err(format!(
            "{store}.type: {kind} is not supported: use JKS, PKCS12 or PEM"
        ));
    }
    let password = get(&format!("{store}.password"));
    match (get(&format!("{store}.location")), inline) {
        (Some(_), Some(_)) => Err(format!(
            "{store}.location cannot be combined with PEM text in {store}.*"
        )),
        (Some(path), None) => Ok(Some(StoreSource::File {
            path: path.into(),
            password,
        })),
        (None, None) if password.is_some() => Err(format!(
            "{store}.password is set, but {store}.location is not"
        )),
        (None, inline) => Ok(inline.map(StoreSource::Inline)),
    }
}

/// The cipher suites of TLS 1.2 and of TLS 1.3. As in Java, a version without a suite is disabled.
fn enabled_ciphers(get: Lookup<'_>) -> Result<(Option<String>, Option<String>), String> {
    let protocols = get("ssl.enabled.protocols").unwrap_or_else(|| "TLSv1.2,TLSv1.3".into());
    // Old files list the obsolete versions too. Java disables them regardless.
    let known = [
        "TLSv1.3",
        "TLSv1.2",
        "TLSv1.1",
        "TLSv1",
        "SSLv3",
        "SSLv2Hello",
    ];
    if let Some(unknown) = elements(&protocols).find(|name| !known.contains(name)) {
        return Err(format!(
            "ssl.enabled.protocols: unknown protocol '{unknown}'"
        ));
    }
    let (mut tls12, mut tls13) = (vec![TLS12_CIPHERS], vec![TLS13_CIPHERS]);
    if let Some(suites) = get("ssl.cipher.suites") {
        let names = elements(&suites)
            .filter(|name| !name.ends_with("_SCSV"))
            .filter(|name| !OBSOLETE_CIPHERS.iter().any(|part| name.contains(part)))
            .map(openssl_name);
        let names = names.collect::<Result<Vec<_>, _>>()?;
        (tls13, tls12) = names.into_iter().partition(|name| name.starts_with("TLS_"));
    }
    let enabled = |version: &str, suites: Vec<&str>| {
        (elements(&protocols).any(|name| name == version) && !suites.is_empty())
            .then(|| suites.join(":"))
    };
    match (enabled("TLSv1.2", tls12), enabled("TLSv1.3", tls13)) {
        (None, None) => Err(
            "ssl.enabled.protocols and ssl.cipher.suites allow neither TLSv1.2 nor TLSv1.3".into(),
        ),
        ciphers => Ok(ciphers),
    }
}

fn openssl_name(suite: &str) -> Result<&'static str, String> {
    let is_name = suite
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_name
        .then(|| openssl::ssl::cipher_name(suite))
        .filter(|name| *name != "(NONE)")
        .ok_or_else(|| format!("ssl.cipher.suites: unsupported cipher suite '{suite}'"))
}

fn elements(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|element| !element.is_empty())
}
