//! Translates librdkafka's client properties to those of Kafka's Java client.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

/// Far more than a bundle of all public authorities needs.
const PEM_BYTES_MAX: u64 = 16 << 20;

const TRUST_FILE: &str = "ssl.truststore.location";
const TRUST_TEXT: &str = "ssl.truststore.certificates";
const KEY_TEXT: &str = "ssl.keystore.key";
const CHAIN_TEXT: &str = "ssl.keystore.certificate.chain";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";

/// librdkafka's name and Java's. Of several names for one property, the first in this table that is set wins.
#[rustfmt::skip] // a table
const NAMES: &[(&str, &str)] = &[
    ("metadata.broker.list", "bootstrap.servers"),
    ("socket.timeout.ms", "request.timeout.ms"),
    ("ssl.ca.pem", TRUST_TEXT),
    ("ssl.ca.location", TRUST_FILE),
    ("ssl.certificate.pem", CHAIN_TEXT),
    ("ssl.certificate.location", CHAIN_TEXT),
    ("ssl.key.pem", KEY_TEXT),
    ("ssl.key.location", KEY_TEXT),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"),
    ("sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"),
    ("request.required.acks", "acks"),
    ("compression.codec", "compression.type"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("max.in.flight", "max.in.flight.requests.per.connection"),
    ("message.max.bytes", "max.request.size"),
    ("fetch.wait.max.ms", "fetch.max.wait.ms"),
    ("fetch.message.max.bytes", "max.partition.fetch.bytes"),
];

/// Keys whose value asks for what happens anyway, and the property whose use shows that it does.
#[rustfmt::skip] // a table
const DEFAULTS: &[(&str, &str, &str)] = &[
    ("ssl.ca.location", "probe", TRUST_FILE),
    ("enable.ssl.certificate.verification", "true", TRUST_FILE),
    ("sasl.oauthbearer.method", "oidc", "sasl.oauthbearer.token.endpoint.url"),
];

/// Renames the `properties`, and returns Java's name for each key that it has translated. A key stays as it is if the file
/// also gives the property another value in Java's spelling.
///
/// # Errors
/// A key or certificate that TLS needs cannot be read.
pub(super) fn translate(
    properties: &mut BTreeMap<String, String>,
) -> Result<BTreeMap<&'static str, &'static str>, String> {
    let mut translated = BTreeMap::new();
    for (name, default, java) in DEFAULTS {
        if properties
            .get(*name)
            .is_some_and(|value| value.eq_ignore_ascii_case(default))
        {
            properties.remove(*name);
            translated.insert(*name, *java);
        }
    }
    if let Some(check) = properties.get_mut(HOST_CHECK)
        && check.eq_ignore_ascii_case("none")
    {
        check.clear();
    }
    let protocol = properties.get("security.protocol");
    let uses_tls = protocol.is_some_and(|name| name.to_ascii_lowercase().ends_with("ssl"));
    for &(name, mut java) in NAMES {
        let Some(mut value) = properties.get(name).cloned() else {
            continue;
        };
        if properties.get(java) == Some(&value) {
            properties.remove(name);
            translated.insert(name, java);
            continue;
        }
        let rivals: &[&str] = match java {
            TRUST_FILE | TRUST_TEXT => &[TRUST_FILE, TRUST_TEXT],
            KEY_TEXT | CHAIN_TEXT => &[java, "ssl.keystore.location"],
            _ => &[java],
        };
        if rivals.iter().any(|rival| properties.contains_key(*rival)) {
            continue;
        }
        if java == TRUST_FILE && Path::new(&value).is_dir() {
            java = TRUST_TEXT;
        }
        if name.ends_with(".location") && java != TRUST_FILE && !value.is_empty() {
            match read_pem(Path::new(&value)) {
                Ok(text) => value = text,
                Err(error) if uses_tls => return Err(format!("failed to read {name}: {error}")),
                Err(_) => continue,
            }
        }
        properties.remove(name);
        properties.insert(java.to_owned(), value);
        translated.insert(name, java);
    }
    Ok(translated)
}

/// The text of a file, or of the readable files in a directory.
fn read_pem(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut append = |path: &Path| {
        let room = PEM_BYTES_MAX.saturating_sub(bytes.len() as u64);
        File::open(path)?.take(room).read_to_end(&mut bytes)
    };
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            let path = entry?.path();
            if path.is_file() {
                let _ = append(&path);
            }
        }
    } else {
        append(path)?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
