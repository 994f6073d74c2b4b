//! Bytes on the command line and in JSON: escapes for a terminal, base64 for what is not text.

use base64::engine::GeneralPurpose;
use base64::engine::general_purpose::{NO_PAD, STANDARD};
use base64::{Engine, alphabet};
use regex::Regex;
use std::borrow::Cow;

pub use millstream_bench::internal::{key_value, separator, unescape};

/// A regular expression that matches whole names, as in Kafka.
pub fn name_pattern(pattern: &str) -> Result<Regex, String> {
    // By itself first: "a)|(b" is valid only within the group.
    let regex = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    regex.map_err(|error| {
        let error = error.to_string();
        let cause = error.lines().last().unwrap_or_default();
        let cause = cause.trim_start_matches("error: ");
        format!("'{pattern}' is not a regular expression: {cause}")
    })
}

/// What others have named, for a terminal: without control characters, which would end the line, colour
/// what follows or worse, and without those that turn the direction of writing.
pub fn for_terminal(text: &str) -> Cow<'_, str> {
    let is_harmful = |symbol: char| {
        symbol.is_control() || matches!(symbol, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !text.contains(is_harmful) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for symbol in text.chars() {
        match is_harmful(symbol) {
            true => shown.extend(symbol.escape_debug()),
            false => shown.push(symbol),
        }
    }
    Cow::Owned(shown)
}

/// Base64 (RFC 4648, with padding).
pub fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// The bytes of base64, with or without padding; `None` if it is something else.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurpose = GeneralPurpose::new(
        &alphabet::STANDARD,
        NO_PAD.with_decode_allow_trailing_bits(true),
    );
    LENIENT.decode(text.trim_end_matches('=')).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_reach_no_terminal() {
        for (text, shown) in [
            ("plain 'é' \\ \"x\"", "plain 'é' \\ \"x\""),
            ("a\nb\tc\r", "a\\nb\\tc\\r"),
            ("\x1b[31mred\x7f", "\\u{1b}[31mred\\u{7f}"),
            ("\u{9b}2J\u{202e}", "\\u{9b}2J\\u{202e}"),
        ] {
            assert_eq!(for_terminal(text), shown);
        }
    }

    #[test]
    fn base64_is_that_of_rfc_4648() {
        for (bytes, text) in [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foob", "Zm9vYg=="),
            ("fooba", "Zm9vYmE="),
            ("foobar", "Zm9vYmFy"),
        ] {
            assert_eq!(base64(bytes.as_bytes()), text);
            assert_eq!(from_base64(text).as_deref(), Some(bytes.as_bytes()));
        }
        assert_eq!(base64(&[0xfb, 0xff]), "+/8=");
        for sloppy in ["Zg", "Zg=", "Zg===", "Zh=="] {
            assert_eq!(from_base64(sloppy), Some(b"f".to_vec()), "{sloppy}");
        }
        assert_eq!(from_base64("Z"), None);
        assert_eq!(from_base64("Zm9v!A=="), None);
    }
}
