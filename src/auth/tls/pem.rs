//! PEM text. OpenSSL's own reader needs line breaks, which a value in a properties file has lost.

use super::store::{Entries, WRONG_KEY_PASSWORD, Wanted};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use openssl::pkey::{PKey, Private};
use openssl::x509::X509;

const BEGIN: &str = "-----BEGIN ";

/// Parses the certificates and, if wanted, the first private key. Text between the blocks is ignored.
pub(super) fn parse(text: &str, wanted: Wanted<'_>) -> Result<Entries, String> {
    if !text.contains(BEGIN) {
        return Err("it is not in JKS, PKCS12 or PEM format".into());
    }
    let mut entries = Entries::default();
    for block in text.split(BEGIN).skip(1) {
        let (label, body) = block
            .split_once("-----")
            .and_then(|(label, rest)| Some((label, rest.split_once("-----END ")?.0)))
            .ok_or("a PEM block has no END line")?;
        if label == "CERTIFICATE" || label == "X509 CERTIFICATE" {
            let certificate =
                X509::from_der(&decode(body)?).map_err(|_| "a certificate is malformed")?;
            entries.certificates.push(certificate);
        } else if let Wanted::Key { password } = wanted
            && label.ends_with("PRIVATE KEY")
            && entries.keys.is_empty()
        {
            entries
                .keys
                .push(private_key(label, body, password.unwrap_or("").as_bytes())?);
        }
    }
    Ok(entries)
}

fn private_key(label: &str, body: &str, password: &[u8]) -> Result<PKey<Private>, &'static str> {
    if label == "ENCRYPTED PRIVATE KEY" {
        PKey::private_key_from_pkcs8_passphrase(&decode(body)?, password)
            .map_err(|_| WRONG_KEY_PASSWORD)
    } else if body.contains("DEK-Info:") {
        // OpenSSL's traditional encryption keeps its parameters in header lines.
        let block = format!("{BEGIN}{label}-----{body}-----END {label}-----\n");
        PKey::private_key_from_pem_passphrase(block.as_bytes(), password)
            .map_err(|_| WRONG_KEY_PASSWORD)
    } else {
        PKey::private_key_from_der(&decode(body)?).map_err(|_| "the private key is malformed")
    }
}

fn decode(body: &str) -> Result<Vec<u8>, &'static str> {
    let joined: String = body.split_whitespace().collect();
    STANDARD
        .decode(joined)
        .map_err(|_| "a PEM block is not valid base64")
}
