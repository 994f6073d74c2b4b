//! Distinguished names exactly as Java's `X500Principal.getName()` writes them, because ACLs and `super.users` hold
//! that text. OpenSSL's RFC 2253 output differs in its keywords and escapes.
//!
//! The exception is BMPString and TeletexString. Java 17 reads both as UTF-8, which makes different names equal.

use openssl::x509::X509Ref;
use yasna::models::{ObjectIdentifier, TaggedDerValue};
use yasna::tags;

/// The subject of a certificate, or `None` if it is malformed.
pub(super) fn subject(certificate: &X509Ref) -> Option<String> {
    format(&certificate.subject_name().to_der().ok()?)
}

/// Formats an encoded name, last component first.
pub(super) fn format(der: &[u8]) -> Option<String> {
    let mut components = yasna::parse_ber(der, |name| {
        name.collect_sequence_of(|component| {
            let attributes = component.collect_set_of(|pair| {
                pair.read_sequence(|pair| {
                    Ok(attribute(
                        &pair.next().read_oid()?,
                        &pair.next().read_tagged_der()?,
                    ))
                })
            })?;
            Ok(attributes.join("+"))
        })
    })
    .ok()?;
    components.reverse();
    Some(components.join(","))
}

fn attribute(oid: &ObjectIdentifier, value: &TaggedDerValue) -> String {
    let keyword = match oid.components()[..] {
        [2, 5, 4, 3] => "CN",
        [2, 5, 4, 6] => "C",
        [2, 5, 4, 7] => "L",
        [2, 5, 4, 8] => "ST",
        [2, 5, 4, 9] => "STREET",
        [2, 5, 4, 10] => "O",
        [2, 5, 4, 11] => "OU",
        [0, 9, 2342, 19_200_300, 100, 1, 1] => "UID",
        [0, 9, 2342, 19_200_300, 100, 1, 25] => "DC",
        _ => return format!("{oid}=#{}", hex(value)),
    };
    match text(value) {
        Some(text) => format!("{keyword}={}", escape(&text)),
        None => format!("{keyword}=#{}", hex(value)),
    }
}

fn text(value: &TaggedDerValue) -> Option<String> {
    let bytes = value.value();
    match value.tag() {
        tags::TAG_UTF8STRING
        | tags::TAG_PRINTABLESTRING
        | tags::TAG_IA5STRING
        | tags::TAG_GENERALSTRING => String::from_utf8(bytes.to_vec()).ok(),
        tags::TAG_TELETEXSTRING => Some(bytes.iter().copied().map(char::from).collect()),
        tags::TAG_BMPSTRING => {
            let (units, []) = bytes.as_chunks::<2>() else {
                return None;
            };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes))
                .map(Result::ok)
                .collect()
        }
        _ => None,
    }
}

fn hex(value: &TaggedDerValue) -> String {
    let der = yasna::construct_der(|writer| writer.write_tagged_der(value));
    der.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::with_capacity(text.len());
    for (at, symbol) in text.char_indices() {
        if symbol == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(symbol) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(symbol);
    }
    escaped
}
