//! Sizes on the command line: `10M` is ten million bytes, and `10Mi` or `10MiB` is 10 * 2^20.

use crate::{key_value, time};
use millstream_bench::internal::parse_size;

/// How the names of properties that count bytes end.
const BYTE_SUFFIXES: [&str; 4] = [
    ".bytes",
    ".bytes.per.second",
    ".buffer.size",
    ".throttled.rate",
];

/// A positive number of bytes that fits `T`, for a flag's `value_parser`.
pub fn bytes<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    match parse_size(text)? {
        0 => Err("must be at least 1 byte".into()),
        bytes => T::try_from(bytes).map_err(|_| "too large".into()),
    }
}

/// `key=value`. If the property counts bytes or milliseconds and the value has a unit, the value becomes the number that
/// brokers take.
pub fn property(text: &str) -> Result<(String, String), String> {
    let (key, value) = key_value(text)?;
    if key.ends_with(".ms")
        && let Some(ms) = time::duration_ms(&value)
    {
        return Ok((key, ms.to_string()));
    }
    let counts_bytes = BYTE_SUFFIXES.iter().any(|suffix| key.ends_with(suffix));
    let has_unit = value.ends_with(char::is_alphabetic);
    match parse_size(&value) {
        Ok(bytes) if counts_bytes && has_unit => Ok((key, bytes.to_string())),
        _ => Ok((key, value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_decimal_unless_they_have_an_i() {
        for (text, expected) in [
            ("1048576", 1 << 20),
            ("10M", 10_000_000),
            ("10mb", 10_000_000),
            ("4.35M", 4_350_000),
            ("10Mi", 10 << 20),
            ("2 TiB", 2 << 40),
            ("7B", 7),
        ] {
            assert_eq!(bytes::<u64>(text), Ok(expected), "{text}");
        }
        for bad in ["", "B", "0", "-1", "M", "1X", "1BB", "nan", "5G"] {
            assert!(bytes::<u32>(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn only_properties_that_count_bytes_or_milliseconds_are_converted() {
        for (text, expected) in [
            ("retention.bytes=1G", "1000000000"),
            ("retention.bytes=-1", "-1"),
            ("retention.bytes=9223372036854775807", "9223372036854775807"),
            ("retention.bytes=much", "much"),
            ("millstream.balancer.max.bytes.per.second=2M", "2000000"),
            ("log.cleaner.io.buffer.size=1Ki", "1024"),
            ("retention.ms=7d", "604800000"),
            ("segment.ms=1h30m", "5400000"),
            ("retention.ms=-1", "-1"),
            ("retention.ms=10M", "10M"),
            ("log.retention.hours=7d", "7d"),
        ] {
            assert_eq!(property(text).unwrap().1, expected);
        }
    }
}
